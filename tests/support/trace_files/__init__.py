"""Runs the scenario files of Raft and of the migration driver, which list commands and their traces."""
