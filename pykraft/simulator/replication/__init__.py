"""Simulates partition replication between brokers on a virtual clock.

It runs pykraft's real code for partitions, logs, fetch sessions and the controller.
"""
