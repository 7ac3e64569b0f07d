"""Injects named faults into a test cluster, and drives chaos runs.

The package `pykraft.chaos` defines the faults and evaluates the results of a run.
"""
