"""argparse types for numbers of seconds and bytes.

A value with a unit, such as `10m`, is rejected, and the error shows the plain number to use instead.
"""

import argparse
import re
from collections.abc import Mapping
from typing import Final

_SECONDS_IN: Final = {"ms": 0.001, "s": 1, "sec": 1, "m": 60, "min": 60, "h": 3600, "d": 86_400}
_BYTES_IN: Final = {
    f"{prefix}{suffix}": 1 << bits for prefix, bits in (("k", 10), ("m", 20), ("g", 30)) for suffix in ("", "b", "ib")
}


def seconds(text: str) -> float:
    """Parse a number of seconds."""
    try:
        return float(text)
    except ValueError:
        raise _not_a_number_of("seconds", text, _SECONDS_IN) from None


def byte_count(text: str) -> int:
    """Parse a number of bytes."""
    try:
        return int(text)
    except ValueError:
        raise _not_a_number_of("bytes", text, _BYTES_IN) from None


def _not_a_number_of(unit: str, text: str, factors: Mapping[str, float]) -> argparse.ArgumentTypeError:
    found = re.fullmatch(r"(\d{1,9}(?:\.\d{1,9})?) ?([a-z]+)", text.lower())
    if found is None or found[2] not in factors:
        return argparse.ArgumentTypeError(f"{text!r} is not a number of {unit}")
    value = float(found[1]) * factors[found[2]]
    shown = f"{value:.12g}" if unit == "seconds" else round(value)
    return argparse.ArgumentTypeError(f"{text!r} has a unit: give the {unit} without it, as {shown}")
