"""Tests of pykraft.core.log."""
