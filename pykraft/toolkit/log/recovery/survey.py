"""The data model of a survey file: the contents of a stopped node's disks, and how Kafka would load them; no IO.

A message is identified by its offset and leader epoch: an epoch has one leader, which writes each offset once.
"""

from bisect import bisect_right
from collections.abc import Iterable
from enum import StrEnum
from functools import cached_property
from typing import Annotated, Final, NamedTuple

import msgspec

from pykraft.protocol.uuids import Uuid

CLEANUP_POLICY: Final = "log.cleanup.policy"
RETENTION_SETTINGS: Final = (
    "log.retention.ms",
    "log.retention.minutes",
    "log.retention.hours",
    "log.retention.bytes",
    "log.local.retention.ms",
    "log.local.retention.bytes",
    CLEANUP_POLICY,
)
"""The only settings that `log survey` copies from a broker's properties file."""

FileName = Annotated[str, msgspec.Meta(pattern=r"\A[a-zA-Z0-9._-]+\Z")]
Id = Annotated[Uuid, msgspec.Meta(min_length=16, max_length=16)]


class Run(NamedTuple):
    """An offset range [first, end) of messages with the same leader epoch. Compaction may have left gaps in it."""

    first: int
    end: int
    epoch: int


class Segment(msgspec.Struct, frozen=True, omit_defaults=True):
    """A summary of a segment file. A timestamp is None if it is not known.

    `runs` has the offset ranges and leader epochs of its batches, up to the first invalid batch.
    """

    name: FileName
    base_offset: int
    size_bytes: int
    runs: tuple[Run, ...]
    first_timestamp_ms: int | None = None
    max_timestamp_ms: int | None = None
    has_unread_bytes: bool = False
    """Whether non-zero bytes follow the valid batches. They may hold more messages, but Kafka truncates them."""
    has_wrong_index: bool = False
    """Whether the segment is damaged but has an index, so that Kafka would load it without validation.

    `runs` then describes what Kafka loads after the index is removed.
    """
    is_loaded: bool = True
    """False if Kafka may delete this segment at startup, for example because it follows a torn segment."""
    is_torn: bool = False
    """Whether any bytes, even zeros, follow the valid batches."""
    is_cut: bool = False
    """Whether the segment is torn or shorter than its index although it was flushed, which no crash explains."""

    @property
    def end_offset(self) -> int:
        return self.runs[-1].end if self.runs else self.base_offset

    @property
    def is_swap(self) -> bool:
        """Whether the cleaner has written this segment, and was interrupted before it had replaced the old ones."""
        return self.name.endswith(".swap")


