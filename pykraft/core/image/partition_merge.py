"""The state of a partition after a PartitionRecord or a PartitionChangeRecord.

Source: metadata/src/main/java/org/apache/kafka/metadata/PartitionRegistration.java, merge.
"""

from collections.abc import Iterable
from typing import Any, Final

from pykraft.core.image.errors import ReplayError
from pykraft.core.image.model import DIRECTORY_MIGRATING, NO_LEADER_CHANGE, PartitionRegistration, TopicImage
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord

SHARED_MAX: Final = 65_536
"""The maximum size of a cache of interned broker or directory lists, which partitions share to save memory."""


_lists: Final[dict[tuple[Any, ...], tuple[Any, ...]]] = {}


def shared[T](items: Iterable[T]) -> tuple[T, ...]:
    """Return the items as an interned tuple, so that partitions with equal lists share one object.

    Separate copies would take more memory than the rest of a partition.
    """
    if len(_lists) >= SHARED_MAX:
        _lists.clear()
    new = tuple(items)
    return _lists.setdefault(new, new)


def new_partition(topic: TopicImage, record: PartitionRecord, offset: int) -> PartitionRegistration:
    """Build a partition's state from a PartitionRecord.

    Raises ReplayError if it has no replicas, or if it has directories but not one for each replica.
    """
    if not record.replicas or (record.directories and len(record.directories) != len(record.replicas)):
        raise ReplayError(
            f"offset {offset}: partition {record.partition_id} of topic {topic.name} has {len(record.replicas)}"
            f" replicas and {len(record.directories)} directories"
        )
    return PartitionRegistration(
        shared(record.replicas),
        shared(record.isr),
        record.leader,
        record.leader_epoch,
        record.partition_epoch,
        record.leader_recovery_state,
        tuple(record.removing_replicas),
        tuple(record.adding_replicas),
        shared(record.directories),
        tuple(record.eligible_leader_replicas or ()),
        tuple(record.last_known_elr or ()),
    )


def change_partition(
    topic: TopicImage, before: PartitionRegistration | None, record: PartitionChangeRecord, offset: int
) -> PartitionRegistration:
    """Validate a PartitionChangeRecord against the state `before`, and return the new state. Raises ReplayError."""
    if before is None:
        raise ReplayError(f"offset {offset}: topic {topic.name} has no partition {record.partition_id}")
    replicas = before.replicas if record.replicas is None else record.replicas
    if not replicas or (record.directories and len(record.directories) != len(replicas)):
        raise ReplayError(
            f"offset {offset}: a change of partition {record.partition_id} of topic {topic.name} leaves"
            f" {len(replicas)} replicas and {len(record.directories or ())} directories"
        )
    return merge_partition(before, record)


def merge_partition(before: PartitionRegistration, record: PartitionChangeRecord) -> PartitionRegistration:
    """Return a partition's state after a PartitionChangeRecord.

    A record that names a leader, even the same one, bumps the leader epoch.
    """
    names_leader = record.leader != NO_LEADER_CHANGE
    replicas = before.replicas if record.replicas is None else shared(record.replicas)
    if record.directories is not None:
        directories = shared(record.directories)
    elif record.replicas is None or not before.directories:
        directories = before.directories
    else:
        known = dict(zip(before.replicas, before.directories, strict=True))
        directories = tuple(known.get(replica, DIRECTORY_MIGRATING) for replica in replicas)
    return PartitionRegistration(
        replicas,
        before.isr if record.isr is None else shared(record.isr),
        record.leader if names_leader else before.leader,
        before.leader_epoch + 1 if names_leader else before.leader_epoch,
        before.partition_epoch + 1,
        before.leader_recovery_state if record.leader_recovery_state == -1 else record.leader_recovery_state,
        before.removing_replicas if record.removing_replicas is None else tuple(record.removing_replicas),
        before.adding_replicas if record.adding_replicas is None else tuple(record.adding_replicas),
        directories,
        before.elr if record.eligible_leader_replicas is None else tuple(record.eligible_leader_replicas),
        before.last_known_elr if record.last_known_elr is None else tuple(record.last_known_elr),
    )
