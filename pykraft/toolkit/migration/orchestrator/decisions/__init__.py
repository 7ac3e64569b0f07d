"""Decides the next step of a migration, or words the reasons to wait. Pure."""
