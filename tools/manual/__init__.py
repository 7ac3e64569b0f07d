"""Builds the site of the manual, its screenshots and its conformance results."""
