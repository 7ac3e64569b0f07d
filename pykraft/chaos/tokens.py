"""The tokens in a chaos run's input, and their comparison with the application's output; no IO."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from pykraft.chaos.causes import RESTART
from pykraft.chaos.evidence import Evidence, Kind
from pykraft.chaos.ranges import Ranges
from pykraft.image.model import TopicPartition

PLACEHOLDER: Final = "{id}"
PREFIXES: Final = range(20_000_000, 90_000_000)
"""A token has 15 digits. So it survives a change of case, and is exact as a number of JSON."""
_WORDS: Final = {
    "missing": (
        "the input of {records} never reached the output",
        "commit an offset only after the record's result is stored, and retry a write that fails",
    ),
    "repeated": (
        "the input of {records} reached the output more than once",
        "store the result and the offset in one transaction, or make the write idempotent",
    ),
}


class Input(NamedTuple):
    """An input record that the cluster has acknowledged."""

    token: bytes
    key: TopicPartition
    offset: int
    time_s: float


class Restart(NamedTuple):
    """An end of the application, with the offsets that it had committed and those up to which it had fetched."""

    time_s: float
    committed: Mapping[TopicPartition, int]
    fetched: Mapping[TopicPartition, int]


class Tally(NamedTuple):
    """For each token, the number of records or lines that have it.

    One result may name its token twice, as in a key and a value. So an item with several results, such as a JSON
    array, `may_hide_repeats` if it has a token twice.
    """

    copies: Counter[bytes]
    may_hide_repeats: bool


class Tokens:
    """The tokens of one run. Their prefix keeps them apart from what earlier runs have left in the output."""

    def __init__(self, prefix: int) -> None:
        self._prefix = prefix
        self._pattern = re.compile(rb"%d\d{7}" % prefix)

    def token(self, number: int) -> bytes:
        """Return the token of the input record with this number."""
        return b"%d%07d" % (self._prefix, number)

    def count(self, items: Iterable[bytes]) -> Tally:
        """Count the tokens in some records or lines."""
        copies, may_hide_repeats = Counter[bytes](), False
        for item in items:
            mentions = Counter(self._pattern.findall(item))
            copies.update(mentions.keys())
            may_hide_repeats |= 1 < len(mentions) < mentions.total()
        return Tally(copies, may_hide_repeats)


def missing(
    topic: str, inputs: Iterable[Input], found: Iterable[Input], restarts: Sequence[Restart]
) -> Iterator[Evidence]:
    """Yield the evidence for absent inputs. A restart is the cause of a gap that reaches its committed offset."""
    arrived = defaultdict[TopicPartition, Ranges](Ranges)
    for each in found:
        arrived[each.key].add(each.offset, each.offset + 1)
    for each in inputs:
        after = (restart for restart in restarts if each.offset < restart.fetched.get(each.key, 0))
        fitting = (r for r in after if not arrived[each.key].within(each.offset, r.committed.get(each.key, 0)))
        yield _evidence("missing", topic, each, next(fitting, None))


def repeated(topic: str, inputs: Iterable[Input], restarts: Sequence[Restart]) -> Iterator[Evidence]:
    """Yield the evidence for repeated inputs. A restart is the cause for those that were fetched and not committed."""
    for each in inputs:
        fitting = (r for r in restarts if r.committed.get(each.key, 0) <= each.offset < r.fetched.get(each.key, 0))
        yield _evidence("repeated", topic, each, next(fitting, None))


def _evidence(kind: Kind, topic: str, record: Input, restart: Restart | None) -> Evidence:
    time_s = (restart or record).time_s
    return Evidence(
        kind, *_WORDS[kind], time_s, time_s, topic=topic, partition=record.key.partition, start=record.offset,
        records=1, suspects=None if restart is None else RESTART,
    )  # fmt: skip
