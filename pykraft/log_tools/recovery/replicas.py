"""The replicas on the brokers' disks, and which replica of a partition has all its acknowledged messages; no IO."""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable
from pathlib import Path
from typing import NamedTuple

import msgspec

from pykraft.errors import PykraftError
from pykraft.image.model import LeaderRecoveryState, PartitionRegistration
from pykraft.protocol.uuids import Uuid


class RecoveryError(PykraftError):
    """The inputs or options do not allow a recovery. The message says what to do."""


class Replica(NamedTuple):
    """A partition's directory as Kafka will load it. `topic_id` is None without a partition.metadata.

    `directory` is the path that the user knows, which may lead into an archive.
    `epochs` has pairs of leader epoch and start offset, also those whose messages a crash has lost. `deleted_before` is
    the checkpointed log start offset, which comes from a leader; `start_offset` can be higher by the broker's own
    retention. `gap` has offsets in the middle of the log that a crash has lost.
    """

    directory: Path
    broker: int
    directory_id: Uuid
    topic: str
    partition: int
    topic_id: Uuid | None
    epochs: tuple[tuple[int, int], ...]
    deleted_before: int
    start_offset: int
    end_offset: int
    gap: range | None

    @property
    def leader_epoch(self) -> int:
        """The latest leader epoch that the replica has taken part in, or -1."""
        return self.epochs[-1][0] if self.epochs else -1

    @property
    def is_future(self) -> bool:
        """Whether this is the copy that a broker fills while it moves a replica between its log.dirs (KIP-113)."""
        return self.directory.name.endswith("-future")

    @property
    def place(self) -> tuple[int, str, int]:
        """The broker, topic and partition. Kafka does not start with two current directories of one place."""
        return self.broker, self.topic, self.partition

    @property
    def has_messages(self) -> bool:
        return self.end_offset > self.start_offset

    @property
    def end(self) -> tuple[int, int]:
        """The leader epoch of the last message, and the end offset. Replicas with one end have the same messages."""
        return self.epoch_at(self.end_offset - 1) if self.has_messages else -1, self.end_offset

    def epoch_at(self, offset: int) -> int:
        """Return the leader epoch of the message at an offset, or -1."""
        return max((epoch for epoch, start in self.epochs if start <= offset), default=-1)

    def continues(self, other: Replica) -> bool:
        """Return whether this replica has further messages behind the last one of the other."""
        epoch, end = other.end
        if self.end_offset <= end or epoch < 0:
            return self.end_offset > end
        if self.start_offset >= end:
            return self.epoch_at(self.start_offset) >= epoch
        return self.epoch_at(end - 1) == epoch

    def in_place_of(self, other: Replica) -> Replica:
        """Return this copy with what the broker's other copy shows: a deletion, and a later epoch of one history."""
        epochs = self.epochs
        if other.leader_epoch > self.leader_epoch and other.epoch_at(self.end_offset - 1) == self.end[0]:
            epochs += ((other.leader_epoch, self.end_offset),)
        return self._replace(epochs=epochs, deleted_before=max(self.deleted_before, other.deleted_before))

    def fills(self, gap: range) -> bool:
        """Return whether this replica reaches into the gap of another, and has not lost all of those offsets too."""
        end = min(gap.stop, self.end_offset)
        return end > gap.start and not (self.gap and self.gap.start <= gap.start and end <= self.gap.stop)


class Disks(msgspec.Struct):
    """The replicas in the named log directories, and the ids of those directories by broker.

    `emptied` has the broker of each checkpoint file whose directory has none of the partitions that the file lists.
    `without_segments` has the partitions' directories that hold no replica, by broker, topic and partition.
    """

    replicas: list[Replica] = []
    directory_ids: dict[int, set[Uuid]] = {}
    emptied: dict[Path, int] = {}
    without_segments: dict[tuple[int, str, int], Path] = {}


class Moves(NamedTuple):
    """The replicas that the brokers are to load, and the `surplus` copies of those that were being moved.

    An `unmatched` future copy belongs to a replica that may be in a directory which is not named.
    """

    kept: list[Replica]
    surplus: list[Replica]
    unmatched: list[Replica]


def end_moves(replicas: Collection[Replica], brokers: Container[int], deleted: Container[Uuid]) -> Moves:
    """Choose one copy of each replica that was being moved. `deleted` has the ids of deleted topics.

    Kafka replaces a replica by its future copy if the metadata names the copy's directory, even if the copy is behind.
    So only the more advanced of the two may stay. A future copy counts by itself only on `brokers`, which have no
    further directory. Copies of two topics that may both exist are both kept, for the operator to decide.
    """

    def is_live(each: Replica) -> bool:
        return each.topic_id is not None and each.topic_id not in deleted

    kept, surplus, unmatched = moves = Moves([each for each in replicas if not each.is_future], [], [])
    places = {each.place: at for at, each in enumerate(kept)}
    for future in (each for each in replicas if each.is_future):
        if (at := places.get(future.place)) is None:
            if future.broker in brokers and future.topic_id not in deleted:
                places[future.place] = len(kept)
                kept.append(future)
            elif is_live(future) and future.has_messages:
                unmatched.append(future)
            elif future.topic_id is not None:
                surplus.append(future)
        elif (other := kept[at]).topic_id == future.topic_id:
            is_better = future.continues(other) or (future.end == other.end and other.gap and not future.gap)
            better, worse = (future, other) if is_better else (other, future)
            kept[at] = better.in_place_of(worse)
            surplus.append(worse)
        elif not is_live(future):
            surplus.append(future)
        elif is_live(other):
            kept.append(future)
        elif future.broker in brokers:
            kept[at] = future
            surplus.append(other)
        else:
            unmatched.append(future)
    return moves


def best_replica(state: PartitionRegistration, replicas: Collection[Replica]) -> Replica:
    """Return the replica that has every acknowledged message which any of them has and no leader has truncated.

    The replica of the latest leader epoch follows the history that counts. A crash may have shortened it, so a replica
    that continues it is better still.
    """
    # The winner of an unclean election may never have led. If it has, its own epochs show that.
    in_sync = () if state.leader_recovery_state == LeaderRecoveryState.RECOVERING else (*state.isr, *state.elr)

    def rank(each: Replica) -> tuple[int, ...]:
        # A follower in the ISR stores a new epoch only with the first message of that epoch.
        epoch = max(each.leader_epoch, state.leader_epoch if each.broker in in_sync else -1)
        return epoch, each.leader_epoch, each.end_offset, each.broker == state.leader, -each.broker

    ranked = sorted(replicas, key=rank, reverse=True)
    best = ranked[0]
    for each in ranked[1:]:
        if each.continues(best):
            best = each
    return next((each for each in ranked if each.end == best.end and each.broker in state.replicas), best)


def deleted_before(state: PartitionRegistration, best: Replica, replicas: Iterable[Replica], *, is_local: bool) -> int:
    """Return the offset before which a leader is known to have deleted the messages. Its first segment shows that
    only if the topic `is_local`, without tiered storage."""
    starts = (
        max(each.start_offset, each.deleted_before)
        if is_local and (each.broker, each.leader_epoch) == (state.leader, state.leader_epoch)
        else each.deleted_before
        for each in replicas
        if each.leader_epoch >= best.end[0]
    )
    return min(max(starts, default=0), best.end_offset)
