"""Creates tokens, the unique ids in a chaos run's input records, and finds them in the application's output; no IO."""

import re
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from typing import Final, NamedTuple

from pykraft.core.image.model import TopicPartition

AS_NUMBER: Final = b"{id}"
AS_UUID: Final = b"{uuid}"
PREFIXES: Final = range(20_000_000, 90_000_000)
"""The possible first 8 digits of a token, the unique id in an input record.

A token has 15 decimal digits, so case conversion does not alter it, and it is exact as a JSON number.
"""
TOKENS_MAX: Final = 10_000_000


class Input(NamedTuple):
    """An acknowledged input record of a chaos run. `number` identifies the unique token in the record."""

    number: int
    key: TopicPartition
    offset: int
    time_s: float


class Tally(NamedTuple):
    """Counts in how many output records or lines each token (an input record's id) occurs.

    A token counts once per record or line, because one result may contain it twice, for example in the key and the
    value. This can hide duplicates in an item with several results, such as a JSON array. `may_hide_repeats` is true if
    such an item has a token twice.
    """

    copies: Counter[int]
    may_hide_repeats: bool
    by_source: Sequence[Collection[int]] = ()
    """For each source of the application's output, the numbers of the input tokens that were found there."""


class Tokens:
    """Creates the unique ids (tokens) for a chaos run's input records, and finds them in the application's output.

    `prefix` distinguishes them from the tokens of earlier runs. `shown` is `{id}` or `{uuid}`, and selects whether
    reports print a token as a number or as a UUID.
    """

    def __init__(self, prefix: int, shown: bytes = AS_NUMBER) -> None:
        self._prefix = prefix
        self._shown = shown
        self._pattern = re.compile(rb"%d(?:-?0000-?4000-?8000-?00000)?(\d{7})" % prefix)

    def fill(self, template: bytes, number: int) -> bytes:
        """Return a record template with its placeholders replaced by the unique token of input record `number`."""
        filled = template.replace(AS_NUMBER, b"%d%07d" % (self._prefix, number))
        return filled.replace(AS_UUID, b"%d-0000-4000-8000-%012d" % (self._prefix, number))

    def text(self, number: int) -> str:
        """Return a token as the application would log it."""
        return self.fill(self._shown, number).decode()

    def numbers_in(self, data: bytes) -> list[int]:
        """Return the input record numbers of all tokens in `data`: numeric ones, and UUIDs with or without dashes."""
        return [int(digits) for digits in self._pattern.findall(data)]

    def count(self, *sources: Iterable[bytes]) -> Tally:
        """Count the records or lines that contain each token. With several sources, a token gets its highest count."""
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
