"""Serves a recorded metadata log to live brokers, as far as it has been released."""
