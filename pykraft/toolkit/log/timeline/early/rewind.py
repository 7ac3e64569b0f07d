"""Derives the cluster's state before a series of records from the snapshot that follows them.

A value that no record sets was already what the snapshot shows. A value that a record sets is unknown until that
record, unless it can have had only one other value: a broker that is unfenced was fenced.
"""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import compress
from operator import attrgetter, itemgetter, ne
from typing import Any, Final

from msgspec.structs import replace

from pykraft.core.image.fast_forward import CHANGE_FRAMES, CHANGE_HEAD
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import (
    NO_LEADER,
    BrokerRegistration,
    ConfigResource,
    ControllerRegistration,
    PartitionRegistration,
    ResourceType,
    ScramCredential,
    ScramKey,
    TopicImage,
    ZkMigrationState,
)
from pykraft.core.image.partition_merge import SHARED_MAX, shared
from pykraft.core.image.partition_tallies import PartitionKey
from pykraft.core.log.no_ops import NO_OP_VALUE
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.uuids import Uuid, uuid_to_text
from pykraft.toolkit.log.files.reader import LoggedBatch, decoded
from pykraft.toolkit.log.timeline.changes import RECOVERY_EPOCH_STEP
from pykraft.toolkit.log.timeline.partial_image import (
    UNKNOWN,
    UNKNOWN_ACL,
    UNKNOWN_INCARNATION,
    UNKNOWN_TEXT,
    UNKNOWN_TOKEN,
    PartialImage,
)

_IDS: Final = (UNKNOWN,)
_UNKNOWN_PARTITION: Final = PartitionRegistration(_IDS, _IDS, UNKNOWN, UNKNOWN, UNKNOWN, 0, _IDS, _IDS, (), _IDS, _IDS)
_UNKNOWN_BROKER: Final = BrokerRegistration(
    id=UNKNOWN,
    epoch=UNKNOWN,
    incarnation_id=UNKNOWN_INCARNATION,
    listeners=(),
    features=(),
    rack=None,
    fenced=True,
    in_controlled_shutdown=False,
    is_migrating_zk_broker=False,
    directories=(),
    registration_offset=UNKNOWN,
)
_REPLICA_LISTS: Final = "isr", "replicas", "adding_replicas", "removing_replicas"
_FIELDS: Final = *_REPLICA_LISTS, "leader", "leader_recovery_state", "directories", "elr", "last_known_elr"
_BITS: Final = {name: 1 << number for number, name in enumerate(_FIELDS)}
"""A set of a partition's fields is the sum of these bits, which is quick to compare for millions of records."""
_ALL_BITS: Final = sum(_BITS.values())
_REPLICA_BITS: Final = sum(_BITS[name] for name in _REPLICA_LISTS)
_USUAL_BITS: Final = _BITS["isr"] | _BITS["leader"]
_NO_CHANGE: Final = PartitionChangeRecord()
_VALUES: Final = attrgetter(*("eligible_leader_replicas" if name == "elr" else name for name in _FIELDS))
_UNCHANGED: Final = _VALUES(_NO_CHANGE)
_HEAD: Final = itemgetter(slice(CHANGE_HEAD.size))
_TAIL: Final = itemgetter(slice(CHANGE_HEAD.size, None))
_BULK_RECORDS: Final = 128
"""The number of records that are skipped at once if none of them shows anything new."""
_EARLIER_MIGRATION_STATES: Final = {
    ZkMigrationState.MIGRATION: ZkMigrationState.PRE_MIGRATION,
    ZkMigrationState.POST_MIGRATION: ZkMigrationState.MIGRATION,
}


