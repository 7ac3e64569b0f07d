"""Reads the files that users save: any common encoding, either kind of line end, and a limit on the size."""

from __future__ import annotations

import codecs
from pathlib import Path
from typing import Final, NamedTuple

from pykraft.errors import PykraftError

MIB: Final = 1 << 20
TEXT_BYTES_MAX: Final = 16 * MIB
"""The default limit on the size of a file."""

_CHUNK_BYTES: Final = MIB
_MARKS: Final = (
    (codecs.BOM_UTF32_LE, "utf-32-le"),  # Begins with the mark of UTF-16, so it comes first.
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)


class UserFileError(PykraftError):
    """A file that cannot be used. The message is one line that names the file and has none of its content."""


class Encoding(NamedTuple):
    """How a text was stored: the name of a codec, and the byte-order mark before the text."""

    codec: str
    mark: bytes = b""

    def encode(self, text: str) -> bytes:
        """Return the bytes of a file with this text."""
        return self.mark + text.encode(self.codec)


def read_bytes(path: Path, bytes_max: int = TEXT_BYTES_MAX) -> bytes:
    """Read a whole file, pipe or device, and stop at the limit. Raises UserFileError."""
    data = bytearray()
    try:
        with path.open("rb") as file:
            while len(data) <= bytes_max and (chunk := file.read(min(_CHUNK_BYTES, bytes_max + 1 - len(data)))):
                data += chunk
    except (OSError, ValueError) as error:  # ValueError: a path that no file can have
        raise UserFileError(f"{path} cannot be read: {getattr(error, 'strerror', None) or error}") from error
    if len(data) > bytes_max:
        limit = f"{bytes_max} bytes" if bytes_max % MIB else f"{bytes_max // MIB} MiB"
        raise UserFileError(f"{path} is larger than {limit}, the limit for this kind of file: check the path")
    return bytes(data)


def decode(data: bytes, name: object, codec: str = "utf-8") -> tuple[str, Encoding]:
    """Return the text of a file, with its line ends unchanged, and the encoding that gives the same bytes again.

    `codec` applies unless the file is UTF-16 or UTF-32, also after the byte-order mark of UTF-8. `name` is the file's
    name for errors. Raises UserFileError.
    """
    encoding = _encoding(data, codec)
    body = data[len(encoding.mark) :]
    try:
        text = body.decode(encoding.codec)
    except UnicodeDecodeError as error:
        line = body[: error.start].decode(encoding.codec).count("\n") + 1
        raise UserFileError(f"{name}, line {line}, is not {encoding.codec.upper()} text: save it as UTF-8") from None
    if "\0" in text:
        raise UserFileError(f"{name} is not a text file, since it has zero bytes: check the path")
    return text, encoding


def _encoding(data: bytes, codec: str) -> Encoding:
    for mark, marked in (*_MARKS, (codecs.BOM_UTF8, codec)):
        if data.startswith(mark):
            return Encoding(marked, mark)
    # UTF-16 without a mark: every second byte of ASCII text is zero.
    match [byte == 0 for byte in data[:4]]:
        case [False, True, False, True]:
            return Encoding("utf-16-le")
        case [True, False, True, False]:
            return Encoding("utf-16-be")
    return Encoding(codec)


def read_text(path: Path, bytes_max: int = TEXT_BYTES_MAX) -> str:
    """Read a text file in UTF-8, UTF-16 or UTF-32. Lines of the result end with LF. Raises UserFileError."""
    text, _ = decode(read_bytes(path, bytes_max), path)
    return text.replace("\r\n", "\n").replace("\r", "\n")
