"""Prints or exports the records of a log as they are: `log dump`, `log explain` and `log export`."""
