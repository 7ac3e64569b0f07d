"""Tests of the fake broker and the in-memory ZooKeeper."""
