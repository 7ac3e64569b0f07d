"""Tests of pykraft.ops."""
