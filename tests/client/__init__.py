"""Tests of pykraft.client, with which pykraft's own tools read a cluster."""
