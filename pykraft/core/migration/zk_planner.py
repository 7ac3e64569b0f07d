"""Plans the operations that make ZooKeeper equal to the image.

Both `reconcile` and `delta` are level-triggered: values come from the current image only; a delta just limits the keys.
Source: KRaftMigrationZkWriter.java, kafka.zk.migration.* (Kafka 3.9).

`Difference` lists where this differs from Kafka. The planner does not write registrations, features, client metrics
configs, group configs, or data that ZooKeeper cannot hold (for example ACLs on a resource name like `a/b`, which no
znode can have).

A partition's state znode is written once per partition epoch, so that the znode version keeps up with that epoch. After
a rollback, the ZooKeeper-mode controller uses the znode version as the partition epoch. A leader that knows a higher
epoch could then never change its ISR again (KafkaController.tryProcessAlterPartition responds with NOT_CONTROLLER).
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from functools import cache
from itertools import filterfalse
from typing import Final

from pykraft.common.java.znode_paths import is_znode_name
from pykraft.core.controller.migration_differences import OWN_WAY, Difference, DifferencePolicy
from pykraft.core.image.delta import MetadataDelta, TopicDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import (
    DIRECTORY_MIGRATING,
    NO_PRODUCER_IDS,
    Acl,
    ConfigResource,
    DelegationToken,
    PartitionRegistration,
    ResourceType,
    TopicImage,
)
from pykraft.core.migration.config_operations import config_change, delete_config, set_config
from pykraft.core.migration.entity_planner import EntityPlanner
from pykraft.core.migration.entity_znodes import Spellings
from pykraft.core.migration.operations import ZkOperation
from pykraft.core.migration.operations import ZkOperationType as Type
from pykraft.core.migration.zk_contents import (
    Configs,
    PasswordEncoder,
    PlainPasswords,
    Topics,
    ZkContents,
    ZkTopic,
    is_password_config,
)
from pykraft.protocol.uuids import Uuid, uuid_to_text
from pykraft.zookeeper import acl_znodes, paths, znodes
from pykraft.zookeeper.acl_znodes import AclEntry, AclResource
from pykraft.zookeeper.paths import PatternType
from pykraft.zookeeper.port import ANY_VERSION, Create, Delete, Op, SetData
from pykraft.zookeeper.znodes import PartitionState, ProducerIdBlock, TopicAssignment

DUAL_WRITE_PRODUCER_BROKER: Final = -1
"""The broker id that a KRaft controller writes into `/latest_producer_id_block`."""
STATE_WRITES_MAX: Final = 1_000
"""The maximum number of consecutive writes that raise a state znode's version towards the partition epoch.

