"""Spares the garbage collector long-lived objects, but only in a process that belongs to pykraft."""

from __future__ import annotations

import gc

_owns_process = False


def own_process() -> None:
    """Declare that this process runs a command of pykraft, and no user's program."""
    global _owns_process
    _owns_process = True


def freeze() -> None:
    """Exclude all existing objects from collections. In a user's process, do nothing: its cycles would never go."""
    if _owns_process:
        gc.freeze()
