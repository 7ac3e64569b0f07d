"""The metadata image: the cluster as replayed from records.

One writer applies records in order. Sources: metadata/src/main/java/org/apache/kafka/image/ and .../controller/
(the replay methods of the control managers).
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, Final

import msgspec

from pykraft.core.image.delta import MetadataDelta, TopicDelta
from pykraft.core.image.errors import ReplayError
from pykraft.core.image.metadata_version import ELR_VERSION, FEATURE_NAME, MINIMUM_VERSION, MetadataVersion
from pykraft.core.image.model import (
    NO_PRODUCER_IDS,
    Acl,
    BrokerRegistration,
    ConfigResource,
    ControllerRegistration,
    DelegationToken,
    Endpoint,
    FeatureRange,
    PartitionRegistration,
    ProducerIds,
    QuotaEntity,
    ResourceType,
    ScramCredential,
    ScramKey,
    TopicImage,
    ZkMigrationState,
)
from pykraft.core.image.partition_merge import change_partition, merge_partition, new_partition
from pykraft.core.image.partition_tallies import PartitionTallies
from pykraft.protocol.records.abort_transaction_record import AbortTransactionRecord
from pykraft.protocol.records.access_control_entry_record import AccessControlEntryRecord
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.clear_elr_record import ClearElrRecord
from pykraft.protocol.records.client_quota_record import ClientQuotaRecord
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.delegation_token_record import DelegationTokenRecord
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.fence_broker_record import FenceBrokerRecord
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.producer_ids_record import ProducerIdsRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.register_controller_record import RegisterControllerRecord
from pykraft.protocol.records.remove_access_control_entry_record import RemoveAccessControlEntryRecord
from pykraft.protocol.records.remove_delegation_token_record import RemoveDelegationTokenRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.unfence_broker_record import UnfenceBrokerRecord
from pykraft.protocol.records.unregister_broker_record import UnregisterBrokerRecord
from pykraft.protocol.records.unregister_controller_record import UnregisterControllerRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.protocol.uuids import Uuid, uuid_to_text


class MetadataImage(PartitionTallies):
    """The cluster's metadata at `offset` (the last applied record, −1 when there is none).

    `structure_offset` is the offset of the last metadata record other than a PartitionChangeRecord, ProducerIdsRecord
    or NoOpRecord. The image is read-only for all but the writer, which calls `apply` for each record and `take_delta`
    to publish.
    """

    def __init__(self) -> None:
        super().__init__()
        self.offset = -1
        self.structure_offset = -1
        self.epoch = 0
        self.features: dict[str, int] = {}
        self.zk_migration_state = ZkMigrationState.NONE
        self.brokers: dict[int, BrokerRegistration] = {}
        self.controllers: dict[int, ControllerRegistration] = {}
        self.topics_by_id: dict[Uuid, TopicImage] = {}
        self.topics_by_name: dict[str, TopicImage] = {}
        self.configs: dict[ConfigResource, dict[str, str]] = {}
        self.client_quotas: dict[QuotaEntity, dict[str, float]] = {}
        self.producer_ids = NO_PRODUCER_IDS
        self.acls: dict[Uuid, Acl] = {}
        self.scram: dict[ScramKey, ScramCredential] = {}
        self.delegation_tokens: dict[str, DelegationToken] = {}
        self.transaction_name: str | None = None
        self.transaction_start_offset: int | None = None
        self._acl_ids: dict[str, dict[Uuid, None]] | None = None
        """The ids of the ACLs by resource name, from the first call of `acls_named` on."""
        self._delta = MetadataDelta()
        self._delta_before_transaction: MetadataDelta | None = None

    def __repr__(self) -> str:
        return (
            f"<MetadataImage offset={self.offset} brokers={len(self.brokers)} topics={len(self.topics_by_id)}"
            f" partitions={self.partition_count} metadata.version={self.metadata_version.text}>"
        )

    @property
    def metadata_version(self) -> MetadataVersion:
        """The finalized metadata.version; 3.0-IV1 while no FeatureLevelRecord was seen."""
        return MetadataVersion(self.features.get(FEATURE_NAME, MINIMUM_VERSION))

    @property
    def is_elr_enabled(self) -> bool:
        """Whether partitions keep eligible leader replicas (KIP-966)."""
        return self.features.get(ELR_VERSION, 0) > 0

    @property
    def in_transaction(self) -> bool:
        return self.transaction_start_offset is not None

    @property
    def transaction_changes(self) -> MetadataDelta | None:
        """The changes of the open transaction so far, or None if no transaction is open."""
        return self._delta if self.in_transaction else None

    @property
    def changing_brokers(self) -> Collection[int]:
        """The brokers that have changed since the last `take_delta`, or in the open transaction."""
        return self._delta.brokers

    @property
    def last_stable_offset(self) -> int:
        """The last offset outside an open transaction."""
        return self.offset if self.transaction_start_offset is None else self.transaction_start_offset - 1

    @property
    def stable_zk_migration_state(self) -> ZkMigrationState:
        """The migration state without the changes of an open transaction."""
        if self.in_transaction and self._delta.zk_migration_state is not None:
            return self._delta.zk_migration_state
        return self.zk_migration_state

    @property
    def has_finalized_migration(self) -> bool:
        """Whether the metadata shows that a migration from ZooKeeper was finalized.

        Snapshots of Kafka 4 have no migration state, but keep a broker that was left in ZooKeeper mode. Only Kafka 3.4
        has such a broker without a state during a migration. A later metadata.version rules that out, and so does a
        broker of Kafka 4. Without a broker in ZooKeeper mode, such a snapshot shows no trace of the migration.
        """
        state, brokers = self.stable_zk_migration_state, self.brokers.values()
        if state is not ZkMigrationState.NONE or not any(each.is_migrating_zk_broker for each in brokers):
            return state is ZkMigrationState.POST_MIGRATION
        return self.metadata_version > MetadataVersion.IBP_3_4_IV0 or any(
            feature.name == FEATURE_NAME and feature.max_version >= MetadataVersion.IBP_4_0_IV3
            for broker in brokers
            for feature in broker.features
        )

    @property
    def is_blank(self) -> bool:
        """Whether there is no metadata at all, as in a new cluster."""
        return (
            self.zk_migration_state is ZkMigrationState.NONE
            and self.producer_ids == NO_PRODUCER_IDS
            and not (
                self.features
                or self.brokers
                or self.controllers
                or self.topics_by_id
                or self.configs
                or self.client_quotas
                or self.acls
                or self.scram
                or self.delegation_tokens
            )
        )

    def partition(self, topic_id: Uuid, partition: int) -> PartitionRegistration | None:
        topic = self.topics_by_id.get(topic_id)
        return None if topic is None else topic.partitions.get(partition)

    def topic_configs(self, name: str) -> Mapping[str, str]:
        return self.configs.get(ConfigResource(ResourceType.TOPIC, name), {})

    def acls_named(self, names: Iterable[str]) -> dict[Uuid, Acl]:
        """Return the ACLs that have one of these resource names, by id."""
        if (ids := self._acl_ids) is None:
            ids = {}
            for acl_id, acl in self.acls.items():
                ids.setdefault(acl.resource_name, {})[acl_id] = None
            self._acl_ids = ids
        return {acl_id: self.acls[acl_id] for name in names for acl_id in ids.get(name, ())}

    def take_delta(self) -> MetadataDelta | None:
        """Return the changes since the last call, or None. An open transaction's changes are held until its end."""
        if self.in_transaction:
            delta, self._delta_before_transaction = self._delta_before_transaction, None
        else:
            delta, self._delta = self._delta, MetadataDelta()
        return None if delta is None or delta.is_empty else delta

    def apply(self, record: Any, offset: int, epoch: int) -> None:
        """Replay one metadata record (a generated record type).

        Raises ReplayError for a record that does not fit, such as a change to an unknown partition.
        """
        handler = _HANDLERS.get(type(record))
        if handler is None:
            raise ReplayError(f"offset {offset}: no replay for {type(record).__name__}")
        handler(self, record, offset)
        self.offset, self.epoch = offset, epoch
        if type(record) not in _NON_STRUCTURAL_RECORDS:
            self.structure_offset = offset

    # -- cluster -------------------------------------------------------------------------------------------------

    def _register_broker(self, record: RegisterBrokerRecord, offset: int) -> None:
        self._set_broker(
            BrokerRegistration(
                id=record.broker_id,
                epoch=record.broker_epoch,
                incarnation_id=record.incarnation_id,
                listeners=tuple(Endpoint(e.name, e.host, e.port, e.security_protocol) for e in record.end_points),
                features=_features(record.features),
                rack=record.rack,
                fenced=record.fenced,
                in_controlled_shutdown=record.in_controlled_shutdown,
                is_migrating_zk_broker=record.is_migrating_zk_broker,
                directories=tuple(record.log_dirs),
                registration_offset=offset,
                cordoned_directories=_cordoned(record),
            )
        )

    def _register_controller(self, record: RegisterControllerRecord, offset: int) -> None:
        self._delta.controllers.setdefault(record.controller_id, self.controllers.get(record.controller_id))
        self.controllers[record.controller_id] = ControllerRegistration(
            id=record.controller_id,
            incarnation_id=record.incarnation_id,
            zk_migration_ready=record.zk_migration_ready,
            listeners=tuple(Endpoint(e.name, e.host, e.port, e.security_protocol) for e in record.end_points),
            features=_features(record.features),
        )

    def _unregister_controller(self, record: UnregisterControllerRecord, offset: int) -> None:
        controller = self.controllers.get(record.controller_id)
        if controller is None:
            raise ReplayError(f"offset {offset}: controller {record.controller_id} is not registered")
        self._delta.controllers.setdefault(controller.id, controller)
        del self.controllers[controller.id]

    def _unregister_broker(self, record: UnregisterBrokerRecord, offset: int) -> None:
        broker = self._known_broker(record.broker_id, record.broker_epoch, offset)
        self._delta.brokers.setdefault(broker.id, broker)
        del self.brokers[broker.id]

    def _change_broker(self, record: BrokerRegistrationChangeRecord, offset: int) -> None:
        broker = self._known_broker(record.broker_id, record.broker_epoch, offset)
        if record.fenced not in (-1, 0, 1) or record.in_controlled_shutdown not in (0, 1):
            raise ReplayError(
                f"offset {offset}: broker {broker.id} cannot change by fenced={record.fenced},"
                f" inControlledShutdown={record.in_controlled_shutdown}"
            )
        fenced = broker.fenced if record.fenced == 0 else record.fenced == 1
        shutting_down = broker.in_controlled_shutdown or record.in_controlled_shutdown == 1
        self._set_broker(
            msgspec.structs.replace(
                broker,
                fenced=fenced,
                in_controlled_shutdown=shutting_down,
                directories=tuple(record.log_dirs) or broker.directories,
                cordoned_directories=(
                    broker.cordoned_directories if record.cordoned_log_dirs is None else _cordoned(record)
                ),
            )
        )

    def _fence_broker(self, record: FenceBrokerRecord, offset: int) -> None:
        broker = self._known_broker(record.id, record.epoch, offset)
        self._set_broker(msgspec.structs.replace(broker, fenced=True))

    def _unfence_broker(self, record: UnfenceBrokerRecord, offset: int) -> None:
        broker = self._known_broker(record.id, record.epoch, offset)
        self._set_broker(msgspec.structs.replace(broker, fenced=False))

    def _known_broker(self, broker_id: int, epoch: int, offset: int) -> BrokerRegistration:
        broker = self.brokers.get(broker_id)
        if broker is None:
            raise ReplayError(f"offset {offset}: broker {broker_id} is not registered")
        if broker.epoch != epoch:
            raise ReplayError(f"offset {offset}: broker {broker_id} has epoch {broker.epoch}, not {epoch}")
        return broker

    def _set_broker(self, broker: BrokerRegistration) -> None:
        self._delta.brokers.setdefault(broker.id, self.brokers.get(broker.id))
        self.brokers[broker.id] = broker

    # -- topics --------------------------------------------------------------------------------------------------

    def _topic(self, record: TopicRecord, offset: int) -> None:
        if record.topic_id in self.topics_by_id or record.name in self.topics_by_name:
            raise ReplayError(f"offset {offset}: topic {record.name} ({uuid_to_text(record.topic_id)}) exists already")
        change = self._delta.topics.get(record.topic_id)
        if change is None:
            self._delta.topics[record.topic_id] = TopicDelta(record.name, existed=False)
        elif not change.recreate(record.name):
            raise ReplayError(
                f"offset {offset}: topic {record.name} has the id {uuid_to_text(record.topic_id)} of {change.name},"
                " which was just deleted"
            )
        topic = TopicImage(record.name, record.topic_id, {})
        self.topics_by_id[topic.id] = self.topics_by_name[topic.name] = topic

    def _remove_topic(self, record: RemoveTopicRecord, offset: int) -> None:
        topic = self._known_topic(record.topic_id, offset)
        change = self._delta.topics.setdefault(topic.id, TopicDelta(topic.name, existed=True))
        self._count_removed(topic.id, topic.partitions)
        del self.topics_by_id[topic.id], self.topics_by_name[topic.name]
        if change.existed:
            change.removed = topic
        else:
            del self._delta.topics[topic.id]
        resource = ConfigResource(ResourceType.TOPIC, topic.name)
        configs = self.configs.pop(resource, None)
        if configs is not None:
            self._delta.configs.setdefault(resource, configs)

    def _partition(self, record: PartitionRecord, offset: int) -> None:
        topic = self._known_topic(record.topic_id, offset)
        self._set_partition(topic, record.partition_id, new_partition(topic, record, offset))

    def add_partitions(self, records: Sequence[PartitionRecord], offset: int, epoch: int) -> None:
        """Apply consecutive PartitionRecords of one topic, the first at `offset`, as `apply` would."""
        topic = self._known_topic(records[0].topic_id, offset)
        states = {record.partition_id: new_partition(topic, record, at) for at, record in enumerate(records, offset)}
        self.set_partitions(topic, states)
        self.offset, self.epoch = offset + len(records) - 1, epoch
        self.structure_offset = self.offset

    def _partition_change(self, record: PartitionChangeRecord, offset: int) -> None:
        topic = self._known_topic(record.topic_id, offset)
        before = topic.partitions.get(record.partition_id)
        self._set_partition(topic, record.partition_id, change_partition(topic, before, record, offset))

    def change_partitions(self, records: Sequence[PartitionChangeRecord], offset: int, epoch: int) -> None:
        """Apply consecutive PartitionChangeRecords of one topic, the first at `offset`, as `apply` would."""
        topic = self._known_topic(records[0].topic_id, offset)
        states: dict[int, PartitionRegistration] = {}
        for at, record in enumerate(records, offset):
            before = states.get(record.partition_id) or topic.partitions.get(record.partition_id)
            states[record.partition_id] = change_partition(topic, before, record, at)
        self.set_partitions(topic, states)
        self.offset, self.epoch = offset + len(records) - 1, epoch

    def _clear_elr(self, record: ClearElrRecord, offset: int) -> None:
        """Clear the eligible leader replicas of the record's topic, or of all topics if the name is empty."""
        topic = self.topics_by_name.get(record.topic_name)
        if record.topic_name and topic is None:
            raise ReplayError(f"offset {offset}: there is no topic {record.topic_name} to clear the ELR of")
        cleared = PartitionChangeRecord(eligible_leader_replicas=[], last_known_elr=[])
        for topic_id, number in sorted(self.with_elr):
            if topic is None or topic.id == topic_id:
                owner = self.topics_by_id[topic_id]
                self._set_partition(owner, number, merge_partition(owner.partitions[number], cleared))

    def _known_topic(self, topic_id: Uuid, offset: int) -> TopicImage:
        topic = self.topics_by_id.get(topic_id)
        if topic is None:
            raise ReplayError(f"offset {offset}: no topic has the id {uuid_to_text(topic_id)}")
        return topic

    def set_partitions(self, topic: TopicImage, states: dict[int, PartitionRegistration]) -> None:
        """Add or replace partitions of a topic, and update the delta and the partition counts."""
        before = dict(zip(states, map(topic.partitions.get, states), strict=True))
        delta = self._changed(topic).partitions
        delta.update({**before, **{number: delta[number] for number in delta.keys() & states.keys()}})
        topic.partitions.update(states)
        self._count_many(topic.id, before.values(), states)

    def _changed(self, topic: TopicImage) -> TopicDelta:
        change = self._delta.topics.get(topic.id)
        if change is None:
            change = self._delta.topics[topic.id] = TopicDelta(topic.name, existed=True)
        return change

    def _set_partition(self, topic: TopicImage, number: int, state: PartitionRegistration) -> None:
        before = topic.partitions.get(number)
        self._changed(topic).partitions.setdefault(number, before)
        topic.partitions[number] = state
        self._count(topic.id, number, before, state)

    # -- configs, quotas, credentials ----------------------------------------------------------------------------

    def _config(self, record: ConfigRecord, offset: int) -> None:
        resource = ConfigResource(record.resource_type, record.resource_name)
        configs = self.configs.get(resource, {})
        if resource not in self._delta.configs:
            self._delta.configs[resource] = dict(configs)
        if record.value is None:
            configs.pop(record.name, None)
        else:
            configs[record.name] = record.value
        _set_or_remove(self.configs, resource, configs)

    def _client_quota(self, record: ClientQuotaRecord, offset: int) -> None:
        entity = tuple(sorted((e.entity_type, e.entity_name) for e in record.entity))
        quotas = self.client_quotas.get(entity, {})
        if entity not in self._delta.client_quotas:
            self._delta.client_quotas[entity] = dict(quotas)
        if record.remove:
            quotas.pop(record.key, None)
        else:
            quotas[record.key] = record.value
        _set_or_remove(self.client_quotas, entity, quotas)

    def _scram(self, record: UserScramCredentialRecord, offset: int) -> None:
        key = ScramKey(record.mechanism, record.name)
        self._delta.scram.setdefault(key, self.scram.get(key))
        self.scram[key] = ScramCredential(record.salt, record.stored_key, record.server_key, record.iterations)

    def _remove_scram(self, record: RemoveUserScramCredentialRecord, offset: int) -> None:
        key = ScramKey(record.mechanism, record.name)
        if key not in self.scram:
            raise ReplayError(f"offset {offset}: user {record.name} has no credential of mechanism {record.mechanism}")
        self._delta.scram.setdefault(key, self.scram.pop(key))

    def _acl(self, record: AccessControlEntryRecord, offset: int) -> None:
        self._delta.acls.setdefault(record.id, self.acls.get(record.id))
        if record.id in self.acls:
            self._acl_ids = None
        elif self._acl_ids is not None:
            self._acl_ids.setdefault(record.resource_name, {})[record.id] = None
        self.acls[record.id] = Acl(
            record.resource_type,
            record.resource_name,
            record.pattern_type,
            record.principal,
            record.host,
            record.operation,
            record.permission_type,
        )

    def _remove_acl(self, record: RemoveAccessControlEntryRecord, offset: int) -> None:
        if record.id not in self.acls:
            raise ReplayError(f"offset {offset}: no ACL has the id {uuid_to_text(record.id)}")
        acl = self.acls.pop(record.id)
        self._delta.acls.setdefault(record.id, acl)
        if self._acl_ids is not None:
            del self._acl_ids[acl.resource_name][record.id]
            _set_or_remove(self._acl_ids, acl.resource_name, self._acl_ids[acl.resource_name])

    def _token(self, record: DelegationTokenRecord, offset: int) -> None:
        self._delta.delegation_tokens.setdefault(record.token_id, self.delegation_tokens.get(record.token_id))
        self.delegation_tokens[record.token_id] = DelegationToken(
            record.token_id,
            record.owner,
            record.requester,
            tuple(record.renewers),
            record.issue_timestamp,
            record.max_timestamp,
            record.expiration_timestamp,
        )

    def _remove_token(self, record: RemoveDelegationTokenRecord, offset: int) -> None:
        token = self.delegation_tokens.pop(record.token_id, None)
        if token is not None:
            self._delta.delegation_tokens.setdefault(record.token_id, token)

    def _producer_ids(self, record: ProducerIdsRecord, offset: int) -> None:
        if self._delta.producer_ids is None:
            self._delta.producer_ids = self.producer_ids
        self.producer_ids = ProducerIds(record.broker_id, record.broker_epoch, record.next_producer_id)

    # -- features, migration state, transactions -----------------------------------------------------------------

    def _feature(self, record: FeatureLevelRecord, offset: int) -> None:
        if record.name == FEATURE_NAME and record.feature_level not in MetadataVersion.__members__.values():
            raise ReplayError(
                f"offset {offset}: metadata.version {record.feature_level} is unknown here; pykraft knows"
                f" {MINIMUM_VERSION.value} to {max(MetadataVersion).value}"
            )
        self._delta.features.setdefault(record.name, self.features.get(record.name))
        if record.feature_level == 0:
            self.features.pop(record.name, None)
        else:
            self.features[record.name] = record.feature_level

    def _zk_migration_state(self, record: ZkMigrationStateRecord, offset: int) -> None:
        try:
            state = ZkMigrationState(record.zk_migration_state)
        except ValueError:
            value = record.zk_migration_state
            raise ReplayError(f"offset {offset}: no migration state has the value {value}") from None
        if self._delta.zk_migration_state is None:
            self._delta.zk_migration_state = self.zk_migration_state
        self.zk_migration_state = state

    def _begin_transaction(self, record: BeginTransactionRecord, offset: int) -> None:
        if self.in_transaction:
            raise ReplayError(f"offset {offset}: a transaction is open since {self.transaction_start_offset}")
        self.transaction_start_offset = offset
        self.transaction_name = record.name
        self._delta_before_transaction, self._delta = self._delta, MetadataDelta()

    def _end_transaction(self, record: EndTransactionRecord, offset: int) -> None:
        self._leave_transaction("end", offset)

    def _abort_transaction(self, record: AbortTransactionRecord, offset: int) -> None:
        if self.in_transaction:
            self.revert(self._delta)
            self._delta = MetadataDelta()
        self._leave_transaction("abort", offset)

    def _leave_transaction(self, what: str, offset: int) -> None:
        if not self.in_transaction:
            raise ReplayError(f"offset {offset}: no transaction is open to {what}")
        if self._delta_before_transaction is not None:
            self._delta_before_transaction.merge(self._delta)
            self._delta = self._delta_before_transaction
        self.transaction_start_offset = self.transaction_name = self._delta_before_transaction = None

    def _no_op(self, record: NoOpRecord, offset: int) -> None:
        """Replay a NoOpRecord, which changes no metadata."""

    def revert(self, delta: MetadataDelta) -> None:
        """Undo the changes in `delta` by restoring the previous values that it holds."""
        for mine, before in (
            (self.features, delta.features),
            (self.brokers, delta.brokers),
            (self.controllers, delta.controllers),
            (self.acls, delta.acls),
            (self.scram, delta.scram),
            (self.delegation_tokens, delta.delegation_tokens),
        ):
            _restore(mine, before)
        if delta.acls:
            self._acl_ids = None
        for resource, configs in delta.configs.items():
            _set_or_remove(self.configs, resource, configs)
        for entity, quotas in delta.client_quotas.items():
            _set_or_remove(self.client_quotas, entity, quotas)
        if delta.zk_migration_state is not None:
            self.zk_migration_state = delta.zk_migration_state
        if delta.producer_ids is not None:
            self.producer_ids = delta.producer_ids
        for topic_id, change in delta.topics.items():
            self._revert_topic(topic_id, change)

    def _revert_topic(self, topic_id: Uuid, change: TopicDelta) -> None:
        topic = self.topics_by_id.get(topic_id)
        if change.removed is not None:
            topic = TopicImage(change.name, topic_id, change.partitions_before())
            self.topics_by_id[topic_id] = self.topics_by_name[topic.name] = topic
            for number, state in topic.partitions.items():
                self._count(topic_id, number, None, state)
            return
        assert topic is not None
        for number, before in change.partitions.items():
            self._count(topic_id, number, topic.partitions.get(number), before)
            if before is None:
                topic.partitions.pop(number, None)
            else:
                topic.partitions[number] = before
        if not change.existed:
            del self.topics_by_id[topic_id]
            if self.topics_by_name.get(topic.name) is topic:
                del self.topics_by_name[topic.name]


