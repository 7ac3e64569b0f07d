"""A cluster from a log: reading the recorded state, choosing what is carried over, and loading it."""
