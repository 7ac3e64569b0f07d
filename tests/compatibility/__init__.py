"""Tests that programs written against a release keep working, and that the data it stored can still be read."""
