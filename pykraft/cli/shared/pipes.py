"""Handles a closed output pipe, as when a command is piped into `head`.

By default the rest of the output is discarded (see `GuardedBytes`), so the command finishes its work and returns its
usual exit code.
"""

import argparse
import os
import select
import stat
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import wraps
from typing import Final

from pykraft.cli.shared.common import DONE
from pykraft.common.terminal import needing_a_reader

type Command = Callable[[argparse.Namespace], int]

_OUTPUT_DESCRIPTORS: Final = (1, 2)
_CHUNK_BYTES: Final = 65_536
_END_CHECK_INTERVAL_S: Final = 0.1


def only_prints(command: Command) -> Command:
    """Wrap a command that only prints, so that it exits with 0 as soon as its output pipe is closed."""

    @wraps(command)
    def run(options: argparse.Namespace) -> int:
        with suppress(BrokenPipeError), needing_a_reader(sys.stdout):
            return command(options)
        return DONE

    return run


def while_read(wait: Callable[..., None], *arguments: object) -> None:
    """Raise BrokenPipeError if stdout's pipe is closed, and otherwise call `wait`.

    Without this check, a command that has nothing to print would not notice that its reader has exited.
    """
    poller = select.poll()
    poller.register(_OUTPUT_DESCRIPTORS[0], select.POLLERR)
    if any(events & (select.POLLERR | select.POLLHUP) for _, events in poller.poll(0)):
        raise BrokenPipeError
    wait(*arguments)


@contextmanager
def children_never_lose_their_reader() -> Iterator[None]:
    """Relay piped stdout and stderr through this process, so that children get no SIGPIPE if the reader exits."""
    pipes: dict[int, list[int]] = {}
    for descriptor in _OUTPUT_DESCRIPTORS:
        if stat.S_ISFIFO((found := os.fstat(descriptor)).st_mode):
            pipes.setdefault(found.st_ino, []).append(descriptor)
    with ExitStack() as stack:
        for descriptors in pipes.values():
            stack.enter_context(_relayed(descriptors))
        yield


@contextmanager
def _relayed(descriptors: list[int]) -> Iterator[None]:
    """Redirect descriptors to a new pipe during the block, and copy its data to their original pipe in a thread."""
    original, (source, sink), is_over = os.dup(descriptors[0]), os.pipe(), threading.Event()
    relay = threading.Thread(target=_copy, args=(source, original, is_over), name="output relay", daemon=True)
    relay.start()
    for descriptor in descriptors:
        os.dup2(sink, descriptor)
    os.close(sink)
    try:
        yield
    finally:
        for descriptor in descriptors:
            os.dup2(original, descriptor)
        is_over.set()
        relay.join()
        os.close(source)
        os.close(original)


def _copy(source: int, target: int, is_over: threading.Event) -> None:
    """Copy from the pipe `source` to `target` until EOF, or until `is_over` is set and the pipe is empty.

    EOF may never come, because a leftover child process can hold the pipe open.
    """
    while True:
        may_end = is_over.is_set()
        if not select.select([source], [], [], 0 if may_end else _END_CHECK_INTERVAL_S)[0]:
            if may_end:
                return
        elif data := os.read(source, _CHUNK_BYTES):
            with suppress(OSError):
                _write_all(target, data)
        else:
            return


def _write_all(target: int, data: bytes) -> None:
    """Write all data to a pipe, even if another process has made it non-blocking. Raises OSError if it is closed."""
    while data:
        try:
            data = data[os.write(target, data) :]
        except BlockingIOError:
            select.select([], [target], [])
