"""Errors of fault rules."""

from __future__ import annotations

from collections.abc import Iterable
from difflib import get_close_matches

from pykraft.errors import PykraftError


class FaultError(PykraftError, ValueError):
    """A rule is invalid. The message says what is wrong and suggests the closest valid spelling."""


class UnmetRuleError(PykraftError):
    """A rule never fired. The message lists the requests that arrived instead."""


def unknown(what: str, word: object, known: Iterable[str]) -> FaultError:
    """Return the error for an unknown name, with the closest known name."""
    words = list(known)
    lower = {each.lower(): each for each in words}
    nearest = get_close_matches(str(word).lower(), lower, n=1, cutoff=0.5)
    hint = f"did you mean {lower[nearest[0]]!r}?" if nearest else f"use one of {', '.join(map(repr, words))}"
    return FaultError(f"{word!r} is not a known {what}: {hint}")
