"""Tracks the records delivered to consumers, their fetch positions, and their groups' commits. Does no IO."""

from collections import Counter, defaultdict
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from pykraft.chaos import remedies
from pykraft.chaos.commits import GroupCommits
from pykraft.chaos.evidence import Evidence
from pykraft.chaos.harms import NEW_ASSIGNMENT, Harm
from pykraft.chaos.markers import transaction_of
from pykraft.chaos.ranges import Ranges
from pykraft.chaos.stages import Wait
from pykraft.core.image.model import TopicPartition
from pykraft.core.log.batch import BatchHeader
from pykraft.protocol.errors import ErrorCode

type PartitionName = tuple[str, int]
_KEEP_POLLING: Final = "keep polling after errors; if the application does, try a later version of the client"
_FOLLOWER_RESPONSES: Final = 10
"""A consumer without a group counts as tailing a partition once this many responses have brought it to the log end."""
_RESTORE_CONSUMER: Final = "-restore-consumer"
"""The client id suffix of Kafka Streams' restore consumer, which may read an input topic as a store's changelog."""


class Bounds(NamedTuple):
    """A partition's topic id, its log start offset, its high watermark and its last stable offset."""

    topic_id: bytes
    start: int
    end: int
    stable: int

    def readable(self, *, is_read_committed: bool) -> int:
        """Return the offset up to which a consumer can read."""
        return self.stable if is_read_committed else self.end


class Fetched(NamedTuple):
    """One partition of a consumer's Fetch request and its response.

    `offset` is the fetch offset, or None if an incremental fetch omits it. `sent` has the headers of the complete
    batches in the response. `error` is the partition's error code, or None if there is no response for the partition.
    """

    client: str
    broker: int
    time_s: float
    offset: int | None
    sent: Sequence[BatchHeader] = ()
    error: int | None = None
    arrived_s: float = 0.0
    is_read_committed: bool = False


@dataclass(slots=True)
class _Position:
    """A consumer's fetch position in one partition. `offset` is the next offset that it needs."""

    topic_id: bytes
    offset: int
    broker: int
    moved_s: float
    fetched_s: float
    arrived_s: float = 0.0
    was_at_end: bool = False
    is_read_committed: bool = False
    out_of_range_s: float | None = None
    first_offset: int | None = None
    has_records: bool = False
    times_at_end: int = 0


class _Joined(NamedTuple):
    """The client, broker and time of a group's first join request, and all topics that its members subscribe to."""

    client: str
    topics: set[str]
    broker: int
    time_s: float


class LateStart(NamedTuple):
    """The offset and time at which a consumer without a committed offset started at a partition's log end."""

    key: TopicPartition
    offset: int
    time_s: float


class Behind(NamedTuple):
    """A group, or the consumers without a group, that has not fetched a partition up to the offset `wanted`.

    `may_be_done` is true if the consumer has no group, has received records and is not tailing the partition.
    """

    name: PartitionName
    group: str | None
    client: str
    offset: int
    wanted: int
    broker: int
    moved_s: float
    fetched_s: float
    may_be_done: bool


