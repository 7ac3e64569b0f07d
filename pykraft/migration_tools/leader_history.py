"""Tracks the log offsets of the copy from ZooKeeper, the latest controller election and partition changes. Pure."""

from __future__ import annotations

from pykraft.image.model import NO_LEADER_CHANGE, ZkMigrationState
from pykraft.protocol.message import Message
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.protocol.uuids import Uuid


class LeaderHistory:
    """Tracks the offsets of the latest leader change and partition change of each topic.

    `leader_changes` maps a topic id to its last leader change, the most recent topic last. `changes` does so for any
    partition change. The log's reader sets `epoch_start_offset`, from which on the records are known to be the active
    controller's. All records of a snapshot have its last offset.
    """

    def __init__(self) -> None:
        self.copy_offset = -1
        self.epoch_start_offset = 0
        self.leader_changes: dict[Uuid, int] = {}
        self.changes: dict[Uuid, int] = {}

    def add(self, record: Message, offset: int) -> None:
        """Note the next record of the log."""
        match record:
            case ZkMigrationStateRecord(zk_migration_state=ZkMigrationState.MIGRATION):
                self.copy_offset = offset
            case RemoveTopicRecord():
                self.leader_changes.pop(record.topic_id, None)
                self.changes.pop(record.topic_id, None)
            case PartitionRecord() | PartitionChangeRecord():
                self.changes[record.topic_id] = offset
                if record.leader != NO_LEADER_CHANGE:
                    self.leader_changes.pop(record.topic_id, None)
                    self.leader_changes[record.topic_id] = offset
