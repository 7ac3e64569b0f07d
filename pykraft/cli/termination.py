"""Handles termination signals, so that a command can stop its child processes and remove its temporary files."""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from types import FrameType


def ending_signals() -> list[signal.Signals]:
    """Return SIGINT, SIGTERM and SIGHUP, the last one unless it is ignored, as under nohup."""
    is_hangup_ignored = signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    return [signal.SIGINT, signal.SIGTERM, *([] if is_hangup_ignored else [signal.SIGHUP])]


@contextmanager
def terminated_as_interrupted() -> Iterator[None]:
    """Treat SIGTERM and SIGHUP like Ctrl-C during the block, unless they are ignored or have a handler."""
    with ExitStack() as stack:
        if threading.current_thread() is threading.main_thread():  # Only the main thread gets signals.
            for number in ending_signals():
                if number is not signal.SIGINT and signal.getsignal(number) is signal.SIG_DFL:
                    stack.callback(signal.signal, number, signal.signal(number, _interrupt))
        yield


def _interrupt(number: int, frame: FrameType | None) -> None:
    handler = signal.getsignal(signal.SIGINT)  # trio has its own; a shell's background job ignores the signal.
    (handler if callable(handler) else signal.default_int_handler)(signal.SIGINT, frame)