The next reconciliation continues from there.
"""

# Calling an enum takes several times as long as building the entry.
_operation: Final = cache(acl_znodes.Operation)
_permission: Final = cache(acl_znodes.PermissionType)


@dataclass(frozen=True, slots=True)
class ZkPlanner:
    """Plans the ZooKeeper writes that mirror the KRaft metadata.

    `kraft_epoch` is written into partition states, and `passwords` encodes config secrets.
    """

    kraft_epoch: int
    passwords: PasswordEncoder = field(default_factory=PlainPasswords)
    reconciled: bool = False
    """Whether a full reconciliation ran while the delta was collected.

    It may have written an intermediate value, so a key that is back at its old value must be written too.
    """
    with_versions: bool = True
    """Whether a reconciliation rewrites a correct partition state whose znode version is below the partition epoch."""
    differences: DifferencePolicy = OWN_WAY
    tidies: bool = True
    """Whether to also plan cleanups that do not affect a starting broker, such as deleting empty znodes.

    It is false when the plan is only used as a diff.
    """
    spellings: Spellings = field(default_factory=dict)
    """The user and client znodes with non-standard escaping, as of the last reconciliation.

    A change of a user or client is written to these znodes as well as to its standard one.
    """

    @property
    def _rewrites(self) -> bool:
        return self.differences.as_kafka(Difference.REWRITES)

    @property
    def _announces_new_topics(self) -> bool:
        """Whether a new topic's config is written with the topic and gets a change notification, even if it is empty.

        After a rejected write, a broker may already have created the topic's logs without a config, or with that of a
        deleted topic of the same name. This is false for a plan that only serves as a diff, which lists the config
        separately.
        """
        return self.tidies and not self.differences.as_kafka(Difference.ZOOKEEPER_FIRST)

    @property
    def _writes_unchanged(self) -> bool:
        """Whether an entry of a delta is written to ZooKeeper even if its new value equals its old one."""
        return self.reconciled or self._rewrites

    # -- everything ----------------------------------------------------------------------------------------------

    def reconcile(self, image: MetadataImage, contents: ZkContents) -> list[ZkOperation]:
        """Return the operations that make ZooKeeper's `contents` equal to the image; none if they already match."""
        names = {*contents.topics, *image.topics_by_name}
        return [
            *self.pending_deletions(contents.pending_deletions),
            *self.reconcile_topics(image, names, contents.topics),
            *self.reconcile_others(image, contents),
        ]

    def pending_deletions(self, topics: Collection[str]) -> list[ZkOperation]:
        """Deletes the ZooKeeper controller's deletion markers; `reconcile_topics` deletes the topics themselves."""
        if not topics:
            return []
        ops = tuple(Delete(paths.delete_topic(name), ANY_VERSION) for name in sorted(topics))
        return [ZkOperation(Type.DELETE_PENDING_TOPIC_DELETION, ", ".join(sorted(topics)), ops)]

    def reconcile_topics(self, image: MetadataImage, names: Iterable[str], topics: Topics) -> list[ZkOperation]:
        """Plan the writes that make the named topics and their configs match the image. `topics` has their znodes."""
        operations: list[ZkOperation] = []
        absent = ZkTopic()
        for name in sorted(names):
            topic, held = image.topics_by_name.get(name), topics.get(name, absent)
            if held.exists and (held.assignment is None or held.assignment.topic_id is None):
                self.differences.fail_as_kafka(Difference.TOPIC_WITHOUT_ID, f"topic {name}")
            is_deleted = held.exists and (topic is None or is_another_topic(topic, held))
            if is_deleted:
                operations.append(self._delete_topic(name, _known_partitions(held), is_replaced=topic is not None))
                held = absent
                if topic is not None and self.differences.as_kafka(Difference.TOPIC_LOST_IN_SYNC, f"topic {name}"):
                    topic = None
            if topic is not None:
                if not held.exists:
                    operations.append(self._create_topic(image, topic, replaces=is_deleted))
                    held = ZkTopic(configs=dict(image.topic_configs(name)) if self._announces_new_topics else {})
                else:
                    operations += self._reconcile_topic(topic, held)
            operations += self._reconcile_topic_config(image, name, held)
        return operations

    def reconcile_others(self, image: MetadataImage, contents: ZkContents) -> list[ZkOperation]:
        """Plan the writes that sync broker configs, quotas, credentials, producer ids, ACLs and tokens to the image.

        Raises ReproducedError.
        """
        for resource in image.configs:
            if resource.type not in (ResourceType.TOPIC, ResourceType.BROKER):
                self.differences.fail_as_kafka(Difference.CLIENT_METRICS, f"the subscription {resource.name}")
        for name in sorted(filterfalse(is_znode_name, {acl.resource_name for acl in image.acls.values()})):
            self.differences.fail_as_kafka(Difference.ACL_WITH_SLASH, f"the ACL of {name}")
        entities = EntityPlanner(image, self.differences)
        return [
            *self._reconcile_broker_configs(image, contents.broker_configs, contents.unreadable),
            *entities.reconcile(contents.client_entities, contents.unreadable, tidies=self.tidies),
            *self._reconcile_producer_ids(image, contents.producer_ids),
            *self._reconcile_acls(image, contents.acls, contents.unreadable),
            *self._reconcile_tokens(image, contents.delegation_tokens),
        ]

    def delta(self, image: MetadataImage, delta: MetadataDelta) -> list[ZkOperation]:
        """Plan the ZooKeeper writes that store the current value of everything that `delta` changed."""
        entities = EntityPlanner(image, self.differences)
        return [
            *self._topics_delta(image, delta),
            *self._configs_delta(image, delta),
            *entities.delta(delta, self.spellings, writes_unchanged=self._writes_unchanged),
            *(_write_producer_ids(image) if delta.producer_ids not in (None, image.producer_ids) else ()),
            *self._acls_delta(image, delta),
            *self._tokens_delta(image, delta),
        ]

    # -- topics --------------------------------------------------------------------------------------------------

    def _topics_delta(self, image: MetadataImage, delta: MetadataDelta) -> list[ZkOperation]:
        removed = [change for change in delta.topics.values() if change.removed is not None]
        replaced = {change.name for change in removed if change.name in image.topics_by_name}
        operations = [
            self._delete_topic(change.name, change.partitions_before(), is_replaced=change.name in replaced)
            for change in removed
        ]
        for topic_id, change in delta.topics.items():
            if change.removed is not None:
                continue
            topic = image.topics_by_id[topic_id]
            if not change.existed:
                operations.append(self._create_topic(image, topic, replaces=topic.name in replaced))
            else:
                operations += self._topic_delta(topic, change)
        return operations

    def _topic_delta(self, topic: TopicImage, change: TopicDelta) -> list[ZkOperation]:
        new = sorted(number for number, before in change.partitions.items() if before is None)
        pairs = {
            number: (before, topic.partitions[number])
            for number, before in change.partitions.items()
            if before is not None
        }
        operations: list[ZkOperation] = []
        moved = any(_assignment(before) != _assignment(now) for before, now in pairs.values())
        if self._rewrites:
            moved = moved or any(_directories(before) != _directories(now) for before, now in pairs.values())
        if new or moved or self.reconciled:
            operations.append(_update_topic(topic))
        if new:
            operations.append(self._create_partitions(topic, new))
        writes = {
            number: max(now.partition_epoch - before.partition_epoch, self.reconciled or _state(before) != _state(now))
            for number, (before, now) in pairs.items()
        }
        return operations + self._update_partitions(topic, writes)

    def _reconcile_topic(self, topic: TopicImage, held: ZkTopic) -> list[ZkOperation]:
        operations: list[ZkOperation] = []
        has_directories = self._rewrites and any(map(_directories, topic.partitions.values()))
        if held.assignment is None or has_directories or not _same_assignment(topic, held.assignment):
            operations.append(_update_topic(topic))
        states = held.partitions
        missing = sorted(topic.partitions.keys() - states.keys())
        if not all(_is_as_assumed(topic.partitions[number]) for number in missing):
            self.differences.fail_as_kafka(Difference.MISSING_PARTITION, f"topic {topic.name}")
        if missing and not self.differences.as_kafka(Difference.MISSING_PARTITION):
            operations.append(self._create_partitions(topic, missing))
        rewrites = self._rewrites
        writes = {
            number: max(
                state.partition_epoch - held.partition_epochs.get(number, -1) if self.with_versions else 0,
                (stored := states[number]) is None or _state(state) != _state(stored),
                rewrites and (bool(_directories(state)) or state.partition_epoch != held.partition_epochs.get(number)),
            )
            for number, state in topic.partitions.items()
            if number in states
        }
        operations += self._update_partitions(topic, writes)
        extra = sorted(_known_partitions(held) - topic.partitions.keys())
        if extra:
            ops = tuple(op for number in extra for op in _delete_partition(topic.name, number))
            operations.append(ZkOperation(Type.DELETE_PARTITION, topic.name, ops))
        return operations

    def _delete_topic(self, name: str, partitions: Iterable[int], *, is_replaced: bool) -> ZkOperation:
        """Plan the deletion of a topic's znodes.

        If a new topic replaces it and `_announces_new_topics` holds, the topic and config znodes are left for
        `_create_topic` to overwrite. Deleting the config could hide it from a broker that already has the new topic's
        logs. Deleting only the topic would make a reconciliation report the config as a leftover.
        """
        ops: list[Op] = [op for number in sorted(partitions) for op in _delete_partition(name, number)]
        ops.append(Delete(paths.topic_partitions(name), ANY_VERSION))
        if not (is_replaced and self._announces_new_topics):
            ops += Delete(paths.topic_config(name), ANY_VERSION), Delete(paths.topic(name), ANY_VERSION)
        return ZkOperation(Type.DELETE_TOPIC, name, tuple(ops))

    def _create_topic(self, image: MetadataImage, topic: TopicImage, *, replaces: bool) -> ZkOperation:
        """Plan the creation of a topic's znodes.

        Without `like_kafka`, the config and its notification come first, so that an interrupted creation never leaves a
        topic without its config.
        """
        assignment, config_path = (
            Create(paths.topic(topic.name), _encode_assignment(topic)),
            paths.topic_config(topic.name),
        )
        ops: list[Op]
        if self._announces_new_topics:
            config = znodes.encode_config(self._with_encoded_secrets(image.topic_configs(topic.name)))
            ops = [Create(config_path, config), config_change(config_path)]
            if replaces:
                ops = [Delete(config_path, ANY_VERSION), *ops, Delete(assignment.path, ANY_VERSION)]
            ops.append(assignment)
        else:
            ops = [assignment, Create(config_path, znodes.encode_config({}))]
        ops.append(Create(paths.topic_partitions(topic.name)))
        for number in sorted(topic.partitions):
            ops += self._create_partition(topic, number)
        return ZkOperation(Type.CREATE_TOPIC, topic.name, tuple(ops))

    def _create_partition(self, topic: TopicImage, number: int) -> tuple[Op, ...]:
        version = 0 if self.differences.as_kafka(Difference.STATE_VERSION) else topic.partitions[number].partition_epoch
        return (
            Create(paths.topic_partition(topic.name, number)),
            Create(paths.topic_partition_state(topic.name, number), self._encode_state(topic.partitions[number])),
            *self._write_state(topic, number, version),
        )

    def _create_partitions(self, topic: TopicImage, numbers: Iterable[int]) -> ZkOperation:
        ops = tuple(op for number in numbers for op in self._create_partition(topic, number))
        return ZkOperation(Type.UPDATE_PARTITION, topic.name, ops)

    def _update_partitions(self, topic: TopicImage, writes: Mapping[int, int]) -> list[ZkOperation]:
        """Plan the writes of partition state znodes. `writes` has the number of writes for each partition."""
        ops = tuple(op for number in sorted(writes) for op in self._write_state(topic, number, writes[number]))
        return [ZkOperation(Type.UPDATE_PARTITION, topic.name, ops)] if ops else []

    def _write_state(self, topic: TopicImage, number: int, times: int) -> tuple[Op, ...]:
        if times <= 0:
            return ()
        path, content = paths.topic_partition_state(topic.name, number), self._encode_state(topic.partitions[number])
        times_max = 1 if self.differences.as_kafka(Difference.STATE_VERSION) else STATE_WRITES_MAX
        return (SetData(path, content, ANY_VERSION),) * min(times, times_max)

    def _encode_state(self, partition: PartitionRegistration) -> bytes:
        return znodes.encode_partition_state(
            PartitionState(
                partition.leader,
                partition.leader_epoch,
                self.kraft_epoch,
                list(partition.isr),
                partition.leader_recovery_state,
            )
        )

    # -- configs -------------------------------------------------------------------------------------------------

    def _reconcile_topic_config(self, image: MetadataImage, name: str, held: ZkTopic) -> list[ZkOperation]:
        wanted = dict(image.topic_configs(name)) if name in image.topics_by_name else {}
        if wanted == (held.configs or {}):
            is_orphaned = self.tidies and held.configs is not None and name not in image.topics_by_name
            if not is_orphaned or self.differences.as_kafka(Difference.LEFTOVER_CONFIG, f"the config of topic {name}"):
                return []
        if wanted:
            return [self._write_config(Type.UPDATE_TOPIC_CONFIG, paths.topic_config(name), wanted)]
        return [delete_config(Type.DELETE_TOPIC_CONFIG, paths.topic_config(name))]

    def _reconcile_broker_configs(
        self, image: MetadataImage, held: Configs, unreadable: Collection[str]
    ) -> list[ZkOperation]:
        wanted = {
            _broker_config_path(resource.name): configs
            for resource, configs in image.configs.items()
            if resource.type == ResourceType.BROKER
        }
        keeps_empty = self._rewrites or not self.tidies
        return [
            self._write_config(Type.UPDATE_BROKER_CONFIG, path, wanted[path])
            if path in wanted
            else delete_config(Type.DELETE_BROKER_CONFIG, path)
            for path in sorted(wanted.keys() | held.keys())
            if wanted.get(path, {} if keeps_empty else None) != held.get(path)
            or (path in unreadable and not self._rewrites)
        ]

    def _configs_delta(self, image: MetadataImage, delta: MetadataDelta) -> list[ZkOperation]:
        created = {change.name for change in delta.topics.values() if not change.existed}
        operations: list[ZkOperation] = []
        for resource, before in delta.configs.items():
            path = _config_path(image, resource)
            now = image.configs.get(resource, {})
            if resource.type == ResourceType.TOPIC and resource.name in created:
                if self._announces_new_topics:
                    continue
                before = {}  # Kafka's CreateTopic writes an empty config, whatever an older topic of that name had.
            if path is None or (now == before and not self._writes_unchanged):
                continue
            if now:
                operations.append(self._write_config(Type.UPDATE_CONFIG, path, now))
            else:
                operations.append(delete_config(Type.DELETE_CONFIG, path))
        return operations

    def _write_config(self, type_: Type, path: str, configs: Mapping[str, str]) -> ZkOperation:
        return set_config(type_, path, self._with_encoded_secrets(configs))

    def _with_encoded_secrets(self, configs: Mapping[str, str]) -> dict[str, str]:
        return {
            name: self.passwords.encode(value) if is_password_config(name) else value for name, value in configs.items()
        }

    # -- producer ids --------------------------------------------------------------------------------------------

    def _reconcile_producer_ids(self, image: MetadataImage, held: ProducerIdBlock | None) -> list[ZkOperation]:
        if image.producer_ids == NO_PRODUCER_IDS:
            return []
        following = image.producer_ids.next_producer_id
        if held is not None:
            if not self.tidies and held.block_end + 1 >= following:
                return []  # After a rollback the next block begins behind this one, so no producer id is used twice.
            # A broker writes the block that it has taken, a dual write the next free one.
            ours = held.broker == DUAL_WRITE_PRODUCER_BROKER and not self._rewrites
            if (held.block_start if ours else held.block_end + 1) == following:
                return []
        return _write_producer_ids(image)

    # -- ACLs ----------------------------------------------------------------------------------------------------

    def _reconcile_acls(
        self, image: MetadataImage, held: Mapping[AclResource, list[AclEntry]], unreadable: Collection[str]
    ) -> list[ZkOperation]:
        wanted = _entries_by_resource(image.acls.values())
        return [
            _write_acls(resource, wanted.get(resource, []))
            for resource in sorted(wanted.keys() | held.keys())
            if set(wanted.get(resource, ())) != set(held.get(resource, ()))
            or (resource not in wanted and (self.tidies or resource.path in unreadable))
        ]

    def _acls_delta(self, image: MetadataImage, delta: MetadataDelta) -> list[ZkOperation]:
        touched = {
            resource
            for acl_id, before in delta.acls.items()
            if self.reconciled or before != image.acls.get(acl_id)
            for acl in (before, image.acls.get(acl_id))
            if acl is not None and (resource := _resource(acl)) is not None
        }
        if not touched:
            return []
        names = {resource.name for resource in touched}
        wanted = _entries_by_resource(image.acls_named(names).values())
        return [_write_acls(resource, wanted.get(resource, [])) for resource in sorted(touched)]

    # -- delegation tokens ---------------------------------------------------------------------------------------

    def _reconcile_tokens(
        self, image: MetadataImage, held: Mapping[str, acl_znodes.DelegationToken]
    ) -> list[ZkOperation]:
        wanted = {token_id: _znode_token(token) for token_id, token in image.delegation_tokens.items()}
        return [
            self._write_token(token_id, wanted.get(token_id))
            for token_id in sorted(wanted.keys() | held.keys())
            if is_znode_name(token_id) and (self._rewrites or wanted.get(token_id) != held.get(token_id))
        ]

    def _tokens_delta(self, image: MetadataImage, delta: MetadataDelta) -> list[ZkOperation]:
        now = {token_id: image.delegation_tokens.get(token_id) for token_id in delta.delegation_tokens}
        return [
            self._write_token(token_id, None if (token := now[token_id]) is None else _znode_token(token))
            for token_id, before in delta.delegation_tokens.items()
            if is_znode_name(token_id) and (self._writes_unchanged or before != now[token_id])
        ]

    def _write_token(self, token_id: str, token: acl_znodes.DelegationToken | None) -> ZkOperation:
        path = paths.delegation_token(token_id)
        change = Create(paths.DELEGATION_TOKEN_CHANGE_PREFIX, token_id.encode(), sequential=True)
        changes = () if self.differences.as_kafka(Difference.TOKEN_NOT_ANNOUNCED) else (change,)
        if token is None:
            return ZkOperation(Type.DELETE_DELEGATION_TOKEN, token_id, (Delete(path, ANY_VERSION), *changes))
        write = SetData(path, acl_znodes.encode_delegation_token(token), ANY_VERSION)
        return ZkOperation(Type.UPDATE_DELEGATION_TOKEN, token_id, (write, *changes))


