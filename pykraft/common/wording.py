"""Writes counts and lists for messages, such as `3 topics` and `a, b and 7 more`."""

from collections.abc import Iterable, Sequence
from typing import Final

NAMED_MAX: Final = 10
"""The default number of items that a message lists before it abbreviates the rest as `and N more`."""


def inflected(number: int, noun: str, plural: str | None = None) -> str:
    """Return the singular or plural of `noun` to match `number`. `plural` gives an irregular plural."""
    return noun if number == 1 else plural or f"{noun}s"


def counted(number: int, noun: str, plural: str | None = None) -> str:
    """Return `1 partition` or `1,200 partitions`."""
    return f"{number:,} {inflected(number, noun, plural)}"


def listed(items: Iterable[object]) -> str:
    """Join items into an English list, such as `1`, `1 and 2` or `1, 2 and 3`."""
    names = [*map(str, items)]
    return " and ".join(filter(None, (", ".join(names[:-1]), *names[-1:])))


def and_more(left_out: int) -> str:
    """Return the ending of a shortened list, such as `and 1,200 more`."""
    return f"and {left_out:,} more"


def some(items: Iterable[object], most: int = NAMED_MAX) -> str:
    """Return the first items and the number of the others, such as `a, b and 7 more`."""
    names = [*map(str, items)]
    shown = ", ".join(names[:most])
    return f"{shown} {and_more(len(names) - most)}" if len(names) > most else shown


def some_lines(lines: Sequence[str], most: int) -> list[str]:
    """Return the first `most` lines, followed by a line such as `and 7 more` if any were left out."""
    return [*lines[:most], and_more(len(lines) - most)] if len(lines) > most else list(lines)
