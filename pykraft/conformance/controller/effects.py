"""Detects changes that the controller has acknowledged but not written to its metadata log.

The report groups the cases that fail because of such a change under one cause.
"""

from typing import Any, Final

from pykraft.conformance.controller.metadata_log import MetadataLog
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.message import Message
from pykraft.protocol.messages.alter_partition_request import AlterPartitionRequestData
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData
from pykraft.protocol.messages.create_topics_request import CreateTopicsRequestData
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.fence_broker_record import FenceBrokerRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.unfence_broker_record import UnfenceBrokerRecord

NOT_REGISTERED: Final = "the RegisterBrokerRecord of a registration is not in the metadata log"
NOT_UNREGISTERED: Final = "the UnregisterBrokerRecord of an UnregisterBroker is not in the metadata log"
NOT_UNFENCED: Final = "the BrokerRegistrationChangeRecord of an unfencing is not in the metadata log"
NOT_CREATED: Final = "the TopicRecord of a new topic is not in the metadata log"
NOT_DELETED: Final = "the RemoveTopicRecord of a DeleteTopics is not in the metadata log"
NOT_FENCED: Final = "the BrokerRegistrationChangeRecord of a fencing is not in the metadata log"
NO_ISR_CHANGE: Final = "the PartitionChangeRecord of an ISR change is not in the metadata log"
STILL_LEADS: Final = "no PartitionChangeRecord takes the leaderships from a fenced broker"
_SET_UP: Final = (NOT_REGISTERED, NOT_UNFENCED, NOT_CREATED)
"""The failure causes that mean that the log lacks a broker registration, an unfencing or a topic creation.

Nearly every case makes these changes, so they are blamed only if the failed case has read the metadata log.
"""
_FENCE: Final = 1
"""The value of Fenced in a BrokerRegistrationChangeRecord; -1 unfences."""

Effect = tuple[str, object]
"""A change that the controller has acknowledged, as a pair (cause, subject).

The cause is reported if the metadata log lacks the change. The subject is a broker id, topic name or topic id.
"""


class Effects:
    """The changes that the controller has acknowledged during one case."""

    def __init__(self) -> None:
        self.has_read_log = False
        self._acknowledged: list[Effect] = []
        self._epochs: dict[int, int] = {}

    @property
    def may_explain(self) -> bool:
        """Whether the case could have failed because the metadata log lacks an acknowledged change."""
        return any(self.has_read_log or cause not in _SET_UP for cause, _ in self._acknowledged)

    def note(self, request: Message, response: Any) -> None:
        """Keep the changes that a response acknowledges."""
        add = self._acknowledged.append
        match request:
            case FetchRequestData():
                self.has_read_log = True
            case BrokerRegistrationRequestData() if not response.error_code:
                add((NOT_REGISTERED, request.broker_id))
                self._epochs[request.broker_id] = response.broker_epoch
            case BrokerHeartbeatRequestData() if request.broker_epoch != self._epochs.get(
                request.broker_id, request.broker_epoch
            ):
                pass  # The response is a rejection, even if it lacks its error code.
            case BrokerHeartbeatRequestData() if not response.error_code:
                was_unfenced = (NOT_UNFENCED, request.broker_id) in self._acknowledged
                if was_unfenced and (request.want_fence or response.is_fenced):
                    add((NOT_FENCED, request.broker_id))
                elif not was_unfenced and not response.is_fenced:
                    add((NOT_UNFENCED, request.broker_id))
            case CreateTopicsRequestData() if not request.validate_only:
                self._acknowledged += [(NOT_CREATED, each.name) for each in response.topics if not each.error_code]
            case AlterPartitionRequestData() if not response.error_code:
                for requested, topic in zip(request.topics, response.topics, strict=False):
                    pairs = zip(requested.partitions, topic.partitions, strict=False)
                    if any(not new.error_code and new.partition_epoch > old.partition_epoch for old, new in pairs):
                        add((NO_ISR_CHANGE, requested.topic_id))

    def missing(self, log: MetadataLog, *, has_read_log: bool) -> str | None:
        """Describe the first acknowledged change that `log` lacks, or return None.

        A fenced broker that still leads a partition is reported too. The result is None if the log's snapshot has one
        of the changes. `has_read_log` says whether the failed case itself has read the log.
        """
        recorded = _recorded_effects(log)
        # A snapshot has only the outcome of the changes before it.
        last_in_snapshot = -1 if log.snapshot is None else log.snapshot.end_offset - 1
        if any(
            each.offset <= last_in_snapshot and effect_of(each.message) in self._acknowledged for each in log.records
        ):
            return None
        for effect in self._acknowledged:
            if effect not in recorded and (has_read_log or effect[0] not in _SET_UP):
                return effect[0]
        fenced = {key for cause, key in self._acknowledged if cause == NOT_FENCED}
        return STILL_LEADS if fenced & _fenced_leaders(log.image) else None


def _recorded_effects(log: MetadataLog) -> set[Effect | None]:
    """Return the changes that the log has, in records of their own or as part of a whole registration or partition."""
    recorded: set[Effect | None] = set()
    registered: set[tuple[int, int]] = set()
    for record in log.records:
        recorded.add(effect_of(record.message))
        match record.message:
            case RegisterBrokerRecord(broker_id=broker_id, broker_epoch=epoch, fenced=is_fenced):
                if not is_fenced:
                    recorded.add((NOT_UNFENCED, broker_id))
                elif (broker_id, epoch) in registered and (NOT_UNFENCED, broker_id) in recorded:
                    recorded.add((NOT_FENCED, broker_id))
                registered.add((broker_id, epoch))
            case PartitionRecord(topic_id=topic_id, partition_epoch=epoch) if epoch > 0:
                recorded.add((NO_ISR_CHANGE, topic_id))
    return recorded


def effect_of(record: Message) -> Effect | None:
    """Return the kind and subject of a record's change, for matching with acknowledged requests; None if untracked."""
    match record:
        case RegisterBrokerRecord():
            return NOT_REGISTERED, record.broker_id
        case BrokerRegistrationChangeRecord() if record.fenced:
            return NOT_FENCED if record.fenced == _FENCE else NOT_UNFENCED, record.broker_id
        case FenceBrokerRecord() | UnfenceBrokerRecord():
            return NOT_FENCED if isinstance(record, FenceBrokerRecord) else NOT_UNFENCED, record.id
        case TopicRecord():
            return NOT_CREATED, record.name
        case PartitionChangeRecord():
            return NO_ISR_CHANGE, record.topic_id
    return None


def fenced_since(log: MetadataLog, offset: int) -> set[object]:
    """Return the ids of the brokers that are fenced by records from `offset` on.

    Heartbeat responses do not reveal such a fencing.
    """
    effects = (effect_of(record.message) for record in log.records if record.offset >= offset)
    return {effect[1] for effect in effects if effect is not None and effect[0] == NOT_FENCED}


def _fenced_leaders(image: MetadataImage) -> set[int]:
    leaders = {each.leader for topic in image.topics_by_id.values() for each in topic.partitions.values()}
    return {key for key in leaders if key in image.brokers and image.brokers[key].fenced}
