"""Tests of `pykraft conformance endpoint`."""
