"""Tests of the IO of a migrating controller."""
