"""Tests of pykraft.broker."""
