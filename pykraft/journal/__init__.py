"""Requests and their responses, as they passed the gate."""
