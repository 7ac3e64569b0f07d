"""Tests that run the examples in the manual and check its statements against the code."""