@dataclass(slots=True)
class _Partition:
    """What the records show of a partition's first state. `bits` are the fields that they set."""

    bits: int = 0
    is_new: bool = False
    recovery_state: int = 0
    replica_count: int = 1

    def first_state(self, last: PartitionRegistration) -> PartitionRegistration:
        """Return the partition's state before the records, given that after them."""
        fields = {name: getattr(_UNKNOWN_PARTITION, name) for name, bit in _BITS.items() if self.bits & bit}
        if "replicas" in fields or last is _UNKNOWN_PARTITION:
            # A record that assigns directories must find as many replicas.
            fields |= {"replicas": shared(_IDS * self.replica_count), "directories": ()}
        if "leader_recovery_state" in fields:
            fields["leader_recovery_state"] = self.recovery_state
        return replace(last, leader_epoch=UNKNOWN, partition_epoch=UNKNOWN, **fields)


@dataclass(slots=True)
class _Broker:
    """What the records show of the registration that a broker had before them. `fields` are its first values."""

    epoch: int = UNKNOWN
    fields: dict[str, Any] = field(default_factory=dict)
    is_replaced: bool = False


class Rewind:
    """Notes which values a series of records sets. Memory use grows with the cluster, not with the series."""

    def __init__(self) -> None:
        self._image = PartialImage()
        self._partitions = defaultdict[PartitionKey, _Partition](_Partition)
        self._brokers = defaultdict[int, _Broker](_Broker)
        self._serving_brokers: set[int] = set()
        self._new_ids: set[Uuid] = set()
        """The ids of the topics and ACLs that the records create."""
        self._new_names: set[str] = set()
        self._old_names: set[str] = set()
        self._removed_topics: set[Uuid] = set()
        self._migration_state: ZkMigrationState | None = None
        self._begins_in_transaction: bool | None = None
        # An encoded PartitionChangeRecord has a head, which names the partition, and a tail with the changed fields.
        self._bits_by_head: dict[bytes, int] = {}
        self._bits_by_tail: dict[bytes, int] = {}
        self._usual_heads = {_HEAD(NO_OP_VALUE)}
        """The heads of the partitions whose ISR and leader are both noted."""
        self._usual_tails = {_TAIL(NO_OP_VALUE)}
        """The tails that set nothing but the ISR and the leader."""

    def add(self, logged: LoggedBatch, last: int) -> None:
        """Note the records of a batch up to offset `last`. Raises RecordError."""
        header, values, control_types = logged.batch
        if control_types:
            return
        for first in range(0, len(values), _BULK_RECORDS):
            some = values[first : first + _BULK_RECORDS]
            if not (self._usual_heads.issuperset(map(_HEAD, some)) and self._usual_tails.issuperset(map(_TAIL, some))):
                self._add_each(zip(range(header.base_offset + first, last + 1), some, strict=False), logged)

    def _add_each(self, records: Iterable[tuple[int, bytes]], logged: LoggedBatch) -> None:
        noted, changed, size = self._bits_by_head.get, self._bits_by_tail.get, CHANGE_HEAD.size
        for offset, value in records:
            old_bits, bits = noted(value[:size]), changed(value[size:], -1)
            if (old_bits is not None and old_bits | bits == old_bits) or value == NO_OP_VALUE:
                continue
            is_change = value[:3] in CHANGE_FRAMES
            if is_change and bits | _USUAL_BITS == _USUAL_BITS:
                self._change_partition(value[:size], bits, offset)
                continue
            record: Any = decoded(value, logged.path, offset, logged.position_of(offset))
            if is_change:
                self._change_partition(value[:size], self._bits_of(record, value[size:]), offset, record)
            else:
                self._note_topic(record, offset)
                self._note_broker(record)
                self._note_other(record)

    def image(self, snapshot: MetadataImage, offset: int, *, is_adjacent: bool) -> PartialImage:
        """Return the image at `offset`, just before the records.

        Unless the snapshot `is_adjacent` to the last record, it supplies only the names of the topics.
        """
        image, last = self._image, snapshot if is_adjacent else MetadataImage()
        self._add_topics(snapshot, last)
        image.brokers = dict(last.brokers)
        for key, broker in self._brokers.items():
            known = None if broker.is_replaced else last.brokers.get(key)
            image.brokers[key] = replace(known or _UNKNOWN_BROKER, id=key, epoch=broker.epoch, **broker.fields)
        for resource, values in last.configs.items():
            if not self._is_of_new_topic(resource):
                image.configs[resource] = values | image.configs.get(resource, {})
        image.features = last.features | image.features
        image.zk_migration_state = last.zk_migration_state if self._migration_state is None else self._migration_state
        if self._begins_in_transaction:
            image.apply(BeginTransactionRecord(), offset, 0)
        image.offset = offset
        return image

    def _add_topics(self, snapshot: MetadataImage, last: MetadataImage) -> None:
        image = self._image
        mentioned = {topic_id for topic_id, _ in self._partitions} | self._removed_topics
        for key in sorted((last.topics_by_id.keys() | mentioned) - self._new_ids):
            name = snapshot.topics_by_id[key].name if key in snapshot.topics_by_id else uuid_to_text(key)
            states = dict(last.topics_by_id[key].partitions) if key in last.topics_by_id else {}
            image.topics_by_id[key] = image.topics_by_name[name] = TopicImage(name, key, states)
        for name in self._old_names:
            image.add_topic_name(name)
        for (key, number), partition in self._partitions.items():
            if key not in self._new_ids:
                states = image.topics_by_id[key].partitions
                if partition.is_new:
                    states.pop(number, None)
                else:
                    states[number] = partition.first_state(states.get(number, _UNKNOWN_PARTITION))

    def _bits_of(self, record: PartitionChangeRecord, tail: bytes) -> int:
        """Return and cache the fields that a record sets, and note the brokers that it shows to be running."""
        if len(self._bits_by_tail) >= SHARED_MAX:
            self._bits_by_tail.clear()
            self._usual_tails = {_TAIL(NO_OP_VALUE)}
        bits = self._bits_by_tail[tail] = sum(
            compress(_BITS.values(), map(ne, _VALUES(record), _UNCHANGED, strict=True))
        )
        if bits | _USUAL_BITS == _USUAL_BITS:
            self._usual_tails.add(tail)
        if record.leader != NO_LEADER:
            self._serving_brokers.update((record.leader, *(record.isr or ())))
        return bits

    def _change_partition(
        self, head: bytes, bits: int, offset: int, record: PartitionChangeRecord = _NO_CHANGE
    ) -> None:
        """Note the fields that a change sets. The `record` is needed only for others than the ISR and the leader."""
        _, number, topic_id = CHANGE_HEAD.unpack(head)
        key = topic_id, number
        partition = _Partition(_ALL_BITS) if topic_id in self._new_ids else self._partitions[key]
        new_bits = bits & ~partition.bits
        self._bits_by_head[head] = partition.bits = partition.bits | bits
        if partition.bits & _USUAL_BITS == _USUAL_BITS:
            self._usual_heads.add(head)
        if new_bits & _REPLICA_BITS:
            self._image.replicas_known_from[key] = offset
        if new_bits & _BITS["leader_recovery_state"]:
            partition.recovery_state = int(not record.leader_recovery_state)
        if record.directories and not partition.bits & _BITS["replicas"]:
            partition.replica_count = len(record.directories)

    def _note_topic(self, record: Any, offset: int) -> None:
        match type(record).__name__:
            case "TopicRecord":
                self._new_ids.add(record.topic_id)
                self._new_names.add(record.name)
            case "RemoveTopicRecord":
                self._removed_topics.add(record.topic_id)
            case "PartitionRecord" if record.topic_id not in self._new_ids:
                key = record.topic_id, record.partition_id
                partition = self._partitions[key]
                is_recovered = record.leader_epoch >= RECOVERY_EPOCH_STEP
                if partition.bits or is_recovered:
                    self._image.replicas_known_from[key] = offset
                else:
                    partition.is_new = True
                partition.bits = _ALL_BITS
            case "ClearElrRecord" if record.topic_name and record.topic_name not in self._new_names:
                self._old_names.add(record.topic_name)
            case "ConfigRecord":
                self._note_config(ConfigResource(record.resource_type, record.resource_name), record.name, offset)

    def _note_config(self, resource: ConfigResource, name: str, offset: int) -> None:
        if not self._is_of_new_topic(resource):
            self._image.configs.setdefault(resource, {})[name] = UNKNOWN_TEXT
            self._image.configs_known_from.setdefault((resource, name), offset)
            if resource.type == ResourceType.TOPIC:
                self._old_names.add(resource.name)

    def _is_of_new_topic(self, resource: ConfigResource) -> bool:
        return resource.type == ResourceType.TOPIC and resource.name in self._new_names

    def _note_broker(self, record: Any) -> None:
        match type(record).__name__:
            case "RegisterBrokerRecord":
                self._end_registration(record.broker_id, is_running=not record.fenced)
            case "UnregisterBrokerRecord":
                self._change_broker(record.broker_id, record.broker_epoch, {})
                self._end_registration(record.broker_id, is_running=False)
            case "FenceBrokerRecord":
                self._change_broker(record.id, record.epoch, {"fenced": False})
            case "UnfenceBrokerRecord":
                self._change_broker(record.id, record.epoch, {"fenced": True})
            case "BrokerRegistrationChangeRecord":
                earlier: dict[str, Any] = {"fenced": record.fenced < 0} if record.fenced else {}
                if record.in_controlled_shutdown:
                    earlier |= {"fenced": False, "in_controlled_shutdown": False}
                if record.log_dirs:
                    earlier["directories"] = ()
                if record.cordoned_log_dirs is not None:
                    earlier["cordoned_directories"] = None
                self._change_broker(record.broker_id, record.broker_epoch, earlier)

    def _change_broker(self, key: int, epoch: int, earlier: dict[str, Any]) -> None:
        broker = self._brokers[key]
        if not broker.is_replaced:
            broker.epoch, broker.fields = epoch, earlier | broker.fields

    def _end_registration(self, key: int, *, is_running: bool) -> None:
        broker = self._brokers[key]
        broker.fields.setdefault("fenced", not is_running and key not in self._serving_brokers)
        broker.is_replaced = True

    def _note_other(self, record: Any) -> None:
        image = self._image
        match type(record).__name__:
            case "ClientQuotaRecord":
                entity = tuple(sorted((each.entity_type, each.entity_name) for each in record.entity))
                image.client_quotas.setdefault(entity, {})[record.key] = UNKNOWN
            case "FeatureLevelRecord":
                image.features[record.name] = UNKNOWN
            case "ZkMigrationStateRecord" if self._migration_state is None:
                self._migration_state = _EARLIER_MIGRATION_STATES.get(record.zk_migration_state, ZkMigrationState.NONE)
            case "AccessControlEntryRecord":
                self._new_ids.add(record.id)
            case "RemoveAccessControlEntryRecord" if record.id not in self._new_ids:
                image.acls[record.id] = UNKNOWN_ACL
            case "RemoveUserScramCredentialRecord":
                image.scram[ScramKey(record.mechanism, record.name)] = ScramCredential(b"", b"", b"", UNKNOWN)
            case "DelegationTokenRecord" | "RemoveDelegationTokenRecord":
                image.delegation_tokens[record.token_id] = UNKNOWN_TOKEN
            case "UnregisterControllerRecord":
                key = record.controller_id
                image.controllers[key] = ControllerRegistration(
                    key, UNKNOWN_INCARNATION, zk_migration_ready=False, listeners=(), features=()
                )
            case "BeginTransactionRecord" | "EndTransactionRecord" | "AbortTransactionRecord" if (
                self._begins_in_transaction is None
            ):
                self._begins_in_transaction = not isinstance(record, BeginTransactionRecord)
