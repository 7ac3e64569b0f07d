"""Tests of pykraft.toolkit.migration."""
