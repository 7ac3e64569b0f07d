"""Where two JSON objects differ, path by path."""

from collections.abc import Iterator
from typing import Any, Final, NamedTuple


class _Absent:
    def __repr__(self) -> str:
        return "(absent)"


ABSENT: Final = _Absent()
"""Stands for a value that one side does not have."""


class Difference(NamedTuple):
    """The key path at which two JSON values differ, and the value on each side, which may be ABSENT."""

    path: tuple[str, ...]
    left: Any
    right: Any


def differences(left: Any, right: Any, path: tuple[str, ...] = ()) -> Iterator[Difference]:
    """Yield the differences between two JSON values in key order. Lists are compared as a whole."""
    if isinstance(left, dict) and isinstance(right, dict):
        for key in sorted(left.keys() | right.keys(), key=_natural):
            yield from differences(left.get(key, ABSENT), right.get(key, ABSENT), (*path, str(key)))
    elif left is ABSENT or right is ABSENT or left != right or isinstance(left, bool) != isinstance(right, bool):
        yield Difference(path, left, right)


def _natural(key: str) -> tuple[int, str]:
    return len(key) if key.isdecimal() else -1, key
