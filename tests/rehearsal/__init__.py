"""Tests of pykraft.rehearsal."""
