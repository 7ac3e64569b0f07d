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


class Disks(msgspec.Struct):
    """The replicas in the named log directories, and the ids of those directories by broker.

    `emptied` has the broker of each checkpoint file whose directory has none of the partitions that the file lists.
    """

    replicas: list[Replica] = []
    directory_ids: dict[int, set[Uuid]] = {}
    emptied: dict[Path, int] = {}


def end_moves(replicas: Collection[Replica], brokers: Container[int]) -> tuple[list[Replica], list[Replica]]:
    """Return the replicas that the brokers are to load, and the other copies of replicas that were being moved.

    Kafka replaces a replica by its future copy if the metadata names the copy's directory, even if the copy is behind.
    So only the more advanced of the two may stay. A future copy counts by itself only on `brokers`, which have no
    further directory.
    """
    kept = [each for each in replicas if not each.is_future]
    places = {(each.broker, each.topic, each.partition): at for at, each in enumerate(kept)}
    surplus = []
    for future in (each for each in replicas if each.is_future):
        key = future.broker, future.topic, future.partition
        if key not in places:
            if future.broker in brokers:
                places[key] = len(kept)
                kept.append(future)
        elif future.topic_id == (other := kept[places[key]]).topic_id and future.continues(other):
            kept[places[key]] = future
            surplus.append(other)
        else:
            surplus.append(future)
    return kept, surplus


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
        each.start_offset
        if is_local and (each.broker, each.leader_epoch) == (state.leader, state.leader_epoch)
        else each.deleted_before
        for each in replicas
        if each.leader_epoch >= best.end[0]
    )
    return min(max(starts, default=0), best.end_offset)