def _cordoned(record: RegisterBrokerRecord | BrokerRegistrationChangeRecord) -> tuple[Uuid, ...] | None:
    return None if record.cordoned_log_dirs is None else tuple(record.cordoned_log_dirs)


def _features(features: list[Any]) -> tuple[FeatureRange, ...]:
    return tuple(FeatureRange(f.name, f.min_supported_version, f.max_supported_version) for f in features)


def _set_or_remove(into: dict[Any, Any], key: Any, values: dict[Any, Any]) -> None:
    if values:
        into[key] = values
    else:
        into.pop(key, None)


def _restore(mine: dict[Any, Any], before: Mapping[Any, Any]) -> None:
    for key, value in before.items():
        if value is None:
            mine.pop(key, None)
        else:
            mine[key] = value


_NON_STRUCTURAL_RECORDS: Final = frozenset({PartitionChangeRecord, ProducerIdsRecord, NoOpRecord})
"""The frequent record types that do not advance `structure_offset`, because most requests do not depend on them."""
_HANDLERS: dict[type, Callable[[MetadataImage, Any, int], None]] = {
    RegisterBrokerRecord: MetadataImage._register_broker,
    RegisterControllerRecord: MetadataImage._register_controller,
    UnregisterBrokerRecord: MetadataImage._unregister_broker,
    UnregisterControllerRecord: MetadataImage._unregister_controller,
    BrokerRegistrationChangeRecord: MetadataImage._change_broker,
    FenceBrokerRecord: MetadataImage._fence_broker,
    UnfenceBrokerRecord: MetadataImage._unfence_broker,
    TopicRecord: MetadataImage._topic,
    RemoveTopicRecord: MetadataImage._remove_topic,
    PartitionRecord: MetadataImage._partition,
    PartitionChangeRecord: MetadataImage._partition_change,
    ClearElrRecord: MetadataImage._clear_elr,
    ConfigRecord: MetadataImage._config,
    ClientQuotaRecord: MetadataImage._client_quota,
    UserScramCredentialRecord: MetadataImage._scram,
    RemoveUserScramCredentialRecord: MetadataImage._remove_scram,
    AccessControlEntryRecord: MetadataImage._acl,
    RemoveAccessControlEntryRecord: MetadataImage._remove_acl,
    DelegationTokenRecord: MetadataImage._token,
    RemoveDelegationTokenRecord: MetadataImage._remove_token,
    ProducerIdsRecord: MetadataImage._producer_ids,
    FeatureLevelRecord: MetadataImage._feature,
    ZkMigrationStateRecord: MetadataImage._zk_migration_state,
    BeginTransactionRecord: MetadataImage._begin_transaction,
    EndTransactionRecord: MetadataImage._end_transaction,
    AbortTransactionRecord: MetadataImage._abort_transaction,
    NoOpRecord: MetadataImage._no_op,
}
