"""The data types of a diagnosis: kinds of problem, explanations, subjects and findings."""

from collections import Counter
from collections.abc import Iterator
from heapq import nsmallest
from itertools import compress
from operator import attrgetter, itemgetter
from typing import Final, NamedTuple

import msgspec

from pykraft.common.wording import counted, listed
from pykraft.toolkit.log.records.formatting import BAD, DAY_MS, WARN, clock, duration

PROBLEM: Final = "problem"
RISK: Final = "risk"
"""The level of a finding that does not affect clients yet: a risk or a leftover."""
PAST: Final = "past"
"""The level of a fault that is over and lost no data, or of a harmful change that an operator may have intended."""


class Kind(NamedTuple):
    """The level of a kind of finding, its display severity (`tone`), and its label in a count such as `3 offline`."""

    level: str
    tone: str
    short: str


_RISK, _PAST = Kind(RISK, "", ""), Kind(PAST, "", "")
KINDS: Final = {
    "mixed-cluster-ids": Kind(PROBLEM, BAD, "several cluster ids"),
    "split-quorum": Kind(PROBLEM, BAD, "several active controllers"),
    "no-quorum-leader": Kind(PROBLEM, BAD, "no active controller"),
    "offline-partition": Kind(PROBLEM, BAD, "offline"),
    "empty-leader": Kind(PROBLEM, BAD, "emptied"),
    "unclean-election": Kind(PROBLEM, BAD, "unclean"),
    "shared-address": Kind(PROBLEM, BAD, "at one address"),
    "under-min-isr": Kind(PROBLEM, BAD, "under min ISR"),
    "failed-directory": Kind(PROBLEM, BAD, "with a failed directory"),
    "fenced-broker": Kind(PROBLEM, BAD, "fenced"),
    "zookeeper-mode-broker": Kind(PROBLEM, BAD, "in ZooKeeper mode"),
    "lost-voter": Kind(PROBLEM, BAD, "lost"),
    "election-storm": Kind(PROBLEM, WARN, "election storm"),
    "mass-fencing": Kind(PROBLEM, WARN, "all brokers fenced repeatedly"),
    "flapping-broker": Kind(PROBLEM, WARN, "flapping"),
    "stuck-reassignment": Kind(PROBLEM, WARN, "reassigning"),
    "under-replicated": Kind(PROBLEM, WARN, "under-replicated"),
    **dict.fromkeys(
        (
            "voter-without-migration",
            "empty-cluster", "outdated-copy", "open-transaction", "unfinished-migration", "stale-controller",
            "unregistered-voter", "two-voters", "shared-voter-address",
            "leftover-broker", "stuck-shutdown", "listener-mismatch", "loopback-address",
            "mixed-releases", "unfinalized-upgrade", "cordoned-broker", "missing-rack", "single-rack",
            "too-few-replicas", "no-spare-replica", "unclean-election-enabled", "leftover-throttle", "leftover-config",
        ),
        _RISK,
    ),
    **dict.fromkeys(
        (
            "recreated-topic", "shorter-retention", "compaction-to-deletion", "fewer-replicas",
            "past-quorum-outage", "past-mass-fencing",
            "past-outage", "replaced-directory", "past-directory-failure", "past-fencing", "failed-starts",
            "repeated-stops", "lagging-replica",
        ),
        _PAST,
    ),
}  # fmt: skip
"""All kinds of finding by name, the most severe first."""


