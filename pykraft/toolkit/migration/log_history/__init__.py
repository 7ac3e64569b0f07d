"""Follows the leader's metadata log, and keeps what a migration must know of its past."""
