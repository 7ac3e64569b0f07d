"""Runs a node behind a gate with fault rules and a journal."""
