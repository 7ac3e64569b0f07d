"""Tests of pykraft.core.raft."""
