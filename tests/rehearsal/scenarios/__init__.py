"""Tests of pykraft.rehearsal.scenarios."""
