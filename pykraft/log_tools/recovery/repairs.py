"""The records that put a recovered log ahead of all that the lost controllers can have handed out; no IO.

A producer id that is given out again makes brokers take new batches for retries and drop them. A leader epoch below one
on the disks keeps followers from ever catching up. An ISR that has a replica which left it later lets that replica
lead, and the others then truncate acknowledged messages. Broker epochs are offsets, and need no repair.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from pykraft.errors import PykraftError
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import PartitionRegistration, ZkMigrationState
from pykraft.image.records import partition_record
from pykraft.log.epochs import LEADER_EPOCH_MAX
from pykraft.log_tools.recovery.data_directories import Replica
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.producer_ids_record import ProducerIdsRecord
from pykraft.protocol.uuids import Uuid

PRODUCER_ID_STEP: Final = 1_000_000_000
PARTITION_EPOCH_STEP: Final = 100_000
"""Added to each leader epoch and partition epoch."""
_PRODUCER_ID_MAX: Final = 2**63 - 1


class RecoveryError(PykraftError):
    """The inputs or options do not allow a recovery. The message says what to do."""


class RepairedPartition(msgspec.Struct, frozen=True):
    """A partition whose ISR was `old_isr` in the log, and is now only `leader`."""

    topic: str
    partition: int
    leader: int
    old_isr: tuple[int, ...]


class UncheckedPartition(msgspec.Struct, frozen=True):
    """A partition whose ISR stays as the log has it, because no input has the replicas of `brokers`."""

    topic: str
    partition: int
    brokers: tuple[int, ...]


class StrayReplica(msgspec.Struct, frozen=True):
    """A replica that its broker will set aside. The log assigns the partition to `replicas`, or lacks it."""

    topic: str
    partition: int
    broker: int
    directory: str
    replicas: tuple[int, ...]


class Repairs(msgspec.Struct):
    """The encoded records to append, and what the brokers' directories have shown."""

    values: list[bytes] = []
    repaired: list[RepairedPartition] = []
    unchecked: list[UncheckedPartition] = []
    stray: list[StrayReplica] = []


def repairs(image: MetadataImage, replicas: Iterable[Replica]) -> Repairs:
    """Return the repairs of an image that has no open transaction. Raises RecoveryError."""
    found, by_partition = Repairs(), defaultdict[tuple[Uuid, int], dict[int, Replica]](dict)
    if image.zk_migration_state is ZkMigrationState.PRE_MIGRATION or not image.features:
        # The metadata is still to come, and Kafka does not replay a producer id below an earlier one.
        return Repairs([encode_record(NoOpRecord(), 0)])
    for replica in replicas:
        state = image.partition(replica.topic_id or b"", replica.partition)
        if replica.topic_id and state is not None and replica.broker in state.replicas:
            known = by_partition[replica.topic_id, replica.partition]
            if (other := known.setdefault(replica.broker, replica)).rank != replica.rank:
                raise RecoveryError(
                    f"{other.directory} and {replica.directory} are different states of broker {replica.broker}'s"
                    " replica: name only the directories that the broker will start with"
                )
        elif replica.topic_id or replica.end_offset:
            assigned = () if state is None else state.replicas
            found.stray.append(
                StrayReplica(replica.topic, replica.partition, replica.broker, str(replica.directory), assigned)
            )
    next_id = max(0, image.producer_ids.next_producer_id) + PRODUCER_ID_STEP
    if next_id > _PRODUCER_ID_MAX:
        raise RecoveryError("no producer id is left above those of the log: leave out the copy that has them")
    found.values.append(encode_record(ProducerIdsRecord(broker_id=-1, broker_epoch=-1, next_producer_id=next_id), 0))
    version = image.metadata_version
    for name, topic in sorted(image.topics_by_name.items()):
        for number, state in sorted(topic.partitions.items()):
            on_disk = by_partition.get((topic.id, number), {})
            new = _ahead(state, on_disk.values())
            if max(new.leader_epoch, new.partition_epoch) >= LEADER_EPOCH_MAX:
                raise RecoveryError(f"no epoch is left above those of {name}-{number}: leave out that copy")
            if missing := tuple(each for each in state.replicas if each not in on_disk):
                found.unchecked.append(UncheckedPartition(name, number, missing))
            elif (leader := _only_leader(state, on_disk)) is not None:
                new = replace(new, leader=leader, isr=(leader,), elr=(), last_known_elr=())
                found.repaired.append(RepairedPartition(name, number, leader, state.isr))
            record = partition_record(topic.id, number, new, version.is_directory_assignment_supported)
            found.values.append(encode_record(record, version.partition_record_version))
    return found


def _ahead(state: PartitionRegistration, on_disk: Collection[Replica]) -> PartitionRegistration:
    leader_epoch = max([state.leader_epoch, *(each.leader_epoch for each in on_disk)])
    # Each new leader epoch was a new partition epoch too.
    partition_epoch = state.partition_epoch + leader_epoch - state.leader_epoch
    return replace(
        state, leader_epoch=leader_epoch + PARTITION_EPOCH_STEP, partition_epoch=partition_epoch + PARTITION_EPOCH_STEP
    )


def _only_leader(state: PartitionRegistration, on_disk: Mapping[int, Replica]) -> int | None:
    """Return the best replica if the controller could elect a worse one, or else None."""
    best = max(state.replicas, key=lambda each: (on_disk[each].rank, each == state.leader, each in state.isr))
    electable = {*state.isr, *state.elr, *state.last_known_elr}
    is_current = electable and all(each in on_disk and on_disk[each].rank == on_disk[best].rank for each in electable)
    return None if is_current else best
