"""Unpacks the files of metadata logs from a tar or zip archive, or one compressed file, into a private directory.

Only directories and regular files with mode 600 are created, and only below that directory: no link, device, owner or
mode of an archive is used. The directory is removed when the process ends.
"""

import atexit
import io
import lzma
import shutil
import stat
import tarfile
import tempfile
import zipfile
import zlib
from collections.abc import Callable, Iterator
from compression.zstd import ZstdError
from enum import Enum, auto
from functools import cache
from importlib import import_module
from pathlib import Path, PurePosixPath
from typing import IO, Any, Final, NamedTuple

from pykraft.common.path_checks import exists, is_file
from pykraft.common.user_files import MIB, size_text
from pykraft.common.written_files import naming
from pykraft.core.log.files import open_private
from pykraft.toolkit.log.errors import NotALogError
from pykraft.toolkit.log.origins import set_origin

UNPACKED_BYTES_MAX: Final = 8 * 1024 * MIB
MEMBERS_MAX: Final = 100_000
MEMBER_HEADER_BYTES_MAX: Final = MIB
HEAD_BYTES: Final = 512

_COMPRESSIONS: Final = {b"\x1f\x8b": "gzip", b"BZh": "bz2", b"\xfd7zXZ\0": "lzma", b"\x28\xb5\x2f\xfd": "zstd"}
_SUFFIXES: Final = ".gz", ".bz2", ".xz", ".zst"
_DAMAGE: Final = tarfile.TarError, zipfile.BadZipFile, zlib.error, lzma.LZMAError, ZstdError, EOFError
_ZIP: Final = b"PK\x03\x04", b"PK\x05\x06"
_OTHERS: Final = {b"7z\xbc\xaf\x27\x1c": "7-Zip", b"Rar!": "RAR", b"\x04\x22M\x18": "LZ4"}


class Need(Enum):
    """How much of a file a copy needs. For `NAME`, an empty file stands in."""

    NOTHING = auto()
    NAME = auto()
    CONTENT = auto()


class Wanted(NamedTuple):
    """Decides which members are unpacked: a `file` by its name and first bytes, and a `directory` by its name.

    A wanted directory is created even if it has no wanted file. A link has no first bytes.
    """

    file: Callable[[str, bytes], Need]
    directory: Callable[[str], object] = lambda _: False


class _Member(NamedTuple):
    """A member of an archive, with the size that its header states. Only a regular file has `content`."""

    name: str
    content: IO[bytes] | None = None
    size_bytes: int = 0


def is_archive(head: bytes) -> bool:
    """Return whether the first `HEAD_BYTES` of a file are those of an archive or a compressed file."""
    return _is_tar(head) or head.startswith((*_COMPRESSIONS, *_ZIP, *_OTHERS))


def private_directory() -> Path:
    """Create a directory with mode 700 that is removed when the process ends. Raises OSError."""
    directory = Path(tempfile.mkdtemp(prefix="pykraft-")).resolve()
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    return directory


def unpacked(archive: Path, wanted: Wanted) -> Path:
    """Return the path of a directory with an archive's wanted members, or of a file's decompressed copy.

    Raises OSError, and NotALogError for an archive that is damaged, unsafe or beyond a limit.
    """
    status = archive.stat()
    return _unpacked(archive, wanted, (status.st_ino, status.st_size, status.st_mtime_ns))


@cache  # A command may open one archive several times.
def _unpacked(archive: Path, wanted: Wanted, _identity: tuple[int, ...]) -> Path:
    with archive.open("rb") as file:
        directory = private_directory()
        try:
            found = _Unpacker(archive, directory / archive.name, wanted).unpack(file)
        except BaseException as error:
            shutil.rmtree(directory, ignore_errors=True)
            is_damage = isinstance(error, (*_DAMAGE, ValueError, RuntimeError, OSError, OverflowError))
            if is_damage and not isinstance(error, NotALogError):
                raise _refusal(archive, str(error)) from error
            raise
    set_origin(found, archive)
    return found


def _is_tar(head: bytes) -> bool:
    return head[257:262] == b"ustar" and head[:1] != b"\0"  # A segment begins with the high byte of an offset.


def _refusal(archive: Path, reason: str) -> NotALogError:
    return NotALogError(f"{archive} cannot be unpacked: {reason}; unpack it yourself and name the directory")


def _check_size(archive: Path, size_bytes: int) -> None:
    if size_bytes > UNPACKED_BYTES_MAX:
        raise _refusal(archive, f"it holds more than {size_text(UNPACKED_BYTES_MAX)}")


class _LimitedStream:
    """A stream that limits reads and seeks, because `tarfile` trusts any size in a member's header."""

    def __init__(self, archive: Path, stream: IO[bytes]) -> None:
        self._archive, self._stream = archive, stream
        self.tell = stream.tell
        self.last_read = b""

    def read(self, size: int) -> bytes:
        if not 0 <= size <= MEMBER_HEADER_BYTES_MAX:
            raise _refusal(self._archive, f"a member has a header of more than {size_text(MEMBER_HEADER_BYTES_MAX)}")
        _check_size(self._archive, self.tell())
        self.last_read = self._stream.read(size)
        return self.last_read

    def seek(self, position: int) -> int:
        _check_size(self._archive, position)
        return self._stream.seek(position)


