"""Finds the files of a metadata log in a directory, an archive or a text, and reads their batches."""
