"""Tunes garbage collection and thread switching so that the event loop stays responsive."""

import gc
import sys
from typing import Final

from pykraft.common import collector

COLLECTED_OBJECTS_MIN: Final = 20_000
"""How many new objects there must be before the garbage collector scans them."""
YOUNG_COLLECTIONS_MAX: Final = 4
"""The garbage collector's generation 1 threshold, set low so that full collections are frequent and short.

The survivors of a full collection are frozen, so the next one scans only newer objects. With Python's default
thresholds of 10 and 10, that would be up to two million objects at once.
"""
SWITCH_INTERVAL_S: Final = 0.0005
"""How long a worker thread may hold the GIL while the event loop waits.

With Python's 5 ms, every system call would cost the loop 5 ms while a large request is being processed.
"""


def favour_event_loop() -> None:
    """Tune the interpreter for a process that must respond quickly while its worker threads are busy."""
    # Large requests create tens of thousands of short-lived objects: collecting meanwhile finds no garbage.
    gc.set_threshold(COLLECTED_OBJECTS_MIN, YOUNG_COLLECTIONS_MAX, 0)
    if collector.freeze_survivors not in gc.callbacks:
        gc.callbacks.append(collector.freeze_survivors)
    sys.setswitchinterval(SWITCH_INTERVAL_S)
