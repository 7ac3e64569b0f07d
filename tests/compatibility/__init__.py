"""Tests of the two promises of docs/stability.md."""
