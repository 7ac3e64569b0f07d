"""The committed offsets in one partition of `__consumer_offsets`, and those of open transactions; no IO.

Sources: GroupMetadata.scala, OffsetMetadataManager.java.
"""

from collections import deque
from collections.abc import Collection, Iterator, Mapping
from typing import Final, NamedTuple

from pykraft.protocol.messages.offset_commit_value import OffsetCommitValue

type PartitionName = tuple[str, int]
"""A topic's name and the index of one of its partitions."""

NO_PRODUCER: Final = -1


class Commit(NamedTuple):
    """An offset commit, stored at `position` of `__consumer_offsets`. It is transactional if `producer_id` is set."""

    position: int
    group_id: str
    name: PartitionName
    value: OffsetCommitValue
    producer_id: int = NO_PRODUCER


class Marker(NamedTuple):
    """The end of a producer's transaction, at a `position` in the log."""

    position: int
    producer_id: int
    is_commit: bool


class Deletion(NamedTuple):
    """A deletion of a group's committed offsets. `position` is the log offset of its last tombstone."""

    position: int
    group_id: str
    names: Collection[PartitionName]


class Offsets:
    """The groups' offsets in one log partition. An entry takes effect once the high watermark has passed it.

    If a group commits twice for a partition, the later record in the log wins, even if the earlier record's transaction
    commits last. Compaction also keeps the later record, so it does not change the result.
    """

    def __init__(self) -> None:
        self._committed: dict[str, dict[PartitionName, Commit]] = {}
        self._open: dict[int, dict[tuple[str, PartitionName], Commit]] = {}
        """The offsets of each producer's open transaction."""
        self._unreplicated: deque[Commit | Marker | Deletion] = deque()

    def add(self, entry: Commit | Marker | Deletion) -> None:
        """Queue the next log entry until the high watermark passes it."""
        self._unreplicated.append(entry)

    def advance(self, high_watermark: int) -> None:
        """Apply the pending commits, deletions and transaction markers that are below the high watermark."""
        while self._unreplicated and self._unreplicated[0].position < high_watermark:
            entry = self._unreplicated.popleft()
            if isinstance(entry, Marker):
                ended = self._open.pop(entry.producer_id, {})
                if entry.is_commit:
                    for commit in ended.values():
                        self._apply(commit)
            elif isinstance(entry, Deletion):
                self._delete(entry.group_id, entry.names)
            elif entry.producer_id == NO_PRODUCER:
                self._apply(entry)
            else:
                self._open.setdefault(entry.producer_id, {})[entry.group_id, entry.name] = entry

    def _apply(self, commit: Commit) -> None:
        offsets = self._committed.setdefault(commit.group_id, {})
        if commit.name not in offsets or offsets[commit.name].position < commit.position:
            offsets[commit.name] = commit

    def withdraw(self, positions: range) -> None:
        """Discard the queued offset commits and other entries at these log offsets. Entries already applied stay."""
        self._unreplicated = deque(each for each in self._unreplicated if each.position not in positions)

    def forget(self, group_id: str, names: Collection[PartitionName]) -> None:
        """Delete a group's offsets for the given partitions at once, including pending commits."""
        self._unreplicated = deque(
            each
            for each in self._unreplicated
            if not isinstance(each, Commit) or each.group_id != group_id or each.name not in names
        )
        self._delete(group_id, names)

    def _delete(self, group_id: str, names: Collection[PartitionName]) -> None:
        offsets = self._committed.get(group_id, {})
        for name in names:
            offsets.pop(name, None)
            for transaction in self._open.values():
                transaction.pop((group_id, name), None)
        if not offsets:
            self._committed.pop(group_id, None)

    def _pending(self) -> Iterator[Commit]:
        for transaction in self._open.values():
            yield from transaction.values()
        yield from (each for each in self._unreplicated if isinstance(each, Commit))

    def committed(self, group_id: str) -> Mapping[PartitionName, OffsetCommitValue]:
        """Return a group's offsets that are replicated and not part of an open transaction."""
        return {name: commit.value for name, commit in self._committed.get(group_id, {}).items()}

    def pending(self, group_id: str) -> set[PartitionName]:
        """Return the partitions for which a group has an offset that is unreplicated or in an open transaction."""
        return {each.name for each in self._pending() if each.group_id == group_id}

    def in_transactions(self, group_id: str) -> set[PartitionName]:
        """Return the partitions for which a group has an offset in an open transaction."""
        return {each.name for each in self._pending() if each.group_id == group_id and each.producer_id != NO_PRODUCER}

    def names(self, group_id: str) -> set[PartitionName]:
        """Return the partitions with a committed or a pending offset of a group."""
        return {*self._committed.get(group_id, ()), *self.pending(group_id)}

    def has_group(self, group_id: str) -> bool:
        """Return whether a group has a committed or a pending offset."""
        return group_id in self._committed or bool(self.pending(group_id))

    def group_ids(self) -> list[str]:
        """Return the groups with a committed or a pending offset."""
        return list({**self._committed, **{each.group_id: None for each in self._pending()}})

    def expired(
        self, group_id: str, now_ms: int, retention_ms: int, empty_since_ms: int | None, subscribed: Collection[str]
    ) -> set[PartitionName]:
        """Return the partitions for which a group's committed offset has expired (KIP-211).

        Retention starts at `empty_since_ms`, or at the commit time if that is None. An offset's own expire timestamp
        takes precedence. Topics in `subscribed` and partitions with a pending commit are skipped.
        """

        def end_ms(value: OffsetCommitValue) -> int:
            if value.expire_timestamp != -1:
                return value.expire_timestamp
            return (value.commit_timestamp if empty_since_ms is None else empty_since_ms) + retention_ms

        offsets = self.committed(group_id).items()
        ended = {name for name, value in offsets if name[0] not in subscribed and end_ms(value) <= now_ms}
        return ended - self.pending(group_id)
