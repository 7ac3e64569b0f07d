"""Benchmarks how the cost of each feature grows with its input. `rows` is the table to which a new feature is added."""
