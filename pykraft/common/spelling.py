"""Finds the word that a user probably meant, for the "did you mean" of an error message."""

import re
from collections.abc import Iterable
from difflib import get_close_matches
from typing import Final

SIMILARITY_MIN: Final = 0.78
"""The lowest difflib ratio for a suggestion. Below it, words are alike by chance, such as `start` and `status`."""
PREFIX_CHARACTERS_MIN: Final = 3
_UNITS: Final = {
    **dict.fromkeys(("ms", "millis"), "milliseconds"),
    **dict.fromkeys(("s", "sec", "secs", "seconds"), "seconds"),
    **dict.fromkeys(("m", "min", "minutes"), "minutes"),
    **dict.fromkeys(("h", "hour", "hours"), "hours"),
    **dict.fromkeys(("day", "days"), "days"),
    **{unit: unit for unit in ("bytes", "kb", "mb", "gb")},
}


def nearest(word: str, known: Iterable[str], *, completes: bool = True) -> str | None:
    """Return the known word that `word` is probably a misspelling of, or None if no known word is close.

    Case and separators are ignored, and a word with a comma matches nothing. With `completes`, an unambiguous prefix of
    a known word also matches.
    """
    names, given = {bare(name): name for name in known}, bare(word)
    if not given or "," in word:
        return None
    if found := get_close_matches(given, names, n=1, cutoff=SIMILARITY_MIN):
        return names[found[0]]
    # The ratio is low for a slip in a short word, and for the beginning of a long word.
    slips = [name for name in names if _is_one_typo_apart(given, name)]
    longer = [name for name in names if len(given) >= PREFIX_CHARACTERS_MIN and name.startswith(given)]
    candidates = slips or (longer if completes else [])
    return names[candidates[0]] if len(candidates) == 1 else None


def unit_note(word: str, meant: str) -> str:
    """Return a hint such as ` (in seconds)` if `meant` has another unit suffix than `word`, else an empty string."""
    given, right = (_UNITS.get(re.split(r"[-_.]", name.lower())[-1]) for name in (word, meant))
    return f" (in {right})" if given and right and given != right else ""


def bare(word: str) -> str:
    """Return a word in lower case and without separators, so that `NotController` equals `NOT_CONTROLLER`."""
    return re.sub(r"[-_.]", "", word).lower()


def _is_one_typo_apart(one: str, other: str) -> bool:
    """Return whether two words differ by one added, missing or replaced character, or by swapping two neighbours.

    At least one other character must match.
    """
    start = _shared(one, other)
    end = _shared(one[start:][::-1], other[start:][::-1])
    wrong, right = one[start : len(one) - end], other[start : len(other) - end]
    is_swap = len(wrong) == 2 and wrong == right[::-1]
    return start + end > 0 and (is_swap or max(len(wrong), len(right)) == 1)


def _shared(one: str, other: str) -> int:
    """Return the length of the common prefix of two words."""
    return next((at for at, (a, b) in enumerate(zip(one, other, strict=False)) if a != b), min(len(one), len(other)))
