"""The tokens in a chaos run's input, and how they are found again; no IO."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from typing import Final, NamedTuple

from pykraft.image.model import TopicPartition

AS_NUMBER: Final = b"{id}"
AS_UUID: Final = b"{uuid}"
PREFIXES: Final = range(20_000_000, 90_000_000)
"""A token has 15 digits. So it survives a change of case, and is exact as a number of JSON."""
TOKENS_MAX: Final = 10_000_000


class Input(NamedTuple):
    """An input record that the cluster has acknowledged, with the number of its token."""

    number: int
    key: TopicPartition
    offset: int
    time_s: float


class Tally(NamedTuple):
    """By the number of a token, how many records or lines have it.

    One result may name its token twice, as in a key and a value. So an item with several results, such as a JSON
    array, `may_hide_repeats` if it has a token twice.
    """

    copies: Counter[int]
    may_hide_repeats: bool
    by_source: Sequence[Collection[int]] = ()
    """The numbers of the tokens that each source has."""


class Tokens:
    """The tokens of one run. Their prefix keeps them apart from what earlier runs have left in the output.

    A report shows a token in the form of the placeholder `shown`.
    """

    def __init__(self, prefix: int, shown: bytes = AS_NUMBER) -> None:
        self._prefix = prefix
        self._shown = shown
        self._pattern = re.compile(rb"%d(?:-?0000-?4000-?8000-?00000)?(\d{7})" % prefix)

    def fill(self, template: bytes, number: int) -> bytes:
        """Return a template with a token in place of each placeholder."""
        filled = template.replace(AS_NUMBER, b"%d%07d" % (self._prefix, number))
        return filled.replace(AS_UUID, b"%d-0000-4000-8000-%012d" % (self._prefix, number))

    def text(self, number: int) -> str:
        """Return a token as the application would log it."""
        return self.fill(self._shown, number).decode()

    def numbers_in(self, data: bytes) -> list[int]:
        """Return the number of each token in some bytes, in either form, and with or without a UUID's dashes."""
        return [int(digits) for digits in self._pattern.findall(data)]

    def count(self, *sources: Iterable[bytes]) -> Tally:
        """Count the tokens in the records or lines of some sources. A token counts in the source that has it most."""
        most_copies = Counter[int]()
        may_hide_repeats = False
        by_source = []
        for items in sources:
            copies = Counter[int]()
            for item in items:
                mentions = Counter(self.numbers_in(item))
                copies.update(mentions.keys())
                may_hide_repeats |= 1 < len(mentions) < mentions.total()
            most_copies |= copies
            by_source.append(copies)
        return Tally(most_copies, may_hide_repeats, by_source)
