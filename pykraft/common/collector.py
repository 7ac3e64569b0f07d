"""Shortens garbage collection pauses by freezing long-lived objects with `gc.freeze`.

This happens only in pykraft's own processes. In a user's process nothing is frozen, since its cycles would leak.
"""

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

FROZEN_OBJECTS_MIN: Final = 50_000
"""The minimum number of surviving objects for which `gc.freeze` is called.

A frozen object is still freed with its last reference, but frozen cycles leak, so freezing must be rare.
"""

_owns_process = False
_frozen_blocks = 0
"""An estimate of the number of allocated memory blocks that belong to objects frozen by `gc.freeze`."""


def own_process() -> None:
    """Declare that this process runs only pykraft, as its command, launcher and web UI do, and no user's program."""
    global _owns_process
    _owns_process = True


def freeze_survivors(phase: str, info: dict[str, int]) -> None:
    """Call `gc.freeze` after a full garbage collection if many objects survived. A callback for `gc.callbacks`.

    The number of survivors is estimated from the allocated memory blocks. `gc.get_objects` is unsafe here: it can take
    a reference to a tuple that another thread is still building, and CPython then raises SystemError in that thread.
    """
    global _frozen_blocks
    if phase == "stop" and info["generation"] == 2 and _owns_process:
        blocks = sys.getallocatedblocks()
        _frozen_blocks = min(_frozen_blocks, blocks)
        if blocks - _frozen_blocks >= FROZEN_OBJECTS_MIN:
            freeze()


def freeze() -> None:
    """Exempt all existing objects from garbage collection, unless this process is a user's program."""
    global _frozen_blocks
    if _owns_process:
        gc.freeze()
        _frozen_blocks = sys.getallocatedblocks()


@contextmanager
def paused() -> Iterator[None]:
    """Disable garbage collection during a block that creates long-lived objects and no garbage.

    In pykraft's own process, call `gc.freeze` afterwards if the block has created many objects.
    """
    if not gc.isenabled():
        yield
        return
    if _owns_process:
        gc.collect()  # Frozen garbage would stay, with what it refers to, such as the image that is being replaced.
    gc.disable()
    try:
        yield
        if gc.get_count()[0] >= FROZEN_OBJECTS_MIN:
            freeze()
    finally:
        gc.enable()
