"""Finds the word that a user probably meant, for the "did you mean" of an error message."""

from __future__ import annotations

from collections.abc import Iterable
from difflib import get_close_matches


def nearest(word: str, known: Iterable[str], *, similarity_min: float = 0.6) -> str | None:
    """Return the known word that `word` is probably a misspelling of. Case and leading dashes are ignored.

    `similarity_min` ranges from 0, which accepts any known word, to 1, which accepts only an equal word.
    """
    names = {name.lstrip("-").lower(): name for name in known}
    found = get_close_matches(word.lstrip("-").lower(), names, n=1, cutoff=similarity_min)
    return names[found[0]] if found else None
