"""Keeps the garbage collector's pauses short by sparing it long-lived objects, in a process that belongs to pykraft.

In a user's process nothing is excluded from collections: its cycles would never go.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

FROZEN_OBJECTS_MIN: Final = 50_000
"""So many objects that have outlived a collection or a load are excluded from later ones. An excluded object is still
freed with its last reference; only a cycle among them stays, so this must be rare."""

_owns_process = False
_frozen_blocks = 0
"""An estimate of the interpreter's memory blocks that belong to excluded objects."""


def own_process() -> None:
    """Declare that this process runs a command of pykraft, and no user's program."""
    global _owns_process
    _owns_process = True


def freeze_survivors(phase: str, info: dict[str, int]) -> None:
    """For `gc.callbacks`: exclude the survivors of a full collection from later ones, if they are many.

    They are counted by their memory blocks. `gc.get_objects` would take a reference to a tuple that another thread is
    still building, and CPython then raises SystemError in that thread.
    """
    global _frozen_blocks
    if phase == "stop" and info["generation"] == 2 and _owns_process:
        blocks = sys.getallocatedblocks()
        _frozen_blocks = min(_frozen_blocks, blocks)
        if blocks - _frozen_blocks >= FROZEN_OBJECTS_MIN:
            _freeze()


def _freeze() -> None:
    global _frozen_blocks
    gc.freeze()
    _frozen_blocks = sys.getallocatedblocks()


@contextmanager
def paused() -> Iterator[None]:
    """Collect nothing during a block that creates lasting objects and no garbage, and exclude them if they are many."""
    if not gc.isenabled():
        yield
        return
    if _owns_process:
        gc.collect()  # Frozen garbage would stay, with what it refers to, such as the image that is being replaced.
    gc.disable()
    try:
        yield
        if _owns_process and gc.get_count()[0] >= FROZEN_OBJECTS_MIN:
            _freeze()
    finally:
        gc.enable()
