"""What a recovery has found on the brokers' disks, as `log recover --json` prints it."""

from typing import Final

import msgspec

NAMES_SHOWN_MAX: Final = 20


class Partition(msgspec.Struct, frozen=True):
    """A partition of a topic."""

    topic: str
    partition: int

    def __str__(self) -> str:
        return f"{self.topic}-{self.partition}"


class RepairedPartition(Partition, frozen=True):
    """A partition whose ISR was `old_isr` in the log, and is now only `leader`."""

    leader: int
    old_isr: tuple[int, ...]


class UncheckedPartition(Partition, frozen=True):
    """A partition whose messages were not checked, because its replicas on `brokers` are not among the inputs."""

    brokers: tuple[int, ...]


class StrayReplica(Partition, frozen=True):
    """A replica directory that its broker will not serve. `replicas` is the partition's assignment, if known."""

    broker: int
    directory: str
    replicas: tuple[int, ...]


class Deletion(Partition, frozen=True):
    """A partition whose new leader may still have messages before `offset`, which a checkpoint shows as deleted."""

    offset: int


class SavedReplica(Partition, frozen=True):
    """A replica that the recovery backs up, by moving all its files aside or by copying `segments`.

    `offsets` has the first and last offset of each range that the new leader lacks. It is empty if the backup is only a
    precaution.
    """

    broker: int
    directory: str
    is_moved: bool
    segments: list[str]
    size_bytes: int
    offsets: list[tuple[int, int]]


class RenamedReplica(Partition, frozen=True):
    """A `-future` or `-stray` directory that the recovery renames to be its broker's regular replica.

    `offsets` has the first and last offset of each range of messages that the replica can serve.
    """

    broker: int
    directory: str
    offsets: list[tuple[int, int]]


class SuspendedConfig(msgspec.Struct, frozen=True):
    """A config resource on which the recovery disabled unclean.leader.election.enable.

    `value` is the previous setting. An empty `entity_name` means the cluster-wide default.
    """

    entity_type: str
    entity_name: str
    value: str | None


class Report(msgspec.Struct):
    """The findings on the brokers' disks, and the repairs that the recovery makes."""

    checked_replicas: int = 0
    lost_brokers: list[int] = []
    unnamed_brokers: list[int] = []
    repaired_partitions: list[RepairedPartition] = []
    unchecked_partitions: list[UncheckedPartition] = []
    lost_partitions: list[Partition] = []
    restored_partitions: list[Partition] = []
    restored_topics: list[str] = []
    replaced_topics: list[str] = []
    stray_replicas: list[StrayReplica] = []
    damaged_replicas: list[str] = []
    surplus_replicas: list[str] = []
    future_replicas: list[str] = []
    deletions: list[Deletion] = []
    suspended_configs: list[SuspendedConfig] = []
    saved_replicas: list[SavedReplica] = []
    renamed_replicas: list[RenamedReplica] = []
    damaged_partitions: list[Partition] = []
    unidentified_replicas: list[str] = []
