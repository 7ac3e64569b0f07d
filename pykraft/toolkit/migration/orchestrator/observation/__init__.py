"""Reads what the running brokers and controllers know, and finds where they lag or differ."""
