"""Keeps the nodes' sockets and file locks out of forked children, such as the workers of a test's process pool.

A child's copy would keep the port and the connections of a killed broker open.
"""

import os
from contextlib import suppress
from typing import Final, Protocol
from weakref import WeakSet


class _File(Protocol):
    def fileno(self) -> int: ...


_files: Final = WeakSet[_File]()


def not_inherited[FileT: _File](file: FileT) -> FileT:
    """Register a socket or file so that forked children release it, and return it."""
    _files.add(file)
    return file


def _release_in_child() -> None:
    """In a forked child, redirect the registered descriptors to /dev/null.

    Closing them would let their numbers be reused, and the inherited objects could then close the child's own files.
    """
    if not _files:
        return
    with suppress(OSError), open(os.devnull, "rb") as nothing:
        for each in _files:
            with suppress(OSError, ValueError):  # It is closed.
                os.dup2(nothing.fileno(), each.fileno(), inheritable=False)
    _files.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_release_in_child)
