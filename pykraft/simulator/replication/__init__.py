"""Brokers that replicate on a virtual clock, with the real code of partitions, logs, fetch sessions and controller."""
