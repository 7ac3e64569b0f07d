"""Holds the data that a chaos run records about clients and partitions. It needs no clock and no broker."""

import math
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Container, Iterable, Iterator
from dataclasses import dataclass
from enum import Enum, auto

from pykraft.chaos.consumers import Bounds, Consumers, PartitionName
from pykraft.chaos.evidence import Doubt, Evidence
from pykraft.chaos.markers import Contents
from pykraft.chaos.producers import Producers
from pykraft.chaos.stages import StageLog
from pykraft.chaos.topic_writes import TopicWrites
from pykraft.chaos.transactions import Transactions
from pykraft.chaos.writes import PartitionWrites
from pykraft.core.image.model import TopicPartition


class Occasion(Enum):
    """The reason why a consumer gives up its partitions."""

    RESTART = auto()
    REBALANCE = auto()
    END_OF_RUN = auto()


@dataclass(frozen=True, slots=True)
class Handover:
    """A moment at which a consumer gave up its partitions, with the input topic's committed and fetched offsets.

    Records in progress at that moment may be dropped or processed twice. If the process did not exit on SIGTERM in time
    and was killed, `killed_after_s` is the grace period that it had.
    """

    occasion: Occasion
    time_s: float
    committed: dict[TopicPartition, int]
    fetched: dict[TopicPartition, int]
    killed_after_s: float | None = None


