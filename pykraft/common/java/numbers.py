"""Numbers as Java parses, converts and prints them."""

import math
import re
from typing import Final

from pykraft.common.java.text import trim

_INTEGER: Final = re.compile(r"([+-]?)([^\D\U00010000-\U0010ffff]+)")
"""Matches an integer as Java parses it: with the digits of any script, except those above U+FFFF."""
_LONG_DIGITS_MAX: Final = 19
_DECIMAL: Final = re.compile(r"([+-]?(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:[eE][+-]?[0-9]+)?)[fFdD]?")
_HEXADECIMAL: Final = re.compile(r"([+-]?0[xX](?:[0-9a-fA-F]+\.?|[0-9a-fA-F]*\.[0-9a-fA-F]+)[pP][+-]?[0-9]+)[fFdD]?")
_NOT_FINITE: Final = re.compile(r"[+-]?(?:NaN|Infinity)")

# Double.toString writes a number without an exponent from 10^-3 up to, not including, 10^7.
_PLAIN_EXPONENTS: Final = range(-3, 7)


def parse_integer(text: str, bits: int) -> int:
    """Read a text as Integer.parseInt and Long.parseLong do: no blanks, no underscores, in range. Raises ValueError."""
    found = _INTEGER.fullmatch(text)
    if found is None:
        raise ValueError(f"{text!r} is not a whole number")
    sign, digits = found.groups()
    is_too_long = any(map(int, digits[:-_LONG_DIGITS_MAX]))
    number = int(sign + digits[-_LONG_DIGITS_MAX:])
    if is_too_long or not -(1 << (bits - 1)) <= number < 1 << (bits - 1):
        raise ValueError(f"{text} does not fit into {bits} bits")
    return number


def is_integer(text: str, bits: int) -> bool:
    """Return whether Java would parse the text as a signed integer of `bits` bits."""
    try:
        parse_integer(text, bits)
    except ValueError:
        return False
    return True


def parse_double(text: str) -> float:
    """Read a text as Double.parseDouble does, also `NaN`, `1.5d` and `0x1p-1`. Raises ValueError."""
    trimmed = trim(text)
    if _NOT_FINITE.fullmatch(trimmed):
        return float(trimmed)
    if found := _DECIMAL.fullmatch(trimmed):
        return float(found[1])
    if found := _HEXADECIMAL.fullmatch(trimmed):
        try:
            return float.fromhex(found[1])
        except OverflowError:
            return -math.inf if trimmed.startswith("-") else math.inf
    raise ValueError(f"{text!r} is not a number")


def to_integer(value: float, bits: int) -> int:
    """Convert a double as Java's cast to long or int does: NaN becomes 0, and out-of-range values are clamped."""
    if math.isnan(value):
        return 0
    limit = 1 << (bits - 1)
    return int(max(-limit, min(value, limit - 1)))


def java_double(value: float) -> str:
    """Format a float as Double.toString does since Java 19: with the fewest digits, at least two, that round-trip.

    Earlier Java versions differ only for some numbers from 2^53 to 10^26 and some below 2^-1022. For these they print
    extra digits, or not the nearest decimal (JDK-4511638).
    """
    if not math.isfinite(value):
        return "NaN" if math.isnan(value) else "Infinity" if value > 0 else "-Infinity"
    sign = "-" if math.copysign(1.0, value) < 0 else ""
    if value == 0:
        return sign + "0.0"
    mantissa, _, exponent_text = _shortest(abs(value)).partition("e")
    whole, _, fraction = mantissa.partition(".")
    fraction = "" if fraction == "0" else fraction
    digits = (whole + fraction).lstrip("0")
    exponent = int(exponent_text or 0) + len(whole) - 1
    if whole == "0":
        exponent = -(len(fraction) - len(fraction.lstrip("0"))) - 1
    digits = digits.rstrip("0") or "0"
    if exponent not in _PLAIN_EXPONENTS:
        return f"{sign}{digits[0]}.{digits[1:] or '0'}E{exponent}"
    if exponent < 0:
        return f"{sign}0.{'0' * (-exponent - 1)}{digits}"
    digits = digits.ljust(exponent + 1, "0")
    return f"{sign}{digits[: exponent + 1]}.{digits[exponent + 1 :] or '0'}"


def _shortest(value: float) -> str:
    """Return the shortest text that round-trips. If one digit would do, use the closest two, such as 4.9e-324."""
    text = repr(value)
    if "." not in text:
        nearest = f"{value:.1e}"
        if float(nearest) == value:
            return nearest
    return text
