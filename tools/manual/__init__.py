"""Builds the documentation website, and the screenshots and conformance results that it shows."""