# -- topics ------------------------------------------------------------------------------------------------------


def is_another_topic(topic: TopicImage, held: ZkTopic) -> bool:
    """Return whether ZooKeeper's topic of this name has another topic id. A missing id counts as equal."""
    assignment = held.assignment
    return assignment is not None and assignment.topic_id not in (None, uuid_to_text(topic.id))


def _known_partitions(held: ZkTopic) -> set[int]:
    return held.partitions.keys() | (held.assignment.partitions.keys() if held.assignment is not None else set())


def _assignment(partition: PartitionRegistration) -> tuple[tuple[int, ...], ...]:
    return partition.replicas, partition.adding_replicas, partition.removing_replicas


def _directories(partition: PartitionRegistration) -> tuple[Uuid, ...]:
    """Return the replicas' log directories, or () if all are MIGRATING, as for a partition read from ZooKeeper."""
    return partition.directories if any(each != DIRECTORY_MIGRATING for each in partition.directories) else ()


def _is_as_assumed(partition: PartitionRegistration) -> bool:
    """Return whether a partition is in the initial state that Kafka assumes if it has no state znode."""
    return not partition.partition_epoch and partition.isr == partition.replicas and not _directories(partition)


def _state(partition: PartitionRegistration | PartitionState) -> tuple[object, ...]:
    return partition.leader, partition.leader_epoch, tuple(partition.isr), partition.leader_recovery_state


