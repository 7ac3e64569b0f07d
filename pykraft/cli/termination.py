"""Lets a command remove its temporary and half-written files when it is terminated or loses its terminal."""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from types import FrameType


@contextmanager
def terminated_as_interrupted() -> Iterator[None]:
    """Treat SIGTERM and SIGHUP like Ctrl-C during the block, unless they are ignored, as under nohup, or handled."""
    with ExitStack() as stack:
        if threading.current_thread() is threading.main_thread():  # Only the main thread gets signals.
            for number in (signal.SIGTERM, signal.SIGHUP):
                if signal.getsignal(number) is signal.SIG_DFL:
                    stack.callback(signal.signal, number, signal.signal(number, _interrupt))
        yield


def _interrupt(number: int, frame: FrameType | None) -> None:
    handler = signal.getsignal(signal.SIGINT)  # trio has its own; a shell's background job ignores the signal.
    (handler if callable(handler) else signal.default_int_handler)(signal.SIGINT, frame)
