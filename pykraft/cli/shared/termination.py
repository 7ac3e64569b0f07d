"""Handles termination signals, so that a command can stop its child processes and remove its temporary files."""

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from types import FrameType
from typing import Final

from pykraft.common import real_time

SAME_REQUEST_S: Final = 1.0
"""Signals within this time count as one request to end."""


def ending_signals() -> list[signal.Signals]:
    """Return SIGINT, SIGTERM and SIGHUP, the last one unless it is ignored, as under nohup."""
    is_hangup_ignored = signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    return [signal.SIGINT, signal.SIGTERM, *([] if is_hangup_ignored else [signal.SIGHUP])]


def obey_signals_as_pid_1() -> None:
    """Let SIGTERM and SIGHUP end a container's first process, as they end any other process that has no handler.

    The kernel discards such a signal for PID 1, so a command that is stopped while it starts would go on running.
    """
    if os.getpid() == 1:
        for number in _signals_without_handler():
            signal.signal(number, _end_at_once)


@contextmanager
def terminated_as_interrupted() -> Iterator[None]:
    """Treat SIGTERM and SIGHUP like Ctrl-C during the block, unless they are ignored or have a handler."""
    with ExitStack() as stack:
        if threading.current_thread() is threading.main_thread():  # Only the main thread gets signals.
            for number in _signals_without_handler():
                stack.callback(signal.signal, number, signal.signal(number, _interrupt))
        yield


@contextmanager
def ending_on_request(request_end: Callable[[], object]) -> Iterator[None]:
    """Call `request_end` at the first Ctrl-C, SIGTERM or SIGHUP in the block, instead of raising KeyboardInterrupt.

    A later signal raises it, unless it comes at once: `timeout` sends its signal both to the process and to its group.
    """
    first_s: float | None = None

    def handle(number: int, frame: FrameType | None) -> None:
        nonlocal first_s
        if first_s is None:
            first_s = real_time.monotonic()
            request_end()
        elif real_time.monotonic() - first_s > SAME_REQUEST_S:
            (interrupt if callable(interrupt) else signal.default_int_handler)(signal.SIGINT, frame)

    interrupt = signal.getsignal(signal.SIGINT)
    with ExitStack() as stack:
        if threading.current_thread() is threading.main_thread():
            for number in ending_signals():
                stack.callback(signal.signal, number, signal.signal(number, handle))
        yield


def _signals_without_handler() -> list[signal.Signals]:
    """Return those of SIGTERM and SIGHUP that would end the process at once."""
    defaults = signal.SIG_DFL, _end_at_once
    return [each for each in (signal.SIGTERM, signal.SIGHUP) if signal.getsignal(each) in defaults]


def _end_at_once(number: int, frame: FrameType | None) -> None:
    os._exit(128 + number)  # A shell and a container engine report this code for a process that the signal has ended.


def _interrupt(number: int, frame: FrameType | None) -> None:
    handler = signal.getsignal(signal.SIGINT)  # trio has its own; a shell's background job ignores the signal.
    (handler if callable(handler) else signal.default_int_handler)(signal.SIGINT, frame)