class _Unpacker:
    """Unpacks one archive to `target`."""

    def __init__(self, archive: Path, target: Path, wanted: Wanted) -> None:
        self._archive, self._target, self._wanted = archive, target, wanted
        self._written_bytes = 0

    def unpack(self, file: IO[bytes]) -> Path:
        head = _peek(file)
        for magic, name in _OTHERS.items():
            if head.startswith(magic):
                raise _refusal(self._archive, f"pykraft does not read the {name} format")
        if head.startswith(_ZIP):
            return self._members(self._zip(file))
        if _is_tar(head):
            return self._members(self._tar(file))
        module = next(name for magic, name in _COMPRESSIONS.items() if head.startswith(magic))
        with import_module(f"compression.{module}").open(file) as stream:
            if _is_tar(_peek(stream)):
                return self._members(self._tar(stream))
            target = self._target.with_suffix("") if self._target.suffix in _SUFFIXES else self._target
            self._write(target, b"", stream)
            return target

    def _tar(self, stream: IO[bytes]) -> Iterator[_Member]:
        limited: Any = _LimitedStream(self._archive, stream)
        with tarfile.open(fileobj=limited, mode="r:") as tar:
            for member in tar:
                name = f"{member.name}/" if member.isdir() else member.name
                yield _Member(name, tar.extractfile(member) if member.isreg() else None, member.size)
        if limited.last_read != bytes(tarfile.BLOCKSIZE):  # tarfile takes a damaged header for the end.
            raise _refusal(self._archive, "it is cut off or damaged")
        while limited.read(MEMBER_HEADER_BYTES_MAX):
            pass  # The checksum of the compression is at the end.

    def _zip(self, file: IO[bytes]) -> Iterator[_Member]:
        with zipfile.ZipFile(file) as archive:
            for member in archive.infolist():
                name = member.filename.replace("\\", "/")
                if member.is_dir() or stat.S_ISLNK(member.external_attr >> 16):
                    yield _Member(name)
                    continue
                if member.flag_bits & 1 or member.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
                    raise _refusal(
                        self._archive, f"{name!r} is encrypted, or compressed by another method than deflate"
                    )
                with archive.open(member) as content:
                    yield _Member(name, content, member.file_size)

    def _members(self, members: Iterator[_Member]) -> Path:
        """Write the wanted members."""
        self._target.mkdir()
        names: list[tuple[PurePosixPath, bool]] = []
        for count, (text, content, size_bytes) in enumerate(members, 1):
            if count > MEMBERS_MAX:
                raise _refusal(self._archive, f"it has more than {MEMBERS_MAX:,} members")
            name = PurePosixPath(text.lstrip("/"))
            head = b"" if content is None else content.read(HEAD_BYTES)
            is_directory = text.endswith("/")
            directory = name if is_directory else name.parent
            if self._wanted.directory(directory.name) and ".." not in directory.parts:
                (self._target / directory).mkdir(parents=True, exist_ok=True)
            if is_directory or (need := self._wanted.file(name.name, head)) is Need.NOTHING:
                continue
            if ".." in name.parts:
                raise _refusal(self._archive, f"{text!r} leads out of the archive")
            if need is Need.NAME:
                names.append((name, content is None))
            elif content is None:
                raise _refusal(self._archive, f"{text!r} is a link or a device, not a file")
            elif exists(self._target / name):
                raise _refusal(self._archive, f"it has {text!r} twice")
            else:
                _check_size(self._archive, self._written_bytes + size_bytes)
                self._write(self._target / name, head, content)
        for name, is_link in names:  # In a directory without wanted files, a link's name matches only by chance.
            if (
                is_link
                and self._wanted.directory(name.name)
                and any(map(is_file, (self._target / name.parent).glob("*")))
            ):
                raise _refusal(self._archive, f"{str(name)!r} is a link, so the files of that directory are missing")
        for name, _ in names:
            if not exists(self._target / name):
                self._write(self._target / name, b"", io.BytesIO())
        return self._target

    def _write(self, path: Path, head: bytes, content: IO[bytes]) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        with naming(path, also_reads=True), open(path, "xb", opener=open_private) as file:
            piece = head or content.read(MEMBER_HEADER_BYTES_MAX)
            while piece:
                self._written_bytes += len(piece)
                _check_size(self._archive, self._written_bytes)  # A header can lie, and a compressed file has none.
                file.write(piece)
                piece = content.read(MEMBER_HEADER_BYTES_MAX)


def _peek(stream: IO[bytes]) -> bytes:
    head = stream.read(HEAD_BYTES)
    stream.seek(0)
    return head