class Replica(msgspec.Struct, frozen=True, eq=False, dict=True):
    """The directory `name` in `log_dir`: a current, `-future` or `-stray` copy of a partition.

    `topic_id` is None without a partition.metadata. `checkpointed_epochs` has pairs of leader epoch and start offset,
    also those whose messages a crash has lost. The three offsets are from the checkpoint files of `log_dir`.
    """

    broker: int
    log_dir: str
    directory_id: Id
    name: FileName
    topic: FileName
    partition: int
    topic_id: Id | None
    segments: tuple[Segment, ...]
    checkpointed_epochs: tuple[tuple[int, int], ...]
    log_start_offset: int
    cleaner_offset: int
    high_watermark: int | None
    is_damaged: bool
    """Whether a segment is torn, or an index is wrong or has no segment. An ordinary crash can cause this too."""
    renamed_before: int = 0
    """The end offset of the `.deleted` segments at the log's start if leader-epoch-checkpoint lags behind, else 0."""
    removed_segments: tuple[int, ...] | None = None
    """The base offsets of index files whose segment is missing and was not renamed by Kafka.

    None in older survey files, which also lack the fields below, `Segment.is_torn` and `Segment.is_cut`.
    """
    lacks_epoch_file: bool = False
    """Whether leader-epoch-checkpoint is missing although the batches have epochs. Kafka never removes that file."""
    cleaning_before: int = 0
    """The offset that the log cleaner has reached, judging by its temporary files; its checkpoint lags behind."""

    @property
    def directory(self) -> str:
        """The replica's directory as shown to the user. It may be on another host or inside an archive."""
        return f"{self.log_dir}/{self.name}"

    @property
    def is_future(self) -> bool:
        """Whether this is the copy that a broker fills while it moves a replica between its log.dirs (KIP-113)."""
        return self.name.endswith("-future")

    @property
    def is_stray(self) -> bool:
        """Whether the broker has set this copy aside, because its metadata did not assign the partition to it."""
        return self.name.endswith("-stray")

    @property
    def is_current(self) -> bool:
        return not self.is_future and not self.is_stray

    @property
    def deleted_before(self) -> int:
        """The offset before which messages were provably deleted. No checkpoint is written for a stray copy."""
        return 0 if self.is_stray else self.log_start_offset

    @cached_property
    def size_bytes(self) -> int:
        return sum(segment.size_bytes for segment in self.segments)

    @cached_property
    def loaded(self) -> list[Segment]:
        """The segments that Kafka keeps when the broker starts, in order."""
        return [segment for segment in self.segments if segment.is_loaded]

    @cached_property
    def start_offset(self) -> int:
        return max(self.log_start_offset, self.loaded[0].base_offset if self.loaded else 0)

    @cached_property
    def end_offset(self) -> int:
        return max(self.log_start_offset, self.loaded[-1].end_offset if self.loaded else 0)

    @cached_property
    def served(self) -> list[Run]:
        """The offset ranges that consumers could read if this replica were the leader, sorted and without overlaps."""
        found: list[Run] = []
        offset = self.start_offset
        for segment in self.loaded:
            for first, end, epoch in segment.runs:
                if end > offset:
                    found.append(Run(max(first, offset), end, epoch))
                    offset = end
        return found

    @property
    def last_epoch(self) -> int:
        """The leader epoch of the last message that is served, or -1."""
        return self.served[-1].epoch if self.served else -1

    @cached_property
    def leader_epoch(self) -> int:
        """The latest leader epoch that the copy has taken part in, or -1."""
        return max([self.last_epoch, *(epoch for epoch, _ in self.checkpointed_epochs)])

    @property
    def has_checkpointed_start(self) -> bool:
        """Whether the first entry of leader-epoch-checkpoint is at the replica's start offset.

        This holds after Kafka has deleted old segments, but not after someone has removed them by hand.
        """
        return bool(self.checkpointed_epochs) and self.checkpointed_epochs[0][1] == self.start_offset

    @property
    def trimmed_before(self) -> int:
        """The offset below which missing messages appear to have been removed by Kafka itself.

        Kafka trims the leader-epoch-checkpoint whenever it raises the log start offset, after DeleteRecords also to the
        middle of a segment. Source: UnifiedLog.maybeIncrementLogStartOffset.
        """
        starts = [0] if self.lacks_epoch_file else [start for _, start in self.checkpointed_epochs]
        return min([self.start_offset, *(max(start, self.renamed_before) for start in starts)])

    @cached_property
    def with_swaps_completed(self) -> Replica:
        """This replica as it will be after Kafka completes the log cleaner's interrupted `.swap` renames.

        Only swaps whose original segment is gone are applied. The result shows which messages survive a crash of the
        cleaner, but must not be used to skip a backup. Source: LogLoader.load.
        """
        live = {segment.base_offset for segment in self.segments if not segment.is_swap}
        swaps = [segment for segment in self.segments if segment.is_swap and segment.base_offset not in live]
        if not swaps or not self.locates_damage:
            return self
        kept = [
            msgspec.structs.replace(segment, is_loaded=True) if segment in swaps else segment
            for segment in self.segments
            if not any(swap.base_offset < segment.base_offset < swap.end_offset for swap in swaps)
        ]
        return msgspec.structs.replace(self, segments=tuple(kept))

    @property
    def locates_damage(self) -> bool:
        """Whether this replica's survey data is detailed enough to distinguish disk damage from a crash's effects.

        Surveys that were stored up to pykraft 0.7.0 are not.
        """
        return self.removed_segments is not None

    @property
    def first_base_offset(self) -> int:
        """The base offset of the first segment, which may be a `.swap` file of the cleaner."""
        return self.segments[0].base_offset if self.segments else 0

    def gap_after(self, base_offset: int, first: int) -> tuple[int, int]:
        """Return the offset range from `first` up to the next segment after `base_offset`; empty if none follows."""
        at = bisect_right(self.segments, base_offset, key=lambda segment: segment.base_offset)
        return first, self.segments[at].base_offset if at < len(self.segments) else first

    @cached_property
    def has_true_epochs(self) -> bool:
        """Whether the leader-epoch-checkpoint agrees with the batches. Kafka truncates followers by that file."""
        starts = [start for _, start in self.checkpointed_epochs]
        epochs = [-1, *(epoch for epoch, _ in self.checkpointed_epochs)]
        return all(
            epochs[bisect_right(starts, offset)] == run.epoch
            for run in self.served
            for offset in (run.first, run.end - 1)
        )


def ends_checksum(replicas: Iterable[Replica]) -> int:
    """Return a number that changes when a replica grows or is truncated, and that a shell can compute from `ls`.

    It adds up the size and the last nine digits of the base offset of each replica's last segment that is not empty.
    """
    checksum = 0
    for replica in replicas:
        if filled := [segment for segment in replica.segments if segment.size_bytes and segment.name.endswith(".log")]:
            checksum += filled[-1].base_offset % 10**9 + filled[-1].size_bytes
    return checksum


class ConfigFile(StrEnum):
    """How certain it is that the properties file given to `log survey` has the surveyed node's settings."""

    OWN = "own"
    """The properties file names the surveyed directories, and nothing in it contradicts them."""
    SAME_ID = "same-id"
    """The properties file has the node's id but other paths, as with a disk mounted elsewhere or a sample file."""
    UNCONFIRMED = "unconfirmed"
    """Nothing ties the properties file to the node, or a config provider supplies a retention setting."""


class Disk(msgspec.Struct, frozen=True):
    """A directory with a meta.properties: one of a node's log.dirs, or its metadata.log.dir."""

    path: str
    host: str | None
    """The host name, or None unless `log survey` has read the directory on its own host."""
    surveyed_ms: int
    cluster_id: str | None
    node_id: int
    directory_id: Id
    has_metadata_log: bool
    checkpointed_partitions: int | None
    """The number of entries in the recovery-point-offset-checkpoint, or None without that file."""
    partition_directories: int
    """The number of partition directories on the disk, including duplicates that were removed from `replicas`."""
    ends_checksum: int
    """A checksum over the log ends of all partition directories, which detects writes after the survey."""
    settings: dict[str, str]
    replicas: tuple[Replica, ...]
    config_file: ConfigFile | None = None
    """How far the properties file is trusted.

    None if there was no usable file, or if the survey lacks this field; its `settings` may then come from any file.
    """

    def __post_init__(self) -> None:
        if "\n" in self.path:
            raise ValueError(f"the path {self.path!r} has a line break")
        if any((replica.broker, replica.log_dir) != (self.node_id, self.path) for replica in self.replicas):
            raise ValueError(f"{self.path} lists a replica of another directory")

    @property
    def shows_replicas(self) -> bool:
        """Whether the disk has replicas with segments, or is known to have no partitions.

        False if the data directory was copied without its partition data.
        """
        return self.checkpointed_partitions == 0 or any(replica.segments for replica in self.replicas)
