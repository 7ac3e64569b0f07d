"""Listeners: accepts and authenticates connections, and limits their number and memory."""
