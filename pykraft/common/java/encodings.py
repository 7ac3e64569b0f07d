"""The decoders java.util.Base64 and java.net.URLDecoder."""

import base64
import re
from typing import Final

_BASE64: Final = re.compile(r"([A-Za-z0-9+/]*)(={0,2})")
_ESCAPE: Final = re.compile(r"%([0-9a-fA-F]{2}|\+[0-9a-fA-F]|-0)")
"""Matches one percent escape. Java 17 reads its two characters with Integer.parseInt, which allows a sign."""
_ESCAPES_OR_PLUS: Final = re.compile(rf"(?:{_ESCAPE.pattern})+|[%+]")
_ENCODED_SURROGATE: Final = re.compile(rb"\xed[\xa0-\xbf][\x80-\xbf]?")
"""Matches a surrogate encoded in UTF-8. Java decodes it to one replacement character, and Python to one per byte."""


def decode_base64(text: str) -> bytes:
    """Decode Base64 whose padding is either complete or absent. Raises ValueError."""
    found = _BASE64.fullmatch(text)
    if found is None or found[2] not in ("", padding := "=" * (-len(found[1]) % 4)):
        raise ValueError("it is not Base64")
    return base64.b64decode(found[1] + padding)


def url_decode(text: str) -> str:
    """Decode escapes of UTF-8, and `+` as a space. Raises ValueError for a `%` that begins no escape."""
    return _ESCAPES_OR_PLUS.sub(_decoded, text)


def _decoded(found: re.Match[str]) -> str:
    if found[0] == "%":
        raise ValueError("a % begins no escape")
    if found[0] == "+":
        return " "
    data = bytes(int(digits, 16) for digits in _ESCAPE.findall(found[0]))
    return _ENCODED_SURROGATE.sub(b"\xff", data).decode(errors="replace")
