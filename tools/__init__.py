"""The development commands that run from a checkout of pykraft."""
