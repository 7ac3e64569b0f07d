"""Durable file operations and the lock of a data directory."""

import contextlib
import fcntl
import os
import struct
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import ClassVar, Final

from pykraft.common.user_files import UserFileError, read_bytes
from pykraft.common.written_files import naming
from pykraft.core.log.errors import LogLockedError, LogStateError

LOCK_NAME = ".lock"

sync_data = getattr(os, "fdatasync", os.fsync)
"""fsync of a file's bytes and size; fdatasync where the system has it."""

_unsynced: Final[list[Path]] = []


@contextlib.contextmanager
def without_sync(directory: Path) -> Iterator[Path]:
    """Disable fsync for everything under `directory` during the block. Meant for temporary directories."""
    spellings = [directory, directory.resolve()]
    _unsynced.extend(spellings)
    try:
        yield directory
    finally:
        for spelling in spellings:
            _unsynced.remove(spelling)


def is_synced(path: Path) -> bool:
    """Return whether changes of a file or directory are made durable. They are, except inside `without_sync`."""
    parts = path.parts
    return ".." in parts or not any(parts[: len(root.parts)] == root.parts for root in _unsynced.copy())


def sync_file(fd: int, path: Path) -> None:
    """Make the open file or directory at `path` durable, unless it is temporary. Raises OSError."""
    if is_synced(path):
        os.fsync(fd)


def open_private(path: str | Path, flags: int) -> int:
    """Open a file and return its descriptor. A new file gets mode 0600, since the log has secrets. Raises OSError."""
    return os.open(path, flags | os.O_CLOEXEC, 0o600)


def read_state_file(path: Path) -> str | None:
    """Read a state file such as `quorum-state` as text, or return None if it is missing.

    Invalid UTF-8 is replaced, as in Kafka. Raises LogStateError.
    """
    try:
        return read_bytes(path).decode(errors="replace").replace("\r\n", "\n")
    except UserFileError as error:
        if isinstance(error.__cause__, FileNotFoundError):
            return None
        raise LogStateError(path, str(error).removeprefix(f"{path} ")) from error


def sync_directory(directory: Path) -> None:
    """Fsync a directory, so that the creation, renaming and removal of its files is durable. Raises OSError."""
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        with naming(directory):
            sync_file(fd, directory)
    finally:
        os.close(fd)


def write_all(fd: int, data: bytes, position: int) -> None:
    """Write all of `data` at `position`. Raises OSError, in which case the write may be partial."""
    view = memoryview(data)
    while view:
        written = os.pwrite(fd, view, position)
        view = view[written:]
        position += written


def replace_file(path: Path, content: str, encoding: str = "utf-8") -> None:
    """Replace a file's content atomically: a crash leaves either the old or the new text. Raises OSError."""
    temporary = path.with_name(path.name + ".tmp")
    try:
        fd = open_private(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
        try:
            with naming(path):
                write_all(fd, content.encode(encoding), 0)
                sync_file(fd, path)
        finally:
            os.close(fd)
        temporary.replace(path)
    except OSError:
        with contextlib.suppress(OSError):
            temporary.unlink(missing_ok=True)
        raise
    sync_directory(path.parent)


class DirectoryLock:
    """Exclusive use of a data directory through its `.lock` file, compatible with Kafka's.

    A POSIX record lock, as Java's FileLock is, so pykraft and Kafka exclude each other. Such a lock does not
    exclude a second user in the same process: a table of the locked directories does that.
    """

    _held: ClassVar[set[str]] = set()
    _held_guard = threading.Lock()

    def __init__(self, directory: Path) -> None:
        """Acquire the lock. Raises `LogLockedError` if this or another process holds it, and OSError."""
        self._path = directory / LOCK_NAME
        self._key = os.path.realpath(self._path)
        self._fd: int | None = None
        with self._held_guard:
            if self._key in self._held:
                raise LogLockedError(self._path, f"this process ({os.getpid()})")
            fd = open_private(self._path, os.O_RDWR | os.O_CREAT)
            try:
                fcntl.lockf(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                holder = _holder(fd)
                os.close(fd)
                raise LogLockedError(self._path, holder) from None
            except BaseException:
                os.close(fd)
                raise
            self._fd = fd
            self._held.add(self._key)

    def release(self) -> None:
        """Releases the lock; the file stays, as with Kafka."""
        with self._held_guard:
            if self._fd is not None:
                os.close(self._fd)
                self._fd = None
                self._held.discard(self._key)

    @classmethod
    def forget_all(cls) -> None:
        """Clear the set of locked directories in a forked child, which does not inherit POSIX locks."""
        cls._held, cls._held_guard = set(), threading.Lock()


os.register_at_fork(after_in_child=DirectoryLock.forget_all)

_LINUX_FLOCK = struct.Struct("hhqqi4x")


def _holder(fd: int) -> str:
    """Who holds the lock on `fd`, as far as the system reports it."""
    platform: str = sys.platform  # Otherwise mypy calls the rest unreachable on macOS.
    if platform != "linux":
        return "another process"
    query = _LINUX_FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0)
    try:
        pid = _LINUX_FLOCK.unpack(fcntl.fcntl(fd, fcntl.F_GETLK, query))[4]
    except OSError:
        return "another process"
    if pid <= 0:
        return "another process"
    try:
        arguments = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
    except OSError:
        return f"process {pid}"
    command = b" ".join(arguments).decode(errors="replace").strip()
    return f"process {pid} ({command[:120]})"
