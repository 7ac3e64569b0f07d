"""Matches the words in a page's search field against the rows of a list."""

import re
from collections.abc import Callable
from typing import Final

from pykraft.toolkit.log.records.formatting import clock

_TERM: Final = re.compile(r"(-?)((?:broker|controller|group|user) \S+|\S+)")
_TIME_OF_DAY: Final = re.compile(r"\d\d:\d\d(:\d\d(\.\d{1,3})?)?")


class Search:
    """The words that a row must contain, ignoring case; `-word` excludes rows.

    `broker 2` is one word, and a word that ends in a digit does not match a longer number. A time of day, such as
    `09:41`, also matches the rows from that time.
    """

    def __init__(self, words: str) -> None:
        terms = _TERM.findall(" ".join(words.lower().split()))
        self._terms = [(not minus, _matcher(term)) for minus, term in terms]
        self.texts: list[str] = [term for minus, term in terms if not minus and not _TIME_OF_DAY.fullmatch(term)]
        """The texts that every matching row contains, in lower case."""

    def __bool__(self) -> bool:
        return bool(self._terms)

    def matches(self, text: str, time_ms: int) -> bool:
        """Return whether a row with this text and time has all wanted words and no excluded one."""
        text = text.lower()
        return all(is_wanted == has(text, time_ms) for is_wanted, has in self._terms)


def _matcher(term: str) -> Callable[[str, int], bool]:
    search = re.compile(re.escape(term) + (r"(?!\d)" if term[-1].isdecimal() else "")).search
    if _TIME_OF_DAY.fullmatch(term):
        return lambda text, time_ms: clock(time_ms, with_ms=True).startswith(term) or bool(search(text))
    return lambda text, time_ms: bool(search(text))
