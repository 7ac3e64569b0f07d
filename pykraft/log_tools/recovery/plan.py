"""What a recovery has decided: the input of the check, and of the commands for each host."""

from __future__ import annotations

import msgspec

from pykraft.log_tools.recovery.survey import Replica, Segment
from pykraft.protocol.uuids import Uuid


class Plan(msgspec.Struct):
    """The changes to the metadata log and to the brokers' disks. No kind of change deletes a file."""

    records: list[bytes] = []
    """The encoded records that are appended to the log."""
    leaders: dict[tuple[Uuid, int], int] = {}
    """The broker whose copy counts, by topic id and partition. A partition without a surveyed copy has none."""
    moved: set[Replica] = set()
    """All files of these directories are moved to the top of their log directory, where Kafka ignores them."""
    copied: dict[Replica, list[Segment]] = {}
    """These segments are copied to the same place."""
    reindexed: dict[Replica, list[Segment]] = {}
    """The offset indexes of these segments are moved there, so that Kafka validates the segments."""
    renamed: dict[Replica, str] = {}
    """The future and stray copies that become current, with their new names."""
    fetched_bytes: dict[Replica, int] = {}
    """How much a broker will fetch in place of a moved directory."""
