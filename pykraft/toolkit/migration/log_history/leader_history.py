"""Tracks the log offsets of the copy from ZooKeeper, the latest controller election and partition changes. Pure."""

from pykraft.core.image.model import NO_LEADER_CHANGE, ZkMigrationState
from pykraft.protocol.message import Message
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.protocol.uuids import Uuid


class LeaderHistory:
    """Tracks the metadata log offsets of each topic's latest leader change and latest partition change.

    `leader_changes` and `changes` map topic ids to these two offsets; `leader_changes` has the newest entry last.
    Records from `epoch_start_offset` on, which the caller sets, are known to come from the active controller. A record
    from a snapshot counts as being at the snapshot's last offset.
    """

    def __init__(self) -> None:
        self.copy_offset = -1
        self.epoch_start_offset = 0
        self.leader_changes: dict[Uuid, int] = {}
        self.changes: dict[Uuid, int] = {}

    def add(self, record: Message, offset: int) -> None:
        """Update the tracked offsets from the next record of the metadata log."""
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
