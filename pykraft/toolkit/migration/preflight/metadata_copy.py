"""Predicts the metadata copy: the znodes on which it would fail, and those it leaves behind. Pure.

Source: core kafka.zk.ZkMigrationClient and kafka.zk.migration.* (Kafka 3.9).
"""

from collections.abc import Iterator, Mapping
from enum import Enum
from random import Random
from typing import Any

from pykraft.core.image.model import ResourceType as ConfigType
from pykraft.core.migration.entity_znodes import conflicts
from pykraft.core.migration.unwritable import require_encodable
from pykraft.core.migration.zk_contents import PasswordEncoder, ZkContents, ZkTopic, decode_passwords
from pykraft.core.migration.zk_records import Records, config_records, other_records, topic_records
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Finding, blocker, warning
from pykraft.zookeeper import paths
from pykraft.zookeeper.acl_znodes import RESOURCE_TYPES, AclResource, PermissionType
from pykraft.zookeeper.dump import TreeDump
from pykraft.zookeeper.paths import PatternType
from pykraft.zookeeper.znodes import TopicAssignment, ZnodeError


class Fate(Enum):
    """What a migration does with a znode."""

    READ = "the copy or a restarting broker reads it"
    DELETED = "it belongs to a topic that is marked for deletion"
    LEFT_BEHIND = "nothing reads it"


def fate(path: str, tree: TreeDump) -> Fate:
    """Return what a migration does with a znode below one of `paths.METADATA_ROOTS`."""
    match path.split("/")[1:]:
        case ["brokers" | "config", "topics", topic, *_] if paths.delete_topic(topic) in tree:
            return Fate.DELETED
        case ["config", "topics", topic]:
            is_read = paths.topic(topic) in tree
        case ["kafka-acl", type_, _] | ["kafka-acl-extended", "prefixed", type_, _]:
            is_read = type_ in RESOURCE_TYPES
        case ["brokers", "topics", _, "partitions", number, "state"] | ["brokers", "ids", number]:
            is_read = number.isdecimal()
        case ["config", "users", _, "clients", _] | ["brokers" | "config" | "delegation_token" | "admin", _, _]:
            is_read = True
        case _:
            is_read = path in paths.METADATA_ROOTS
    return Fate.READ if is_read else Fate.LEFT_BEHIND


def copy_failures(tree: TreeDump, values: Mapping[str, Any], passwords: PasswordEncoder) -> Iterator[ZnodeError]:
    """Simulate the copy of znodes into metadata records, and yield the errors on which it would fail.

    `values` are the decoded znodes that a migration reads. Topics without an id are skipped, because the preflight has
    a separate finding for them.
    """
    for path, value in values.items():
        try:
            for records in _records(path, value, tree, values, passwords):
                require_encodable(records)
        except ZnodeError as error:
            yield error
    yield from conflicts({path: value for path, value in values.items() if _is_client_entity(path, value)})


def _is_client_entity(path: str, value: object) -> bool:
    return isinstance(value, dict) and path.startswith((paths.CONFIG_USERS, paths.CONFIG_CLIENTS, paths.CONFIG_IPS))


def _records(
    path: str, value: Any, tree: TreeDump, values: Mapping[str, Any], passwords: PasswordEncoder
) -> list[Records]:
    contents = ZkContents()
    match path.split("/")[1:]:
        case ["brokers", "topics", name] if value.topic_id is not None:
            return [topic_records(name, _topic(name, value, tree, values))]
        case ["config", "topics", name]:
            return [config_records(ConfigType.TOPIC, name, decode_passwords(path, value, passwords))]
        case ["config", "brokers", _]:
            contents.broker_configs[path] = decode_passwords(path, value, passwords)
        case ["config", "users" | "clients" | "ips", _, *_]:
            contents.client_entities[path] = value
        case ["latest_producer_id_block"]:
            contents.producer_ids = value
        case ["kafka-acl", type_, name]:
            contents.acls[AclResource(RESOURCE_TYPES[type_], name, PatternType.LITERAL)] = value
        case ["kafka-acl-extended", "prefixed", type_, name]:
            contents.acls[AclResource(RESOURCE_TYPES[type_], name, PatternType.PREFIXED)] = value
        case ["delegation_token", "tokens", token_id] if value is not None:
            contents.delegation_tokens[token_id] = value
        case _:
            return []
    return other_records(contents, Random(0))


def _topic(name: str, assignment: TopicAssignment, tree: TreeDump, values: Mapping[str, Any]) -> ZkTopic:
    topic = ZkTopic(exists=True, assignment=assignment)
    for number in assignment.partitions:
        if (path := paths.topic_partition_state(name, number)) in values:
            topic.partitions[number], topic.partition_epochs[number] = values[path], tree[path].version
    return topic


def left_behind(unread: Mapping[str, object], consumer_groups: list[str]) -> Iterator[Finding]:
    """Yield findings about ZooKeeper content that is not migrated. `unread` has the values of those znodes."""
    configs, others = [], []
    for path, value in unread.items():
        if not value:
            continue
        if isinstance(value, list):
            denies = any(entry.permission_type is PermissionType.DENY for entry in value)
            yield blocker(
                Code.ACL_LEFT_BEHIND,
                path,
                "has ACLs that are not copied, because the resource has a / in its name or an unknown"
                f" type: clients would {'gain access that is denied' if denies else 'lose access that is allowed'}"
                " there. A ZooKeeper-mode broker drops them too when it restarts",
                "replace them with ACLs for a prefix without /; or accept this finding, and add them again with"
                " kafka-acls when the brokers run in KRaft mode",
            )
        elif paths.parent(path) == paths.CONFIG_TOPICS:
            configs.append(path)
        else:
            others.append(path)
    if configs:
        yield warning(
            Code.CONFIG_LEFT_BEHIND,
            configs,
            "has the configs of a topic that does not exist; they are not copied",
            "save them with `pykraft zk dump --path /config/topics` if you still need them",
        )
    if others:
        yield warning(
            Code.ZNODE_LEFT_BEHIND,
            others,
            "has data that is not Kafka's; it is not copied, and is lost when the topic or entity above it is deleted",
            "save it with `pykraft zk dump`, and move the tool that reads it off ZooKeeper",
        )
    if consumer_groups:
        yield warning(
            Code.CONSUMERS_LEFT_BEHIND,
            [f"{paths.CONSUMERS}/{group}" for group in consumer_groups],
            "belongs to a consumer group that keeps its offsets in ZooKeeper; they are not copied",
            "if the group is still in use, have it commit its offsets to Kafka before the migration",
        )
