"""Finds and reads the files that users save: any common encoding, either kind of line end, and a limit on the size."""

import codecs
import gzip
import io
import json
import os
import zlib
from collections.abc import Callable, Iterator
from itertools import chain
from pathlib import Path
from typing import BinaryIO, Final

from pykraft.errors import PykraftError

MIB: Final = 1 << 20
TEXT_BYTES_MAX: Final = 16 * MIB
"""The default limit on the size of a file."""

_CHUNK_BYTES: Final = MIB
_GZIP_MAGIC: Final = b"\x1f\x8b"


class UserFileError(PykraftError):
    """A file that cannot be used. The message is one line that names the file and has none of its content."""


def size_text(size_bytes: int) -> str:
    """Format a size in MiB or KiB if it is a whole multiple of that unit, and otherwise in bytes."""
    for unit, name in ((MIB, "MiB"), (1024, "KiB")):
        if size_bytes % unit == 0:
            return f"{size_bytes // unit} {name}"
    return f"{size_bytes:,} bytes"


def read_bytes(path: Path, bytes_max: int = TEXT_BYTES_MAX, *, gunzip: bool = False) -> bytes:
    """Read a whole file, pipe or device, and stop at the limit. Raises UserFileError.

    With `gunzip`, content in gzip format is decompressed whatever the file's name, and the limit applies to the result.
    """
    try:
        with path.open("rb") as file:
            is_compressed = gunzip and file.peek(len(_GZIP_MAGIC)).startswith(_GZIP_MAGIC)
            data = _gunzipped(file, bytes_max) if is_compressed else _limited(file, bytes_max, file.seekable())
    except (OSError, ValueError) as error:  # ValueError: a path that no file can have
        raise UserFileError(f"{path} cannot be read: {getattr(error, 'strerror', None) or error}") from error
    except MemoryError:
        raise UserFileError(f"{path} does not fit into the memory of this process") from None
    if data is None:
        size = size_text(bytes_max) + (" after decompression" if is_compressed else "")
        raise UserFileError(f"{path} is larger than {size}, the limit for this kind of file: check the path")
    return data


def _limited(file: io.BufferedIOBase, bytes_max: int, can_seek: bool) -> bytes | None:
    """Read a file, or return None if it exceeds `bytes_max`.

    If `bytes_max` is large and the file is seekable, an oversized file is detected without reading it into memory.
    """
    if can_seek and bytes_max > TEXT_BYTES_MAX:
        start = file.tell()  # Where /dev/stdin shares the position of an open file, the start is not 0.
        file.seek(start + bytes_max)
        if file.read(1):
            return None
        file.seek(start)
    data = io.BytesIO()
    while data.tell() <= bytes_max and (chunk := file.read(min(_CHUNK_BYTES, bytes_max + 1 - data.tell()))):
        data.write(chunk)
    return data.getvalue() if data.tell() <= bytes_max else None


def _gunzipped(file: io.BufferedIOBase, bytes_max: int) -> bytes | None:
    # A pipe cannot be read twice, so its compressed bytes are kept.
    if not file.seekable():
        compressed = _limited(file, bytes_max, can_seek=False)
        return None if compressed is None else _gunzipped(io.BytesIO(compressed), bytes_max)
    try:
        with gzip.GzipFile(fileobj=file, mode="rb") as content:
            return _limited(content, bytes_max, can_seek=True)
    except (gzip.BadGzipFile, zlib.error, EOFError) as error:
        raise OSError(f"the gzip data is damaged or incomplete ({error})") from error


def decode(data: bytes, name: object, codec: str = "utf-8", errors: str = "strict") -> str:
    """Decode a file's bytes without changing line ends. `name` is the file's name for errors. Raises UserFileError.

    `codec` applies to every file that is not UTF-16 or UTF-32, even if it begins with the byte-order mark of UTF-8.
    """
    if not (found := json.detect_encoding(data)).startswith("utf-8"):
        codec = found
    body = data.removeprefix(codecs.BOM_UTF8)
    try:
        text = body.decode(codec, errors)
    except UnicodeDecodeError as error:
        line = body[: error.start].decode(codec).count("\n") + 1
        raise UserFileError(
            f"{name}, line {line}, is not {codec.upper()} text: check the path, or save it as UTF-8"
        ) from None
    if "\0" in text:
        raise UserFileError(f"{name} is not a text file, since it has zero bytes: check the path")
    return text


def as_utf8(data: bytes, name: object) -> bytes:
    """Convert a file's content to UTF-8 without a byte-order mark. Raises UserFileError.

    Content that already has that form is neither copied nor validated.
    """
    return data if json.detect_encoding(data) == "utf-8" else decode(data, name).encode()


def read_text(path: Path, bytes_max: int = TEXT_BYTES_MAX) -> str:
    """Read a text file in UTF-8, UTF-16 or UTF-32. Lines of the result end with LF. Raises UserFileError."""
    return decode(read_bytes(path, bytes_max), path).replace("\r\n", "\n").replace("\r", "\n")


def read_lines(
    stream: BinaryIO, bytes_max: int, *, first_bytes_max: int | None = None, wait: Callable[[], None] | None = None
) -> Iterator[bytes | None]:
    """Yield the lines of a stream of any length as UTF-8, with their line ends. Raises OSError.

    As soon as a line exceeds the size limit, None is yielded in its place. With `wait`, the stream is followed like
    `tail -f`: `wait` is called whenever there is nothing to read.
    """
    parts: list[bytes] = []
    room = first_bytes_max or bytes_max  # Negative while a line is skipped.
    for piece in _utf8_pieces(_pieces(stream, wait)):
        if room >= 0:
            room -= len(piece)
            parts.append(piece)
            if room < 0:
                parts = []
                yield None
        if piece.endswith(b"\n"):
            if parts:
                line, parts = b"".join(parts), []
                yield line
            room = bytes_max
    if parts:
        yield b"".join(parts)


def _pieces(stream: BinaryIO, wait: Callable[[], None] | None) -> Iterator[bytes]:
    while True:
        if piece := stream.readline(_CHUNK_BYTES):
            yield piece
        elif wait is None:
            return
        else:
            wait()


def _utf8_pieces(pieces: Iterator[bytes]) -> Iterator[bytes]:
    """Convert chunks of lines to UTF-8. No yielded chunk spans more than one line."""
    first = next(pieces, b"")
    codec, content = json.detect_encoding(first), chain([first.removeprefix(codecs.BOM_UTF8)], pieces)
    if codec.startswith("utf-8"):
        yield from filter(None, content)
    else:
        for text in codecs.iterdecode(content, codec, "replace"):
            yield from io.BytesIO(text.encode())


def user_path(text: str) -> Path:
    """Expand `~` and make the path absolute, so that it also holds for a process in another working directory."""
    return Path(os.path.expanduser(text)).absolute()
