"""The methods of java.lang.String whose results differ from those of Python's `str`."""

from typing import Final

_TRIMMED: Final = "".join(map(chr, range(ord(" ") + 1)))
_LETTERS_WITH_AN_ASCII_CASE: Final = str.maketrans("\u0130\u0131\u017f\u212a", "iisk")


def trim(text: str) -> str:
    """Remove what String.trim removes: blanks and control characters, but no Unicode spaces."""
    return text.strip(_TRIMMED)


def split(text: str, separator: str = ",") -> list[str]:
    """Split a text as String.split does at a literal separator: empty parts at the end are dropped."""
    parts = text.split(separator)
    while text and parts and not parts[-1]:
        parts.pop()
    return parts


def length(text: str) -> int:
    """Return String.length, in which a character above U+FFFF counts twice."""
    return len(text) if text.isascii() else len(text.encode("utf-16-le", "surrogatepass")) // 2


def equals_ignore_case(text: str, ascii_word: str) -> bool:
    """Compare as String.equalsIgnoreCase does, for which a few non-ASCII letters, such as U+017F, equal ASCII ones."""
    return text.translate(_LETTERS_WITH_AN_ASCII_CASE).lower() == ascii_word.lower()


def is_true(text: str) -> bool:
    """Parse as Boolean.parseBoolean does, without trimming. Kafka's controller reads boolean configs this way."""
    return equals_ignore_case(text, "true")
