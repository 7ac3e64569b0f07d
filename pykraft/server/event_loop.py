"""How a process shares its time between its event loop and its worker threads."""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from pykraft.common import collector

COLLECTED_OBJECTS_MIN: Final = 20_000
"""How many new objects there must be before the garbage collector scans them."""
YOUNG_COLLECTIONS_MAX: Final = 4
"""How many of those collections precede one of the middle generation, and so a full one, after which the survivors are
frozen. With Python's 10 and 10, a full collection would scan up to two million objects at once."""
SWITCH_INTERVAL_S: Final = 0.0005
"""How long a worker thread may keep the event loop waiting. With Python's 5 ms, each call of the system while large
requests are worked on takes the loop 5 ms."""


def favour_event_loop() -> None:
    """Tune the interpreter for a process that must respond quickly while its worker threads are busy."""
    # These create tens of thousands of objects and drop them again: collecting meanwhile finds no garbage.
    gc.set_threshold(COLLECTED_OBJECTS_MIN, YOUNG_COLLECTIONS_MAX, 0)
    if collector.freeze_survivors not in gc.callbacks:
        gc.callbacks.append(collector.freeze_survivors)
    sys.setswitchinterval(SWITCH_INTERVAL_S)


@contextmanager
def importing() -> Iterator[None]:
    """Keep the garbage collector from scanning the modules that the block imports, now and later."""
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
