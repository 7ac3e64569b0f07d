"""The plan of a recovery, which `check` verifies and `commands` turns into shell commands."""

import msgspec

from pykraft.protocol.uuids import Uuid
from pykraft.toolkit.log.recovery.survey import Replica, Segment


class Plan(msgspec.Struct):
    """The changes to the metadata log and to the brokers' disks. No kind of change deletes a file."""

    records: list[bytes] = []
    """The encoded records that are appended to the log."""
    leaders: dict[tuple[Uuid, int], int] = {}
    """The chosen leader's broker id, by topic id and partition. Partitions without a surveyed copy are absent."""
    moved: set[Replica] = set()
    """The replicas to back up by moving all their files to the top of the log directory, where Kafka ignores them."""
    copied: dict[Replica, list[Segment]] = {}
    """The segments to back up by copying them to the top of their log directory."""
    reindexed: dict[Replica, list[Segment]] = {}
    """The segments whose offset index is moved aside, so that Kafka validates them at startup."""
    renamed: dict[Replica, str] = {}
    """The `-future` and `-stray` directories that become regular replicas, each with its new directory name."""
    fetched_bytes: dict[Replica, int] = {}
    """The bytes to fetch from the leader, for each replica that is moved aside and then replicated again."""
