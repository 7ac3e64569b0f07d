"""Rehearses a migration in a lab, with the metadata of a real cluster and with simulated or real nodes."""
