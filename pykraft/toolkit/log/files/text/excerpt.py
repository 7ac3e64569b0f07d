"""Makes an incomplete log dump (an excerpt) replayable, even if it refers to unknown brokers, topics or partitions.

Unknown brokers and topics get placeholder records in a snapshot that precedes the excerpt. An unknown partition is
created as soon as the records have revealed its leader and ISR. Other records that cannot be applied are left out.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from operator import attrgetter
from typing import Any, Final, NamedTuple

from pykraft.core.image.errors import ReplayError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import NO_LEADER, NO_LEADER_CHANGE, TopicPartition
from pykraft.core.log.no_ops import NO_OP_VALUE
from pykraft.protocol.record_frame import decode_record, encode_record
from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.fence_broker_record import FenceBrokerRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.unfence_broker_record import UnfenceBrokerRecord
from pykraft.protocol.records.unregister_broker_record import UnregisterBrokerRecord
from pykraft.protocol.uuids import Uuid, uuid_to_text
from pykraft.toolkit.log.files.text.parser import UNKNOWN, TextRecord

_EPOCH_FIELDS: Final[dict[type, tuple[str, str]]] = {
    BrokerRegistrationChangeRecord: ("broker_id", "broker_epoch"),
    UnregisterBrokerRecord: ("broker_id", "broker_epoch"),
    FenceBrokerRecord: ("id", "epoch"),
    UnfenceBrokerRecord: ("id", "epoch"),
}
"""The records that change a registration, with the names of their broker id and broker epoch."""


class EarlyChange(NamedTuple):
    """A change to a partition whose previous state the log excerpt does not show. `fields` has the new values."""

    offset: int
    timestamp_ms: int
    topic: str
    partition: int
    fields: dict[str, Any]


class Excerpt:
    """Repairs the records of an incomplete dump, in order, so that they can be replayed.

    `stand_ins` are placeholder records for `unknown_brokers` and `unknown_topics`, to be put in a preceding snapshot.
    `unknown_partitions` lack their creation, and `early_changes` are their changes before their state is known.
    `left_out` counts other records that cannot be applied. `misses_changes` means that a change of a broker or
    partition is provably missing, and `had_running_broker` that some broker was unfenced.
    """

    def __init__(self, records: Sequence[TextRecord], *, lacks_beginning: bool) -> None:
        self.stand_ins: list[bytes] = []
        self.unknown_brokers: list[int] = []
        self.unknown_topics = self.left_out = 0
        self.unknown_partitions: dict[TopicPartition, dict[str, Any]] = {}
        self.early_changes: list[EarlyChange] = []
        self.misses_changes = self.had_running_broker = False
        self._image = MetadataImage()
        self._holders = defaultdict[TopicPartition, dict[int, None]](dict)
        self._stopping: dict[int, int] = {}
        """Maps a batch number to the one broker that is fenced, shut down or unregistered in that batch."""
        self._survey(records)
        if lacks_beginning:
            self._stand_in(each for _, each in _messages(records))

    @property
    def is_plausible(self) -> bool:
        """Whether the replayed state has a registered broker, and every topic has consecutive partitions from 0."""
        partitions = (each.partitions for each in self._image.topics_by_id.values())
        return bool(self._image.brokers) and all(max(each, default=0) == len(each) - 1 for each in partitions)

    @property
    def open_transaction(self) -> int | None:
        """The start offset of the metadata transaction that is open after the records so far, or None."""
        return self._image.transaction_start_offset

    def repaired(self, record: TextRecord) -> TextRecord:
        """Adjust a record so that it applies after the earlier ones. If that is impossible, its value becomes None."""
        if record.control_type is not None or record.value in (None, NO_OP_VALUE):
            return record
        message, version = decode_record(record.value or b"")
        self.misses_changes |= self._contradicts(message)
        if isinstance(message, PartitionChangeRecord) and self._is_unknown(message):
            if (first := self._first_state(record, message)) is None:
                return record._replace(value=None)
            message, version = first, 0
        elif type(message) in _EPOCH_FIELDS:  # A registration may be among the missing records.
            id_field, epoch_field = _EPOCH_FIELDS[type(message)]
            if (known := self._image.brokers.get(getattr(message, id_field))) is not None:
                setattr(message, epoch_field, known.epoch)
        try:
            self._image.apply(message, record.offset, record.epoch)
        except ReplayError:
            self.left_out += 1
            return record._replace(value=None)
        self.had_running_broker = self.had_running_broker or not all(e.fenced for e in self._image.brokers.values())
        return record._replace(value=encode_record(message, version))

    def _contradicts(self, message: Any) -> bool:
        brokers = self._image.brokers
        if type(message) in _EPOCH_FIELDS:
            key, epoch = attrgetter(*_EPOCH_FIELDS[type(message)])(message)
            return (
                key not in brokers
                or brokers[key].epoch != epoch
                or (getattr(message, "fenced", 0) < 0 and not brokers[key].fenced)
            )
        if not isinstance(message, PartitionRecord | PartitionChangeRecord):
            return False
        old = self._image.partition(message.topic_id, message.partition_id)
        joining = {*(message.isr or ())} - {*(old.isr if old else ())}
        return (old is None and isinstance(message, PartitionChangeRecord)) or any(
            each not in brokers or (brokers[each].fenced and not brokers[each].is_migrating_zk_broker)
            for each in joining
        )

    def _is_unknown(self, change: PartitionChangeRecord) -> bool:
        return self._image.partition(change.topic_id, change.partition_id) is None

    def _first_state(self, record: TextRecord, change: PartitionChangeRecord) -> PartitionRecord | None:
        key = TopicPartition(change.topic_id, change.partition_id)
        known, fields = self.unknown_partitions.setdefault(key, {}), fields_set_by(change)
        known |= fields
        if known.get("leader") == NO_LEADER and "isr" not in known and record.batch in self._stopping:
            known["isr"] = [self._stopping[record.batch]]  # The last replica in sync stays in the ISR.
        if "leader" not in known and len(known.get("isr", ())) == 1:
            known["leader"] = known["isr"][0]
        topic, replicas = self._image.topics_by_id.get(key.topic_id), known.get("replicas") or [*self._holders[key]]
        if topic is not None and replicas and "leader" in known and "isr" in known:
            state = {**known, "replicas": replicas}
            return PartitionRecord(key.partition, key.topic_id, leader_epoch=UNKNOWN, partition_epoch=0, **state)
        name = uuid_to_text(key.topic_id) if topic is None else topic.name
        if fields:
            self.early_changes.append(EarlyChange(record.offset, record.timestamp_ms, name, key.partition, fields))
        return None

    def _survey(self, records: Sequence[TextRecord]) -> None:
        """Infer each partition's replicas from the brokers that its changes mention before its first reassignment."""
        reassigned = set[TopicPartition]()
        for batch, pairs in groupby(_messages(records), lambda pair: pair[0]):
            messages = [message for _, message in pairs]
            stopping = {getattr(change, _EPOCH_FIELDS[type(change)][0]) for change in messages if _stops(change)}
            if len(stopping) == 1:
                self._stopping[batch] = min(stopping)
            for change in messages:
                if isinstance(change, PartitionChangeRecord):
                    key = TopicPartition(change.topic_id, change.partition_id)
                    if change.replicas is not None:
                        reassigned.add(key)
                    named = [change.leader, *(change.isr or ()), self._stopping.get(batch, NO_LEADER)]
                    if key not in reassigned:
                        self._holders[key] |= dict.fromkeys(one for one in named if one >= 0)

    def _stand_in(self, messages: Iterable[Any]) -> None:
        """Create placeholders for the brokers and topics that records refer to before any record creates them."""
        topics, brokers, changed = (
            dict[Uuid, TopicRecord | None](),
            dict[int, RegisterBrokerRecord | None](),
            set[int](),
        )
        for message in messages:
            if isinstance(message, TopicRecord):
                topics.setdefault(message.topic_id, None)
            elif isinstance(message, PartitionRecord | PartitionChangeRecord | RemoveTopicRecord):
                topics.setdefault(message.topic_id, TopicRecord(uuid_to_text(message.topic_id), message.topic_id))
                named = (
                    ()
                    if isinstance(message, RemoveTopicRecord)
                    else (message.leader, *(message.replicas or ()), *(message.isr or ()))
                )
                for key in (one for one in named if one >= 0 and one not in brokers):
                    brokers[key] = RegisterBrokerRecord(broker_id=key, broker_epoch=UNKNOWN, fenced=False)
            elif isinstance(message, RegisterBrokerRecord):
                brokers.setdefault(message.broker_id, None)
                changed.add(message.broker_id)
            elif type(message) in _EPOCH_FIELDS:
                key, epoch = attrgetter(*_EPOCH_FIELDS[type(message)])(message)
                if key not in changed:
                    was_fenced = isinstance(message, UnfenceBrokerRecord) or getattr(message, "fenced", 0) < 0
                    brokers[key] = RegisterBrokerRecord(broker_id=key, broker_epoch=epoch, fenced=was_fenced)
                changed.add(key)
        self.unknown_brokers = sorted(key for key, message in brokers.items() if message is not None)
        self.unknown_topics = sum(message is not None for message in topics.values())
        for message in filter(None, (*brokers.values(), *topics.values())):
            self._image.apply(message, -1, 0)
            self.stand_ins.append(encode_record(message, 0))


def _messages(records: Iterable[TextRecord]) -> Iterator[tuple[int, Any]]:
    """Yield (batch number, decoded message) for each readable metadata record except NoOpRecords."""
    for each in records:
        if each.control_type is None and each.value is not None and each.value != NO_OP_VALUE:
            yield each.batch, decode_record(each.value).message


def _stops(message: Any) -> bool:
    if isinstance(message, BrokerRegistrationChangeRecord):
        return message.fenced > 0 or message.in_controlled_shutdown > 0
    return isinstance(message, FenceBrokerRecord | UnregisterBrokerRecord)


def fields_set_by(change: PartitionChangeRecord | PartitionRecord) -> dict[str, Any]:
    """Return the leader, ISR, replica lists and recovery state that a record sets, by PartitionRecord field name."""
    lists = {name: getattr(change, name) for name in ("isr", "replicas", "adding_replicas", "removing_replicas")}
    leader = {} if change.leader == NO_LEADER_CHANGE else {"leader": change.leader}
    recovering = {"leader_recovery_state": change.leader_recovery_state} if change.leader_recovery_state >= 0 else {}
    return leader | {name: value for name, value in lists.items() if value is not None} | recovering
