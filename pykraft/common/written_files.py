"""Writes output files so that an error names the file and leaves no partial file behind."""

import errno
import os
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from pykraft.common.path_checks import is_file

_NO_ROOM: Final = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)


@contextmanager
def naming(path: Path, *, also_reads: bool = False) -> Iterator[None]:
    """Add `path` as the filename to an OSError that the block raises without one, as `write` and `fsync` do.

    Set `also_reads` if the block reads other files too. Then only errors about disk space or file size get `path`.
    """
    try:
        yield
    except OSError as error:
        concerns_path = error.errno in _NO_ROOM if also_reads else error.errno is not None
        if error.filename is None and concerns_path:
            error.filename = str(path)
        raise


def write_whole(path: Path, data: bytes, mode: str = "wb", opener: Callable[[str, int], int] | None = None) -> None:
    """Write a file, and remove it if that fails after it was opened. Raises OSError."""
    file = open(path, mode, opener=opener)  # noqa: SIM115 - a file that cannot be opened must stay
    try:
        with naming(path), file:
            file.write(data)
    except BaseException:
        with suppress(OSError):
            if is_file(path):  # Not a device or a pipe.
                path.resolve().unlink()
        raise


def write_private(path: Path, data: bytes) -> None:
    """Write a whole file that only its owner can read, even if it replaces a public one. Raises OSError."""
    write_whole(path, data, opener=_open_for_owner)


def _open_for_owner(path: str, flags: int) -> int:
    descriptor = os.open(path, flags & ~os.O_TRUNC, 0o600)
    try:
        if stat.S_ISREG(os.fstat(descriptor).st_mode):
            os.fchmod(descriptor, 0o600)
            os.ftruncate(descriptor, 0)
    except OSError as error:
        os.close(descriptor)
        error.filename = path
        raise
    return descriptor
