"""Decodes JSON and TOML from outside the process, within limits on size, depth and the length of numbers.

Python's parsers recurse once for each level of nesting, and need quadratic time for long numbers and dotted keys. A
document within the limits can be parsed, compared and printed without any of these problems.
"""

import re
import tomllib
import unicodedata
from array import array
from collections.abc import Callable
from itertools import accumulate
from pathlib import Path
from typing import Any, Final

import msgspec

from pykraft.common.user_files import MIB, UserFileError, as_utf8, read_bytes, read_text
from pykraft.errors import PykraftError

JSON_BYTES_MAX: Final = 512 * MIB
"""The default limit on a JSON file. A raw ZooKeeper dump has about 550 bytes for each partition."""
TOML_BYTES_MAX: Final = MIB
DEPTH_MAX: Final = 64
NUMBER_DIGITS_MAX: Final = 300
"""The maximum number of digits in a JSON or TOML number.

The limit is above the maximum length of a topic name, yet low enough that such a number fits into a float.
"""

_TOO_DEEP: Final = f"values are nested more than {DEPTH_MAX} levels deep, the limit"
_TOO_LONG: Final = f"a number has more than {NUMBER_DIGITS_MAX} digits, the limit"
_REASON_CHARACTERS: Final = 200
_CHUNK_BYTES: Final = 1 << 18

# The shape of JSON: a bracket is its change of the depth as a signed byte, every digit is 0, and quotes stay.
_OPENS, _CLOSES = b"\x01", b"\xff"
_SHAPES: Final = {b'"': b'"', b"[{": _OPENS, b"]}": _CLOSES, b"0123456789": b"0"}
_SHAPE: Final = b"".join(next((to for of, to in _SHAPES.items() if byte in of), b" ") for byte in range(256))
_LONG_NUMBER: Final = b"0" * (NUMBER_DIGITS_MAX + 1)
_SMALLEST_LONG_NUMBER: Final = 10**NUMBER_DIGITS_MAX

# Every closing quote is optional, so that a string without an end is scanned only once.
_TOML_STRING_OR_COMMENT: Final = (
    r'"""(?:[^"\\]|\\(?s:.)|"(?!""))*+"{0,5}'
    r"|'''(?:[^']|'(?!''))*+'{0,5}"
    r'|"(?:[^"\\\n]|\\.)*+"?'
    r"|'[^'\n]*+'?"
    r"|#.*"
)
_TOML_DEEP_KEY: Final = rf"\.(?:[\w \t-]++\.){{{DEPTH_MAX}}}"


class DocumentError(PykraftError, ValueError):
    """A text is not the expected JSON or TOML. The message is only the reason; the caller names the source."""


class DocumentLimitError(DocumentError):
    """A document is nested too deep, or has a number that is too long."""


def decode_json[T](data: bytes, decode: Callable[[bytes], T] = msgspec.json.decode) -> T:
    """Check UTF-8 JSON against the limits on depth and number length, and return `decode(data)`.

    Raises DocumentError if a limit is exceeded or if msgspec or json rejects the data. A PykraftError from `decode`
    propagates unchanged.
    """
    if len(data) > DEPTH_MAX:
        _check_json(data)
    try:
        return decode(data)
    except PykraftError:
        raise
    except UnicodeError as error:
        raise DocumentError(f"not UTF-8: {getattr(error, 'reason', error)}") from None
    except (msgspec.DecodeError, ValueError) as error:
        raise DocumentError(_reason(error)) from None


def _check_json(data: bytes) -> None:
    """Raise DocumentLimitError for JSON beyond a limit, in linear time and constant memory."""
    if len(data) <= _CHUNK_BYTES:
        shape = data.translate(_SHAPE)
        if shape.count(_OPENS) <= DEPTH_MAX and _LONG_NUMBER not in shape:
            return
    depth = in_string = 0
    backslash = before = b""
    for start in range(0, len(data), _CHUNK_BYTES):
        chunk = (backslash + data[start : start + _CHUNK_BYTES]).replace(b"\\\\", b"").replace(b'\\"', b"")
        backslash = b"\\" * chunk.endswith(b"\\")
        parts = chunk.translate(_SHAPE).split(b'"')
        outside = b"".join(parts[in_string::2])
        in_string = (in_string + len(parts) - 1) % 2
        before = before[-NUMBER_DIGITS_MAX:] + outside
        if _LONG_NUMBER in before:
            raise DocumentLimitError(_TOO_LONG)
        steps = array("b", outside.translate(None, b"0 "))
        if max(accumulate(steps, initial=depth)) > DEPTH_MAX:
            raise DocumentLimitError(_TOO_DEEP)
        depth += sum(steps)


def decode_toml(text: str) -> dict[str, Any]:
    """Parse TOML, enforcing the limits on nesting depth and number length. Raises DocumentError."""
    if re.search(_TOML_DEEP_KEY, re.sub(_TOML_STRING_OR_COMMENT, "x", text)):
        raise DocumentLimitError(_TOO_DEEP)
    try:
        document = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise DocumentError(f"{_reason(error)}{_about_invisible(error)}; the format is TOML") from None
    except RecursionError:
        raise DocumentLimitError(_TOO_DEEP) from None
    except ValueError:  # int() has a higher limit of its own.
        raise DocumentLimitError(_TOO_LONG) from None
    _check_value(document, 1)
    return document


def _about_invisible(error: tomllib.TOMLDecodeError) -> str:
    """Return a clause that names the character at an error's position if an editor would not show it, else ""."""
    character = error.doc[error.pos : error.pos + 1]
    if character.isascii() or character.isprintable():
        return ""
    name = f"U+{ord(character):04X} {unicodedata.name(character, '')}".rstrip()
    return f"; remove the invisible character {name} there"


def _check_value(value: object, depth: int) -> None:
    if isinstance(value, dict | list):
        if depth > DEPTH_MAX:
            raise DocumentLimitError(_TOO_DEEP)
        for each in value.values() if isinstance(value, dict) else value:
            _check_value(each, depth + 1)
    elif isinstance(value, int) and abs(value) >= _SMALLEST_LONG_NUMBER:
        raise DocumentLimitError(_TOO_LONG)


def _reason(error: Exception) -> str:
    """Return a parser's error message, shortened in the middle if it is long: it can quote a value of any length."""
    text, half = str(error), _REASON_CHARACTERS // 2
    return text if len(text) <= _REASON_CHARACTERS else f"{text[:half]}…{text[-half:]}"


def read_json[T](path: Path, kind: str, decode: Callable[[bytes], T], bytes_max: int = JSON_BYTES_MAX) -> T:
    """Read a JSON file, which may be compressed with gzip, as `decode_json` does. Raises UserFileError.

    `kind` completes the message "PATH is not …".
    """
    return _read(path, kind, lambda: decode_json(as_utf8(read_bytes(path, bytes_max, gunzip=True), path), decode))


def read_toml(path: Path, kind: str) -> dict[str, Any]:
    """Read a TOML file. `kind` completes the message "PATH is not …". Raises UserFileError."""
    return _read(path, kind, lambda: decode_toml(read_text(path, TOML_BYTES_MAX)))


def _read[T](path: Path, kind: str, read: Callable[[], T]) -> T:
    try:
        return read()
    except DocumentError as error:
        raise UserFileError(f"{path} is not {kind}: {error}") from None
    except MemoryError:
        pass  # The traceback refers to all that was decoded, until this block ends.
    raise UserFileError(f"{path} does not fit into the memory of this process")
