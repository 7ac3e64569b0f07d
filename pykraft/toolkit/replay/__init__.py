"""Serves a recorded metadata log to live brokers, up to the offset to which the replay has advanced."""
