"""Simulates transactions by running the real transaction coordinator and log cleaner on simulated brokers.

The brokers come from `pykraft.simulator.replication`.
"""
