"""Injects faults by name into a cluster, and drives chaos runs. `pykraft.chaos` has their definitions and verdict."""
