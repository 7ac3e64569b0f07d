"""Checks that a log is intact, and that its copies on several nodes agree."""
