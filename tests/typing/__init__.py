"""Tests of the public types with mypy, pyright and editor completion."""