def _same_assignment(topic: TopicImage, held: TopicAssignment) -> bool:
    if held.topic_id is None or held.partitions.keys() != topic.partitions.keys():
        return False
    adding, removing = held.adding_replicas, held.removing_replicas
    for number, partition in topic.partitions.items():
        if partition.replicas != tuple(held.partitions[number]):
            return False
        if (adding or partition.adding_replicas) and partition.adding_replicas != tuple(adding.get(number, ())):
            return False
        if (removing or partition.removing_replicas) and partition.removing_replicas != tuple(removing.get(number, ())):
            return False
    return True


def _encode_assignment(topic: TopicImage) -> bytes:
    partitions = sorted(topic.partitions.items())
    return znodes.encode_topic_assignment(
        TopicAssignment(
            topic_id=uuid_to_text(topic.id),
            partitions={number: list(partition.replicas) for number, partition in partitions},
            adding_replicas={number: list(p.adding_replicas) for number, p in partitions if p.adding_replicas},
            removing_replicas={number: list(p.removing_replicas) for number, p in partitions if p.removing_replicas},
        )
    )


def _update_topic(topic: TopicImage) -> ZkOperation:
    op = SetData(paths.topic(topic.name), _encode_assignment(topic), ANY_VERSION)
    return ZkOperation(Type.UPDATE_TOPIC, topic.name, (op,))


