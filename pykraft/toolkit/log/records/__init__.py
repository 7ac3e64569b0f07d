"""Turns single records and images into text and JSON, and hides their secrets."""