class Consumers:
    """Tracks the consumers of a chaos run by client id.

    A Fetch request has no group id, so a client's groups are inferred from its other requests. `commits` has the groups
    that have tried to commit. `reread` has the topics from which records were redelivered. `latest_client` is the
    client id that most recently received records. `written` has the topics that the application writes, except the
    input topic.
    """

    def __init__(self) -> None:
        self.records_sent = self.records_redelivered = 0
        self.longest_stall_s = 0.0
        self.commits: dict[str, GroupCommits] = {}
        self.latest_client = ""
        self.late_starts: list[LateStart] = []
        self.reread: set[str] = set()
        self.written: set[str] = set()
        self._groups = defaultdict[str, set[str]](set)
        self._joined: dict[str, _Joined] = {}
        self._positions = defaultdict[PartitionName, dict[str, _Position]](dict)
        self._sent = defaultdict[tuple[bytes, int], Ranges](Ranges)
        self._sent_to = defaultdict[tuple[bytes, int, str | None], Ranges](Ranges)
        self._sent_uncommitted = defaultdict[tuple[str, PartitionName, bytes], Ranges](Ranges)
        """By client, partition and topic id, the transactional records that were sent with read_uncommitted."""
        self._committed = defaultdict[tuple[bytes, int], dict[str, int]](dict)
        self._reported = defaultdict[tuple[bytes, int], Ranges](Ranges)
        self._passed: list[tuple[bytes, Evidence]] = []
        self._behind_since_s: dict[tuple[PartitionName, str | None], float] = {}

    @property
    def clients(self) -> set[str]:
        """The client ids that have fetched."""
        return {client for each in self._positions.values() for client in each}

    @property
    def partitions(self) -> list[PartitionName]:
        """The partitions that have been fetched."""
        return list(self._positions)

    @property
    def changelogs(self) -> set[str]:
        """The topics that look like changelogs: the application writes and reads them, but commits no offsets.

        The set is empty unless the application consumes another topic too. A changelog is read only to restore state,
        so no further progress is expected there.
        """
        read = {topic for topic, _ in self._positions}
        committed = {topic for group in self.commits.values() for topic in group.topics}
        own = (read & self.written) - committed
        return own if read - own else set()

    def position(self, name: PartitionName, client: str) -> int | None:
        """Return the offset at which a client would go on fetching a partition."""
        known = self._positions.get(name, {}).get(client)
        return None if known is None else known.offset

    def assume_sent(self, topic_id: bytes, partition: int, end: int) -> None:
        """Treat the offsets before `end`, which predate the chaos run, as already delivered to consumers."""
        self._sent[topic_id, partition].add(0, end)

    def on_group(self, client: str, group: str) -> None:
        """Note that a client belongs to a group."""
        self._groups[client].add(group)

    def on_join(self, client: str, group: str, topics: Iterable[str], broker: int, now_s: float) -> None:
        """Note that a client subscribes to topics."""
        self.on_group(client, group)
        self._joined.setdefault(group, _Joined(client, set(), broker, now_s)).topics.update(topics)

    def never_fetched(self, filled: Container[str]) -> Iterator[Evidence]:
        """Yield evidence of a stall for each group that subscribes to a topic with records, but has never fetched."""
        fetching = {group for client in self.clients for group in self._groups.get(client, ())}
        for group, (client, topics, broker, time_s) in self._joined.items():
            if group not in fetching and (topic := next((each for each in sorted(topics) if each in filled), None)):
                what = f"it began to join the group for topic {topic}, and has never fetched"
                yield Evidence("stalled", what, _KEEP_POLLING, time_s, time_s + 1, client, group, topic, broker=broker)

    def left_out(self, topic: str, partitions: int) -> Iterator[Evidence]:
        """Yield stall evidence for each partition of `topic` that no member of a subscribed group has ever fetched.

        Yields nothing if no partition of the topic has been fetched at all.
        """
        unread = [partition for partition in range(partitions) if (topic, partition) not in self._positions]
        if len(unread) == partitions:
            return
        advice = "look for a member that hangs after it has joined, as in its callback for new partitions"
        for group, (client, topics, _, time_s) in self._joined.items():
            if topic in topics:
                for partition in unread:
                    what = f"no member has ever fetched from {topic}-{partition}"
                    yield Evidence("stalled", what, advice, time_s, time_s + 1, client, group, topic, partition)

    def _groups_of(self, client: str, topic: str) -> list[str]:
        """Return the groups of a client id, except those that are known to subscribe to other topics."""
        groups, joined = sorted(self._groups.get(client, ())), self._joined
        return [each for each in groups if each not in joined or topic in (joined[each].topics or [topic])]

    def _group_of(self, client: str, topic: str) -> str | None:
        return ", ".join(self._groups_of(client, topic)) or None

    def committing(self) -> list[GroupCommits]:
        """Return the consumer groups that commit their progress.

        A single commit from outside a group does not count, since admin tools set offsets that way. As a side effect,
        each group starts tracking all partitions that it has fetched in the topics for which it commits.
        """
        for (topic, partition), positions in self._positions.items():
            for client, each in positions.items():
                for group in filter(None, map(self.commits.get, self._groups_of(client, topic))):
                    if topic in group.topics and each.first_offset is not None:
                        group.expect(topic, TopicPartition(each.topic_id, partition), each.first_offset)
        joined = {group for each in self._groups.values() for group in each}
        return [each for name, each in self.commits.items() if name in joined or each.advances > 1]

    def without_commits(self) -> list[str]:
        """Return labels for the groups and standalone consumers that received records but committed no offset."""
        found, committing = set[str](), {each.name: each.client for each in self.committing()}
        changelogs = self.changelogs
        for (topic, _), positions in self._positions.items():
            for client in (client for client, each in positions.items() if each.has_records):
                groups = self._groups_of(client, topic)
                found.update(f"group {each!r}" for each in groups if each not in committing)
                follows = positions[client].times_at_end >= _FOLLOWER_RESPONSES
                restores = client.endswith(_RESTORE_CONSUMER) or (topic in changelogs and not follows)
                if not (groups or client in committing.values() or restores):
                    found.add(f"consumer {client!r}")
        return sorted(found)

    def committed_offsets(self) -> dict[TopicPartition, int]:
        """Return for each partition the lowest offset among the groups that commit it."""
        offsets = (each for group in self.committing() for each in group.offsets.items())
        return dict(sorted(offsets, key=lambda each: -each[1]))

    def sent_offsets(self) -> dict[TopicPartition, int]:
        """Return for each partition the offset after the last record that a consumer was sent."""
        return {TopicPartition(*key): end for key, each in self._sent.items() for _, end in each}

    def was_sent(self, key: TopicPartition, offset: int) -> bool:
        """Return whether any consumer was sent a record."""
        return offset in self._sent.get(key, ())

    def on_start_at_end(
        self, name: PartitionName, bounds: Bounds, client: str, group: str, offset: int, now_s: float
    ) -> None:
        """Record that a group without a committed offset starts reading a partition at the log end.

        If the group has read the partition before, the undelivered records up to `offset` are recorded as skipped.
        """
        key = TopicPartition(bounds.topic_id, name[1])
        self.late_starts.append(LateStart(key, offset, now_s))
        what = "{records} {were} passed over: the partition had no commit, and a consumer began at its end"
        found = Evidence("skipped", what, remedies.EARLIEST, now_s, now_s, client, group)
        for reader, position in self._positions.get(name, {}).items():
            is_of_group = position.topic_id == key.topic_id and self._groups_of(reader, name[0]) == [group]
            if is_of_group and position.first_offset is not None:
                self._pass(name, bounds, position.first_offset, offset, found, NEW_ASSIGNMENT)
                position.first_offset = offset
        if group in self.commits:
            self.commits[group].begin_again(key, offset)

    def on_fetch(self, name: PartitionName, bounds: Bounds, fetched: Fetched) -> None:
        """Update a consumer's position and delivered records from one partition of a completed Fetch request."""
        client, now_s, key = fetched.client, fetched.time_s, (bounds.topic_id, name[1])
        position = self._positions[name].get(client)
        if position is None or position.topic_id != bounds.topic_id:
            position = self._positions[name][client] = _Position(bounds.topic_id, -1, fetched.broker, now_s, now_s)
        if fetched.sent:
            self._on_sent(name, bounds.topic_id, fetched)
            position.has_records, self.latest_client = True, client
        if position.first_offset is None:
            position.first_offset = fetched.offset
        if fetched.arrived_s < position.arrived_s:
            return  # A broker has held this request, and a fetch session would not state the later position again.
        offset = position.offset if fetched.offset is None else fetched.offset
        if position.out_of_range_s is not None and offset > position.offset and self._committed.get(key):
            what = "{records} {were} passed over by a reset after OFFSET_OUT_OF_RANGE"
            evidence = Evidence("skipped", what, remedies.EARLIEST, position.out_of_range_s, now_s, client)
            self._pass(name, bounds, position.offset, offset, evidence, Harm.DELETES_RECORDS | Harm.DROPS_RECORDS)
        if offset != position.offset or fetched.error == ErrorCode.NONE:
            position.out_of_range_s = None
        if fetched.error == ErrorCode.OFFSET_OUT_OF_RANGE:
            position.out_of_range_s = position.out_of_range_s or now_s
        offset = fetched.sent[-1].next_offset if fetched.sent else offset
        if offset != position.offset:
            position.offset, position.moved_s = offset, now_s
        position.broker, position.is_read_committed = fetched.broker, fetched.is_read_committed
        position.was_at_end = offset >= bounds.readable(is_read_committed=fetched.is_read_committed)
        position.times_at_end += bool(fetched.sent) and position.was_at_end
        position.arrived_s, position.fetched_s = fetched.arrived_s, now_s

    def _on_sent(self, name: PartitionName, topic_id: bytes, fetched: Fetched) -> None:
        start = fetched.sent[0].base_offset if fetched.offset is None else fetched.offset
        sent_to_group = self._sent_to[topic_id, name[1], self._group_of(fetched.client, name[0])]
        for header in fetched.sent:
            if header.is_control:
                continue
            offsets = max(start, header.base_offset), header.next_offset
            self.records_sent += min(header.record_count, offsets[1] - offsets[0])
            if again := sent_to_group.within(*offsets):
                self.records_redelivered += min(header.record_count, sum(b - a for a, b in again))
                self.reread.add(name[0])
            if not fetched.is_read_committed and transaction_of(header) is not None:
                self._sent_uncommitted[fetched.client, name, topic_id].add(*offsets)
        sent_to_group.add(start, fetched.sent[-1].next_offset)
        self._sent[topic_id, name[1]].add(start, fetched.sent[-1].next_offset)

    def sent_aborted(self, aborted: Callable[[bytes, int], Ranges]) -> Counter[str]:
        """Return how many records of aborted transactions each read_uncommitted client has received.

        `aborted` returns the aborted offsets for a topic id and a partition.
        """
        counts = Counter[str]()
        for (client, name, topic_id), sent in self._sent_uncommitted.items():
            counts[client] += sum(b - a for each in sent for a, b in aborted(topic_id, name[1]).within(*each))
        return +counts

    def _commits_of(
        self, name: PartitionName, bounds: Bounds, client: str, group: str, offset: int, now_s: float
    ) -> GroupCommits:
        starts = [each.first_offset for each in self._positions.get(name, {}).values() if each.first_offset is not None]
        member = self._joined[group].client if group in self._joined else client
        commits = self.commits.setdefault(group, GroupCommits(group, member, now_s))
        commits.expect(name[0], TopicPartition(bounds.topic_id, name[1]), min([offset, *starts]))
        return commits

    def on_failed_commit(
        self, name: PartitionName, bounds: Bounds, client: str, group: str, offset: int, now_s: float
    ) -> None:
        """Record an offset commit that got an error or no response."""
        commits = self._commits_of(name, bounds, client, group, offset, now_s)
        commits.failed_s = commits.failed_s or now_s

    def on_commit(
        self, name: PartitionName, bounds: Bounds, client: str, group: str, offset: int, now_s: float
    ) -> bool:
        """Note an offset that the coordinator has accepted, and return whether its group has advanced."""
        committed = self._committed[bounds.topic_id, name[1]]
        before, committed[group] = committed.get(group, offset), offset
        what = "{records} {were} passed over by a commit before any consumer was sent them"
        advice = "commit only the offset after the last record that was processed"
        self._pass(
            name, bounds, before, offset, Evidence("skipped", what, advice, now_s, now_s, client, group), Harm.NONE
        )
        commits = self._commits_of(name, bounds, client, group, offset, now_s)
        return commits.add(TopicPartition(bounds.topic_id, name[1]), offset, now_s)

    def _pass(
        self,
        name: PartitionName,
        bounds: Bounds,
        start: int,
        end: int,
        found: Evidence,
        harm: Harm,
    ) -> None:
        key = bounds.topic_id, name[1]
        group = found.group or self._group_of(found.client or "", name[0])
        found = found._replace(group=group, topic=name[0], partition=name[1], harm=harm)
        for unsent in self._sent[key].missing(max(start, bounds.start), end):
            for first, after in self._reported[key].missing(*unsent):
                self._reported[key].add(first, after)
                self._passed.append((bounds.topic_id, found._replace(start=first, records=after - first)))

    def skipped(self, ends: Mapping[tuple[bytes, int], int]) -> Iterator[tuple[bytes, Evidence]]:
        """Yield the topic id and the evidence for records that a commit or an offset reset skipped.

        `ends` has each partition's last high watermark.
        """
        changelogs = self.changelogs
        for topic_id, evidence in self._passed:
            if evidence.harm == NEW_ASSIGNMENT and (evidence.group not in self.commits or evidence.topic in changelogs):
                continue  # A group that never commits the topic means to begin at the end.
            if (
                records := min(evidence.records, ends.get((topic_id, evidence.partition or 0), 0) - evidence.start)
            ) > 0:
                yield topic_id, evidence._replace(records=records)

    def behind(self, wanted: Mapping[PartitionName, Bounds], since_s: float) -> Iterator[Behind]:
        """Yield the groups and standalone consumers that have not fetched up to the `wanted` end offsets.

        A client that read to the end before `since_s` and has not fetched again is done.
        """
        changelogs = self.changelogs
        for name, bounds in wanted.items():
            if name[0] in changelogs:
                continue
            best: dict[str | None, Behind] = {}
            for client, each in self._positions.get(name, {}).items():
                if (each.fetched_s < since_s and each.was_at_end) or client.endswith(_RESTORE_CONSUMER):
                    continue
                is_valid = each.topic_id == bounds.topic_id and each.out_of_range_s is None
                offset, group = each.offset if is_valid else -1, self._group_of(client, name[0])
                end = bounds.readable(is_read_committed=each.is_read_committed)
                if is_valid and end - 1 in self._sent_to[bounds.topic_id, name[1], group]:
                    offset = max(offset, end)  # Another reader with this client id may have fetched since.
                if group not in best or offset > best[group].offset:
                    may_be_done = group is None and each.has_records and each.times_at_end < _FOLLOWER_RESPONSES
                    best[group] = Behind(
                        name, group, client, offset, end, each.broker, each.moved_s, each.fetched_s, may_be_done
                    )
            yield from (each for each in best.values() if max(each.offset, bounds.start) < each.wanted)

    def sample(self, current: Mapping[PartitionName, Bounds], since_s: float, now_s: float) -> Wait:
        """Update `longest_stall_s`, the longest time that a consumer made no progress while records were available.

        Returns the longest such wait that lasts now.
        """
        before, self._behind_since_s = self._behind_since_s, {}
        longest = Wait()
        for consumer in self.behind(current, since_s):
            if consumer.may_be_done:
                continue
            key = consumer.name, consumer.group
            self._behind_since_s[key] = max(before.get(key, now_s), consumer.moved_s)
            if (waited_s := now_s - self._behind_since_s[key]) > longest.seconds:
                longest = Wait(waited_s, consumer.client)
        self.longest_stall_s = max(self.longest_stall_s, longest.seconds)
        return longest


def stalled(behind: Behind, start_offset: int) -> Evidence:
    """Build the evidence that a consumer never fetched its remaining records after the cluster had healed."""
    first = max(behind.offset, start_offset)
    return Evidence(
        "stalled",
        "{records} {were} never fetched, although the cluster had healed",
        _KEEP_POLLING,
        behind.moved_s,
        behind.moved_s + 1,
        behind.client,
        behind.group,
        *behind.name,
        first,
        behind.wanted - first,
        "Fetch",
        behind.broker,
    )
