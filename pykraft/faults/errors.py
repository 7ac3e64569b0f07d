"""What is wrong with a rule, or became of it."""

from __future__ import annotations

from collections.abc import Iterable
from difflib import get_close_matches

from pykraft.errors import PykraftError


class FaultError(PykraftError, ValueError):
    """A rule that makes no sense; the message says what is wrong and what was probably meant."""


class UnmetRuleError(PykraftError):
    """A rule never met anything; the message says what came instead."""


def unknown(what: str, word: object, known: Iterable[str]) -> FaultError:
    """The error for a word that is not known, with the nearest one."""
    words = list(known)
    lower = {each.lower(): each for each in words}
    nearest = get_close_matches(str(word).lower(), lower, n=1, cutoff=0.5)
    hint = f"did you mean {lower[nearest[0]]!r}?" if nearest else f"known are {', '.join(map(repr, words))}"
    return FaultError(f"{word!r} is no {what}: {hint}")
