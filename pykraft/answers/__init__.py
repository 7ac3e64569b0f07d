"""Answers questions about a metadata log in words: what changed, what is wrong, what fills it, which copy is best."""
