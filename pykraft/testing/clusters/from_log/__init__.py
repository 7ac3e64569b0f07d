"""Implements `cluster(from_log=...)`: reads recorded metadata, selects what to copy, and loads it into a cluster."""
