"""Compares ZooKeeper with the metadata log, and judges the differences."""
