"""Tracks the metadata records not yet written to ZooKeeper, and how long /migration has not advanced. Pure."""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import NO_LEADER_CHANGE, ResourceType
from pykraft.core.migration.operations import ZkOperation
from pykraft.core.migration.operations import ZkOperationType as Type
from pykraft.protocol.message import Message
from pykraft.protocol.records.access_control_entry_record import AccessControlEntryRecord
from pykraft.protocol.records.client_quota_record import ClientQuotaRecord
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.delegation_token_record import DelegationTokenRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.producer_ids_record import ProducerIdsRecord
from pykraft.protocol.records.remove_access_control_entry_record import RemoveAccessControlEntryRecord
from pykraft.protocol.records.remove_delegation_token_record import RemoveDelegationTokenRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.protocol.uuids import Uuid
from pykraft.zookeeper import paths

type Subject = Uuid | str | tuple[Type, ...]
"""What a record changes in ZooKeeper: a topic id, a topic name, or the types of ZooKeeper write that it causes."""

_ACLS: Final = Type.UPDATE_ACL, Type.DELETE_ACL
_TOKENS: Final = Type.UPDATE_DELEGATION_TOKEN, Type.DELETE_DELEGATION_TOKEN
_SUBJECTS: Final[dict[type[Message], Subject]] = {
    RemoveTopicRecord: (Type.DELETE_TOPIC,),
    ClientQuotaRecord: (Type.UPDATE_CLIENT_QUOTA,),
    UserScramCredentialRecord: (Type.UPDATE_CLIENT_QUOTA,),
    RemoveUserScramCredentialRecord: (Type.UPDATE_CLIENT_QUOTA,),
    ProducerIdsRecord: (Type.UPDATE_PRODUCER_ID,),
    AccessControlEntryRecord: _ACLS,
    RemoveAccessControlEntryRecord: _ACLS,
    DelegationTokenRecord: _TOKENS,
    RemoveDelegationTokenRecord: _TOKENS,
}


class Change(NamedTuple):
    """A metadata record that dual write has to mirror to ZooKeeper. Its time is by the clock of `epoch`'s leader."""

    offset: int
    epoch: int
    timestamp_ms: int
    subject: Subject


def subject_of(record: Message) -> Subject | None:
    """Return the topic or the kinds of ZooKeeper writes that a record affects; None if ZooKeeper is unaffected."""
    match record:
        case TopicRecord() | PartitionRecord():
            return record.topic_id
        case PartitionChangeRecord():
            lists = (record.isr, record.replicas, record.adding_replicas, record.removing_replicas)
            is_mirrored = any(each is not None for each in lists) or record.leader != NO_LEADER_CHANGE
            return record.topic_id if is_mirrored else None
        case ConfigRecord(resource_type=ResourceType.TOPIC):
            return record.resource_name
        case ConfigRecord(resource_type=ResourceType.BROKER):
            return Type.UPDATE_BROKER_CONFIG, Type.DELETE_BROKER_CONFIG
    return _SUBJECTS.get(type(record))


class Unwritten:
    """Tracks the metadata changes that dual write may not have written to ZooKeeper yet.

    `changes` lists the changes after the offset in /migration, oldest first. `hidden` is the range of offsets whose
    records are unknown, because a snapshot was read instead.

    A change may need no write, such as a config that is set to its present value, and pykraft's controller then does
    not update /migration. So a missing write can only be found by comparing the znodes with the log. `differences` is
    the number of differences in the last comparison.
    """

    def __init__(self) -> None:
        self.changes: list[Change] = []
        self.hidden = range(0)
        self.differences = 0
        self.compared_s = 0.0
        self._stored_offset: int | None = None
        self._unmoved_since_s: float | None = None

    def hide(self, offsets: range) -> None:
        """Note that a snapshot has replaced the records at these offsets."""
        self.hidden = range(self.hidden.start if self.hidden else offsets.start, offsets.stop)
        self.changes = [each for each in self.changes if each.offset not in self.hidden]

    def reveal(self, changes: Sequence[Change]) -> None:
        """Add the changes fetched for `hidden`, the offset range known only from a snapshot, and clear that range."""
        self.changes, self.hidden = sorted([*changes, *self.changes], key=lambda each: each.offset), range(0)

    def forget_through(self, offset: int) -> None:
        """Note that ZooKeeper has all changes up to an offset."""
        self.changes = [each for each in self.changes if each.offset > offset]
        self.hidden = range(max(self.hidden.start, offset + 1), self.hidden.stop)

    def observe(self, stored_offset: int, now_s: float) -> None:
        """Mark the records through `stored_offset` as written, and track how long that offset has not moved.

        The offset must be read from /migration after the log. `now_s` is from the observer's own clock.
        """
        self.forget_through(stored_offset)
        if stored_offset != self._stored_offset or not (self.changes or self.hidden):
            self._stored_offset, self._unmoved_since_s, self.differences = stored_offset, None, 0
        if self._unmoved_since_s is None and (self.changes or self.hidden):
            self._unmoved_since_s = now_s

    def note_comparison(self, differences: int, offset: int, now_s: float) -> None:
        """Record how many differences a comparison of ZooKeeper with the log has found.

        If there are none, all records through `offset`, the log's end when the comparison began, count as written.
        """
        self.differences, self.compared_s = differences, now_s
        if not differences:
            self.forget_through(offset)
            self._unmoved_since_s = None

    def is_unmoved_since(self, time_s: float) -> bool:
        """Return whether /migration has not advanced since `time_s` although changes were pending."""
        return self._unmoved_since_s is not None and self._unmoved_since_s <= time_s

    @property
    def has_only_topics(self) -> bool:
        """Whether all pending changes concern known topics, so that only those topics' znodes need comparing."""
        return not self.hidden and not any(isinstance(each.subject, tuple) for each in self.changes)

    def topics(self, image: MetadataImage) -> set[str]:
        """Return the names of the topics whose changes ZooKeeper may lack; all topics if some records are unknown."""
        if self.hidden:
            return set(image.topics_by_name)
        subjects = {each.subject for each in self.changes}
        by_name = {subject for subject in subjects if isinstance(subject, str)}
        return by_name | {topic.name for id_, topic in image.topics_by_id.items() if id_ in subjects}

    def lacking(self, operations: Iterable[ZkOperation], image: MetadataImage) -> list[ZkOperation]:
        """Filter missing ZooKeeper writes down to those that correspond to pending metadata changes.

        Other differences may have been caused by another program.
        """
        writes = [operation for operation in operations if operation.ops]
        if self.hidden:
            return writes
        topics = self.topics(image)
        types = {type_ for each in self.changes if isinstance(each.subject, tuple) for type_ in each.subject}
        return [each for each in writes if each.type in types or paths.topic_of(each.ops[0].path) in topics]