class Ledger:
    """The client activity and partition state that a `Recorder` collects in a chaos run.

    Times are seconds since 1970.
    """

    def __init__(self) -> None:
        self.producers = Producers()
        self.consumers = Consumers()
        self.transactions = Transactions()
        self.stages = StageLog()
        self.writes: dict[TopicPartition, PartitionWrites] = {}
        self.bounds: dict[TopicPartition, Bounds] = {}
        """The last known log start, high watermark and last stable offset of each partition that clients have used."""
        self.contents: dict[TopicPartition, Contents] = {}
        """The committed and aborted offsets of each used partition at the end of the run."""
        self.shrunk_topics: set[str] = set()
        """The topics in which records written during the chaos run were deleted or compacted away."""
        self.attempts = 0
        self.first_use_s: float | None = None
        self.acknowledged = Counter[int]()
        self.delivered = Counter[int]()
        self.failed = Counter[int]()
        """The number of failed batches in each second. `acknowledged` and `delivered` count records in the same way."""
        self.reauthenticated: set[str] = set()
        self._input_commits = defaultdict[TopicPartition, list[tuple[int, float]]](list)
        """For each input partition, the (offset, time) of each commit that raised the highest committed offset."""
        self.handovers: list[Handover] = []
        self.restarts: list[Handover] = []
        self.absences: list[tuple[float, float]] = []
        """The application's downtimes: from each restart to its next fetch, or its next write if it has no consumer."""

    @property
    def is_restarting(self) -> bool:
        """Whether the application has done no work since its restart."""
        return bool(self.absences) and self.absences[-1][1] == math.inf

    def on_input_committed(self, key: TopicPartition, offset: int, now_s: float) -> None:
        """Record the time of an accepted offset commit for an input partition, if the offset is the highest so far."""
        commits = self._input_commits[key]
        if not commits or offset > commits[-1][0]:
            commits.append((offset, now_s))

    def committed_s(self, key: TopicPartition, offset: int) -> float:
        """Return when a consumer first committed past `offset` of an input partition, or infinity if none did."""
        commits = self._input_commits.get(key, [])
        index = bisect_right(commits, (offset, math.inf))
        return commits[index][1] if index < len(commits) else math.inf

    def on_handover(
        self, occasion: Occasion, now_s: float, topic_id: bytes, killed_after_s: float | None = None
    ) -> None:
        """Record the input topic's committed and fetched offsets when a consumer gives up its partitions."""
        committed, fetched = (
            {key: offset for key, offset in offsets.items() if key.topic_id == topic_id}
            for offsets in (self.consumers.committed_offsets(), self.consumers.sent_offsets())
        )
        self.handovers.append(Handover(occasion, now_s, committed, fetched, killed_after_s))

    def on_restart(self, open_peers: Container[str]) -> None:
        """Record that an application process was ended for a restart. Call `on_handover` first, which sets the time.

        `open_peers` has the peer addresses of the surviving instances' connections.
        """
        restart = self.handovers[-1]
        self.on_return(restart.time_s)
        self.restarts.append(restart)
        self.absences.append((restart.time_s, math.inf))
        self.producers.on_restart(open_peers)
        self.transactions.on_restart(self.producers.transactional_ids)

    def on_return(self, now_s: float) -> None:
        """Record that the application is working again after a restart."""
        if self.is_restarting:
            self.absences[-1] = self.absences[-1][0], now_s

    def bounds_of(self, key: TopicPartition) -> Bounds:
        return self.bounds.get(key) or Bounds(key.topic_id, 0, 0, 0)

    def read_bounds(self, topic_ids: dict[str, bytes]) -> dict[PartitionName, Bounds]:
        """Return the log start, high watermark and last stable offset of each existing, consumed partition."""
        return {
            (topic, partition): self.bounds_of(TopicPartition(topic_ids[topic], partition))
            for topic, partition in self.consumers.partitions
            if topic in topic_ids
        }

    def filled_topics(self, topic_ids: dict[str, bytes]) -> set[str]:
        """Return the existing, non-empty topics that were written to during the chaos run."""
        return {
            writes.topic
            for key, writes in self.writes.items()
            if topic_ids.get(writes.topic) == key.topic_id and self.bounds_of(key).end > self.bounds_of(key).start
        }

    def evidence(self) -> Iterator[Evidence | Doubt]:
        """Yield `Evidence` for lost, duplicated, reordered or abandoned records, and a `Doubt` for unclear cases."""
        topics = defaultdict[str, list[PartitionWrites]](list)
        for writes in self.writes.values():
            topics[writes.topic].append(writes)
        rebalances_s = [handover.time_s for handover in self.handovers if handover.occasion is Occasion.REBALANCE]
        restarts_s = [restart.time_s for restart in self.restarts]
        for topic, partitions in topics.items():
            may_reprocess = bool(self.consumers.reread - {topic})
            yield from TopicWrites(partitions, restarts_s, rebalances_s, may_reprocess=may_reprocess).evidence()

    def unused(self) -> Iterator[Doubt]:
        """Yield a `Doubt` for checks that do not apply if the application used no producer, commit or transaction."""
        if not self.attempts:
            yield Doubt(("lost", "duplicated", "reordered", "abandoned"), "the application produced no record")
        if not self.consumers.commits:
            yield Doubt(("skipped",), "no group committed an offset")
        if not self.transactions.were_used:
            yield Doubt(("left_open",), "the application used no transaction")

    def skipped(self) -> list[Evidence]:
        """Return the evidence for records that a commit or an offset reset skipped."""
        return self.of_records(self.consumers.skipped({key: bounds.end for key, bounds in self.bounds.items()}))

    def left_open(self, since_s: float) -> list[Evidence]:
        """Return evidence of transactions that began before `since_s` and that their producers have left open.

        A transaction that may have ended unobserved counts only if it still blocks read_committed consumers.
        """
        return list(self.transactions.left_open(since_s, lambda key: self.bounds_of(key).stable))

    def has_orphans(self) -> bool:
        """Return whether a transaction left open by a stopped instance still blocks the last stable offset."""
        return self.transactions.has_orphans(lambda key: self.bounds_of(key).stable)

    def of_records(self, found: Iterable[tuple[bytes, Evidence]]) -> list[Evidence]:
        """Trim each evidence's offset range to the records that a consumer must read, that is, committed data records.

        `found` has (topic id, evidence) pairs. A range with gaps is split into several pieces of evidence.
        """
        narrowed = []
        for topic_id, evidence in found:
            due = self.contents[TopicPartition(topic_id, evidence.partition or 0)].due
            for start, end in due.within(evidence.start, evidence.start + evidence.records):
                narrowed.append(evidence._replace(start=start, records=end - start))
        return narrowed

    def sent_aborted(self) -> Counter[str]:
        """Return how many records of aborted transactions each read_uncommitted client has received."""
        return self.consumers.sent_aborted(lambda *key: self.contents[TopicPartition(*key)].aborted)
