"""The table of pykraft's releases, and access to their files in git."""
