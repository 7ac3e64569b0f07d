"""Computes what a Kafka node gets wrong if it replays all records since the copy from ZooKeeper as one delta. Pure.

This is Kafka's bug `replayed-log`. A broker takes no snapshot in migration mode, so its first start in KRaft mode is
such a replay. A restarted controller does the same with the records after its snapshot. The bug has two parts:

- A RemoveTopicRecord deletes only the configs of a topic that had configs before the delta. So the last ConfigRecord
  for a name and a key stays in force, whichever topic has that name now.
- The SCRAM changes are applied in the order of a hash table. If a removal leaves a mechanism without users, the
  mechanism is dropped, together with all users that come later in that order.

The result is computed from the records and not from an image, because a snapshot that Kafka wrote can contain the bug.
Source: ConfigurationsDelta.java, ScramDelta.java, MetadataBatchLoader.java (3.9).
"""

from collections import defaultdict
from typing import Final

from pykraft.common.java.hashes import hash_map_order
from pykraft.core.image.model import ResourceType, ZkMigrationState
from pykraft.protocol.message import Message
from pykraft.protocol.records.abort_transaction_record import AbortTransactionRecord
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.protocol.uuids import Uuid

RECORD_TYPES: Final = (
    AbortTransactionRecord,
    BeginTransactionRecord,
    ConfigRecord,
    RemoveTopicRecord,
    RemoveUserScramCredentialRecord,
    TopicRecord,
    UserScramCredentialRecord,
    ZkMigrationStateRecord,
)
"""The records that `SingleDelta` uses. A reader need not decode any other."""


class ScramUsers:
    """The users of one SCRAM mechanism: those from before the delta, and the changes in the delta."""

    def __init__(self) -> None:
        self.before: set[str] = set()
        self.changes: dict[str, bool] = {}
        """Whether each changed user has a credential now, in the order of the users' first records."""

    @property
    def valid(self) -> set[str]:
        """The users that have a credential according to the records."""
        return {user for user in {*self.before, *self.changes} if self.changes.get(user, True)}

    def fatal_removals(self) -> list[str]:
        """Return the deleted users because of which Kafka would drop all valid users of the mechanism."""
        if all(self.changes.values()):
            return []
        present, fatal = set(self.before), list[str]()
        for user in hash_map_order(self.changes):
            if self.changes[user]:
                return fatal
            present.discard(user)
            if not present:
                fatal.append(user)
        return []


class SingleDelta:
    """Follows a metadata log, and keeps what Kafka's replay of it as one delta would get wrong.

    If the reading begins with a snapshot, `snapshot_offset` is the offset that all its records have.

    `earlier` has followed the records from any offset up to that snapshot, and is used up here. It takes the configs of
    a topic whose creation it has not seen for stale, and the snapshot clears them if that topic still exists. If it has
    seen the creation, each config of the snapshot that no record has set since then is that of a deleted topic.
    """

    def __init__(self, snapshot_offset: int | None = None, earlier: SingleDelta | None = None) -> None:
        self.snapshot_offset = snapshot_offset
        self.lacks_records = False
        """Whether the snapshot was taken after the copy, so that it can hide a deletion."""
        self.stale_configs: dict[str, set[str]] = earlier.stale_configs if earlier else {}
        """By topic name, the config keys for which Kafka keeps the value of a deleted topic."""
        self.deleted_topics: set[str] = earlier.deleted_topics if earlier else set()
        """The names of all deleted topics, including those that were created again."""
        self.scram: defaultdict[int, ScramUsers] = defaultdict(ScramUsers)
        """The users of each SCRAM mechanism, by its code."""
        self.config_keys: dict[str, set[str]] = {}
        """By topic name, the config keys that have been set since the topic's TopicRecord."""
        self._names: dict[Uuid, str] = {}
        self._keys_at_snapshot: dict[str, set[str]] = earlier.config_keys if earlier else {}

    def add(self, record: Message, offset: int) -> None:
        """Take the next record of the metadata log."""
        match record:
            case TopicRecord():
                self._names[record.topic_id] = record.name
                self.config_keys[record.name] = set()
            case RemoveTopicRecord() if record.topic_id in self._names:
                name = self._names.pop(record.topic_id)
                self.deleted_topics.add(name)
                if keys := self.config_keys.pop(name, None):
                    self.stale_configs.setdefault(name, set()).update(keys)
            case ConfigRecord(resource_type=ResourceType.TOPIC) if self._is_only_in_snapshot(record, offset):
                self.stale_configs.setdefault(record.resource_name, set()).add(record.name)
            case ConfigRecord(resource_type=ResourceType.TOPIC):
                self._add_config(record.resource_name, record.name, is_set=record.value is not None)
            case UserScramCredentialRecord():
                self.scram[record.mechanism].changes[record.name] = True
            case RemoveUserScramCredentialRecord():
                self.scram[record.mechanism].changes[record.name] = False
            case ZkMigrationStateRecord(zk_migration_state=ZkMigrationState.MIGRATION):
                self.lacks_records = offset == self.snapshot_offset
            case BeginTransactionRecord():  # Kafka begins a new delta here. Earlier users are from `--add-scram`.
                for users in self.scram.values():
                    users.before, users.changes = users.valid, {}
            case AbortTransactionRecord():
                self._forget_copy()

    def _is_only_in_snapshot(self, config: ConfigRecord, offset: int) -> bool:
        own_keys = self._keys_at_snapshot.get(config.resource_name)
        return offset == self.snapshot_offset and own_keys is not None and config.name not in own_keys

    def _add_config(self, topic: str, key: str, *, is_set: bool) -> None:
        stale = self.stale_configs.pop(topic, set()) - {key}
        keys = self.config_keys.get(topic, stale)  # A snapshot with the bug has configs without their topic.
        if is_set:
            keys.add(key)
        else:
            keys.discard(key)
        if stale:
            self.stale_configs[topic] = stale

    def _forget_copy(self) -> None:
        """Drop the records of an aborted copy. The log has no topics before the copy."""
        self._names.clear()
        self.config_keys.clear()
        self.stale_configs.clear()
        for users in self.scram.values():
            users.changes.clear()
