"""Generates the files that need no JVM. `__main__` has the table of them, and `tools/generate` runs it."""