def _delete_partition(name: str, number: int) -> tuple[Op, Op]:
    return (
        Delete(paths.topic_partition_state(name, number), ANY_VERSION),
        Delete(paths.topic_partition(name, number), ANY_VERSION),
    )


# -- configs -----------------------------------------------------------------------------------------------------


def _broker_config_path(name: str) -> str:
    return f"{paths.CONFIG_BROKERS}/{name or paths.DEFAULT_ENTITY}"


def _config_path(image: MetadataImage, resource: ConfigResource) -> str | None:
    """Return the path of a broker's or topic's config znode; None for other resources and for a deleted topic."""
    if resource.type == ResourceType.BROKER:
        return _broker_config_path(resource.name)
    if resource.type == ResourceType.TOPIC and resource.name in image.topics_by_name:
        return paths.topic_config(resource.name)
    return None


def _write_producer_ids(image: MetadataImage) -> list[ZkOperation]:
    start = image.producer_ids.next_producer_id
    block = ProducerIdBlock(
        broker=DUAL_WRITE_PRODUCER_BROKER, block_start=start, block_end=start + znodes.PRODUCER_ID_BLOCK_SIZE - 1
    )
    op = SetData(paths.PRODUCER_ID_BLOCK, znodes.encode_producer_id_block(block), ANY_VERSION)
    return [ZkOperation(Type.UPDATE_PRODUCER_ID, str(start), (op,))]