class Mark(NamedTuple):
    """The offset and time of the record at which a condition began. `time_ms` is 0 if the log lacks that record."""

    offset: int
    time_ms: int

    def text(self, now_ms: int, *, with_ms: bool = False) -> str:
        """Format the time, with its date if that differs from the date of `now_ms`.

        Returns `offset N or earlier` if the time is unknown.
        """
        if not self.time_ms:
            return f"offset {self.offset} or earlier"
        return clock(self.time_ms, with_day=self.time_ms // DAY_MS != now_ms // DAY_MS, with_ms=with_ms)


class Repeats(NamedTuple):
    """An event that has happened one or more times."""

    first: Mark
    last: Mark
    times: int

    @property
    def span(self) -> str:
        """The time from the first event to the last."""
        return duration(self.last.time_ms - self.first.time_ms)


def repeated(earlier: Repeats | None, mark: Mark, gap_ms: float = float("inf")) -> Repeats:
    """Return the series of events `earlier`, extended by an occurrence at `mark`.

    Starts a new series if `earlier` is None or ended more than `gap_ms` before.
    """
    if earlier is None or mark.time_ms - earlier.last.time_ms > gap_ms:
        return Repeats(mark, mark, 1)
    return Repeats(earlier.first, mark, earlier.times + 1)


class Finding(msgspec.Struct, frozen=True, omit_defaults=True):
    """One problem of a partition, topic, broker or controller, or of the cluster.

    It began at `offset` and `timestamp_ms`; the timestamp is None if the log does not show the beginning. `assumed`
    states any assumption that the finding rests on, about a setting or about records missing from a text dump. `level`
    is `problem`, `risk` or `past`.
    """

    kind: str
    offset: int
    timestamp_ms: int | None
    text: str
    repair: str
    topic: str | None = None
    partition: int | None = None
    broker: int | None = None
    assumed: str | None = None
    controller: int | None = None
    level: str = PROBLEM


class Subject(NamedTuple):
    """A partition, topic, broker or controller that has a problem. Without any of them it is the cluster."""

    since: Mark
    topic: str | None = None
    partition: int | None = None
    broker: int | None = None
    controller: int | None = None

    @property
    def noun(self) -> str:
        """The kind of subject: `partition`, `topic`, `broker`, `controller` or `cluster`."""
        return next(
            (each for each in ("partition", "topic", "broker", "controller") if getattr(self, each) is not None),
            "cluster",
        )

    @property
    def name(self) -> str:
        """The name at the beginning of a sentence, such as `orders-7` or `Broker 3`."""
        noun = self.noun
        if noun == "partition":
            return f"{self.topic}-{self.partition}"
        return "The cluster" if noun == "cluster" else f"{noun.capitalize()} {getattr(self, noun)}"


class Explanation(NamedTuple):
    """The texts that describe a problem, its cause and its repair.

    `predicate` is a format string with the fields `has`, `is` and `when`, so it must not contain text from the log.
    """

    kind: str
    predicate: str
    cause: str
    repair: str
    assumed: str | None = None

    def of(self, *subjects: Subject) -> Problem:
        """Build a Problem from this explanation and the affected partitions, topics or nodes."""
        return Problem(self, [*subjects])


class Problem(NamedTuple):
    """A diagnosed problem: its explanation, and the partitions, topics or nodes that it affects.

    Problems that differ only in their brokers share a `summary`, which explains them together.
    """

    explanation: Explanation
    subjects: list[Subject]
    summary: Explanation | None = None

    @property
    def kind(self) -> Kind:
        """The level, display severity and label of this kind of problem."""
        return KINDS[self.explanation.kind]

    def text(self, now_ms: int) -> str:
        """Describe the problem in one sentence that covers all affected partitions, topics or nodes.

        The timestamp includes milliseconds, so that it can be passed to `--until` without cutting off the change.
        """
        first = min(self.subjects, key=itemgetter(0))
        when = first.since.text(now_ms, with_ms=True)
        if len(self.subjects) == 1:
            return self._sentence(first.name, when)
        distinct = self.subjects if first.partition is not None else {each[1:] for each in self.subjects}
        name = counted(len(distinct), first.noun)
        if first.topic is None:
            name = f"{first.noun.capitalize()}s {listed(sorted(getattr(each, first.noun) for each in self.subjects))}"
        return self._sentence(name, when, is_plural=True)

    def findings(self, now_ms: int, precaution: str) -> Iterator[Finding]:
        """Yield one Finding for each affected partition, topic or node, or for the cluster.

        The finding's text omits milliseconds, since its `timestamp_ms` has the exact time.
        """
        kind, _, _, repair, assumed = self.explanation
        repair = f"{precaution} {repair}".lstrip()
        for affected in sorted(self.subjects, key=lambda subject: subject[1:]):
            yield Finding(
                kind,
                affected.since.offset,
                affected.since.time_ms or None,
                self._sentence(affected.name, affected.since.text(now_ms)),
                repair,
                affected.topic,
                affected.partition,
                affected.broker,
                assumed,
                affected.controller,
                self.kind.level,
            )

    def topics(self, most: int) -> tuple[list[tuple[str, list[int]]], int]:
        """Return up to `most` topics with their affected partition ids, the fewest first, and the number of others."""
        names = [*map(attrgetter("topic"), self.subjects)]
        counts = Counter(names if self.subjects[0].partition is not None else {*names})
        del counts[None]
        found: dict[str, list[int]] = {
            name: [] for _, name in nsmallest(most, zip(counts.values(), counts, strict=True))
        }
        for _, name, number, _, _ in compress(self.subjects, map(found.__contains__, names)):
            if name is not None and number is not None:
                found[name].append(number)
        return [(name, sorted(numbers)) for name, numbers in found.items()], len(counts) - len(found)

    def _sentence(self, name: str, when: str, *, is_plural: bool = False) -> str:
        verbs = {"has": "have", "is": "are"} if is_plural else {"has": "has", "is": "is"}
        return f"{name} {self.explanation.predicate.format(when=when, **verbs)}: {self.explanation.cause}."