# -- ACLs and tokens ---------------------------------------------------------------------------------------------


def _resource(acl: Acl) -> AclResource | None:
    """Return an ACL's resource pattern, or None if its resource name is not a valid znode name."""
    if not is_znode_name(acl.resource_name):
        return None
    return AclResource(acl_znodes.ResourceType(acl.resource_type), acl.resource_name, PatternType(acl.pattern_type))


def _entries_by_resource(acls: Iterable[Acl]) -> dict[AclResource, list[AclEntry]]:
    by_pattern: dict[tuple[int, int, str], list[Acl]] = {}
    for acl in acls:
        by_pattern.setdefault((acl.resource_type, acl.pattern_type, acl.resource_name), []).append(acl)
    return {
        resource: [
            AclEntry(each.principal, each.host, _operation(each.operation), _permission(each.permission_type))
            for each in alike
        ]
        for alike in by_pattern.values()
        if (resource := _resource(alike[0])) is not None
    }


def _write_acls(resource: AclResource, entries: list[AclEntry]) -> ZkOperation:
    change = Create(
        paths.acl_change_prefix(resource.pattern_type), acl_znodes.encode_acl_change(resource), sequential=True
    )
    subject = f"{resource.resource_type.znode_name}:{resource.name}"
    if not entries:
        return ZkOperation(Type.DELETE_ACL, subject, (Delete(resource.path, ANY_VERSION), change))
    data = acl_znodes.encode_acl_entries(dict.fromkeys(entries))
    return ZkOperation(Type.UPDATE_ACL, subject, (SetData(resource.path, data, ANY_VERSION), change))


def _znode_token(token: DelegationToken) -> acl_znodes.DelegationToken:
    return acl_znodes.DelegationToken(
        token_id=token.token_id,
        owner=token.owner,
        token_requester=token.requester,
        renewers=list(token.renewers),
        issue_timestamp_ms=token.issue_timestamp_ms,
        max_timestamp_ms=token.max_timestamp_ms,
        expiry_timestamp_ms=token.expiration_timestamp_ms,
    )
