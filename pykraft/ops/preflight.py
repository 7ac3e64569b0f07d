"""Checks ZooKeeper's tree before a migration. Pure.

Each finding names its subject, says what is wrong and what to change. `blocker`s prevent a migration, stop it halfway
or lose something; `warning`s should be checked. Source: docs/ops.html (kraft_zk_migration),
KafkaConfig.scala, KRaftMigrationDriver.java, ClusterControlManager.java (Kafka 3.9).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Final

import msgspec

from pykraft.migration.client_entities import SCRAM_CODES
from pykraft.migration.preconditions import ASSIGN_TOPIC_IDS, some
from pykraft.migration.zk_contents import is_password_config
from pykraft.ops.findings import Finding as Finding
from pykraft.ops.findings import Severity as Severity
from pykraft.ops.findings import blocker as blocker
from pykraft.ops.findings import warning as warning
from pykraft.protocol.uuids import ZERO_UUID, uuid_from_text
from pykraft.security.zookeeper import IN_PLAINTEXT, ZooKeeperSecurity
from pykraft.zookeeper import paths
from pykraft.zookeeper.acls import PERM_CREATE, PERM_DELETE, PERM_WRITE, ZkAcls
from pykraft.zookeeper.dump import TreeDump
from pykraft.zookeeper.errors import ZkCode
from pykraft.zookeeper.typed import typed
from pykraft.zookeeper.znodes import (
    BrokerRegistration,
    Controller,
    Migration,
    PartitionState,
    TopicAssignment,
    ZnodeError,
)

WRITTEN_PATHS: Final = (
    paths.CONTROLLER, paths.CONTROLLER_EPOCH, paths.MIGRATION, paths.BROKER_TOPICS, paths.CONFIG_TOPICS,
    paths.CONFIG_BROKERS, paths.CONFIG_USERS, paths.CONFIG_CHANGES, paths.DELETE_TOPICS, paths.PRODUCER_ID_BLOCK,
)  # fmt: skip
"""Znodes that a controller writes; their ACLs show whether a controller is allowed to."""

MIN_ISR: Final = "min.insync.replicas"
_BROKEN_MAX: Final = 50
"""Broken znodes that are reported one by one; the others are counted."""


class Survey(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of ZooKeeper. `refused` has the znodes that could not be read, `acls` the ACLs of the existing
    WRITTEN_PATHS, and `security` the credentials of the reader."""

    tree: TreeDump
    refused: Mapping[str, ZkCode] = {}
    acls: Mapping[str, ZkAcls] = {}
    security: ZooKeeperSecurity = IN_PLAINTEXT


class SurveyedCluster(msgspec.Struct, kw_only=True):
    """Facts from ZooKeeper that the nodes' properties are checked against. `replicas` has the smallest replica
    count of each topic, `min_isr` the min.insync.replicas of each topic, with the brokers' default under the key ""."""

    brokers: dict[int, BrokerRegistration] = {}
    has_acls: bool = False
    tokens: list[str] = []
    scram_users: list[str] = []
    secrets: list[str] = []
    replicas: dict[str, int] = {}
    min_isr: dict[str, int] = {}
    is_migrated: bool = False


def check_zookeeper(survey: Survey) -> tuple[list[Finding], SurveyedCluster]:
    """The findings about ZooKeeper, and the facts that properties are checked against."""
    values: dict[str, object] = {}
    broken: list[ZnodeError] = []
    for path, node in survey.tree.items():
        try:
            values[path] = typed(path, node.data).value
        except ZnodeError as error:
            broken.append(error)
    facts = _facts(survey.tree, values)
    findings = [
        *_access(survey),
        *_broken(broken),
        *_cluster(survey.tree, values),
        *_controller(survey.tree, values),
        *_topics(values, facts.brokers),
        *_deletions(survey.tree),
    ]
    return findings, facts


def _facts(tree: TreeDump, values: Mapping[str, object]) -> SurveyedCluster:
    facts = SurveyedCluster()
    for path, value in values.items():
        if isinstance(value, BrokerRegistration):
            facts.brokers[int(path.rpartition("/")[2])] = value
        elif path.startswith((paths.ACLS_LITERAL + "/", paths.ACLS_PREFIXED + "/")):
            facts.has_acls = facts.has_acls or bool(value)
        elif path.startswith(paths.DELEGATION_TOKENS + "/"):
            facts.tokens.append(path.rpartition("/")[2])
        elif (
            path.startswith(paths.CONFIG_USERS + "/") and isinstance(value, dict) and value.keys() & SCRAM_CODES.keys()
        ):
            facts.scram_users.append(paths.desanitize(path.rpartition("/")[2]))
        elif path.startswith(paths.CONFIG_BROKERS + "/") and isinstance(value, dict):
            facts.secrets += [f"{path}: {name}" for name in value if is_password_config(name)]
            if path == paths.broker_config(None):
                _note_min_isr(facts, "", value)
        elif path.startswith(paths.CONFIG_TOPICS + "/") and isinstance(value, dict):
            _note_min_isr(facts, path.rpartition("/")[2], value)
        elif isinstance(value, TopicAssignment) and value.partitions:
            facts.replicas[path.rpartition("/")[2]] = min(map(len, value.partitions.values()))
    migration = values.get(paths.MIGRATION)
    facts.is_migrated = isinstance(migration, Migration) and migration.kraft_metadata_offset > 0
    return facts


def _note_min_isr(facts: SurveyedCluster, topic: str, config: Mapping[str, str]) -> None:
    if (text := config.get(MIN_ISR, "")).isdecimal():
        facts.min_isr[topic] = int(text)


def _access(survey: Survey) -> Iterator[Finding]:
    for path, code in sorted(survey.refused.items()):
        yield blocker(
            "zookeeper-no-auth",
            path,
            f"cannot be read: ZooKeeper responds with {code.name}",
            "give the controllers the brokers' ZooKeeper credentials, or remove the znode's ACL"
            " (zookeeper-security-migration --zookeeper.acl unsecure)",
        )
    needed = PERM_WRITE | PERM_CREATE | PERM_DELETE
    closed = [
        path for path, acls in survey.acls.items()
        if not any(survey.security.is_named(acl.scheme, acl.id) and acl.perms & needed == needed for acl in acls)
    ]  # fmt: skip
    if closed:
        yield blocker(
            "zookeeper-acl",
            sorted(closed),
            "can be changed only by an authenticated ZooKeeper client",
            "give the brokers' java.security.auth.login.config and zookeeper.set.acl to the controllers, and to this"
            " check with --zk-tls-config-file; or remove the ACLs for the migration"
            " (zookeeper-security-migration --zookeeper.acl unsecure)",
        )


def _broken(broken: list[ZnodeError]) -> Iterator[Finding]:
    for error in broken[:_BROKEN_MAX]:
        code = "null-migration" if error.path == paths.MIGRATION else "broken-znode"
        yield blocker(code, error.path, error.reason, error.remedy)
    if len(broken) > _BROKEN_MAX:
        yield blocker(
            "broken-znode",
            "ZooKeeper",
            f"{len(broken) - _BROKEN_MAX} more znodes cannot be read",
            "fix the listed znodes and run the preflight again",
        )


def _cluster(tree: TreeDump, values: Mapping[str, object]) -> Iterator[Finding]:
    if paths.CLUSTER_ID not in tree:
        yield blocker(
            "no-cluster-id",
            paths.CLUSTER_ID,
            "does not exist: no broker was ever started on this ZooKeeper",
            "check the address and the chroot: they must match the brokers' zookeeper.connect",
        )
    elif isinstance(cluster_id := values.get(paths.CLUSTER_ID), str) and not _is_uuid(cluster_id):
        yield warning(
            "old-cluster-id",
            paths.CLUSTER_ID,
            f"holds {cluster_id!r}, which is not a base64 UUID",
            "kafka-storage rejects this id: write the meta.properties of Apache Kafka's controllers by hand",
        )
    if not any(path.startswith(paths.BROKER_IDS + "/") for path in tree):
        yield blocker(
            "no-brokers",
            paths.BROKER_IDS,
            "has no children: no broker is running on this ZooKeeper",
            "start the brokers, and check the chroot of the address",
        )


def _is_uuid(text: str) -> bool:
    try:
        return uuid_from_text(text) != ZERO_UUID
    except ValueError:
        return False


def _controller(tree: TreeDump, values: Mapping[str, object]) -> Iterator[Finding]:
    if paths.CONTROLLER_EPOCH not in tree:
        yield blocker(
            "no-controller-epoch",
            paths.CONTROLLER_EPOCH,
            "does not exist: no ZooKeeper controller was ever elected",
            "start the brokers in ZooKeeper mode and wait until one of them is the controller",
        )
    controller, migration = values.get(paths.CONTROLLER), values.get(paths.MIGRATION)
    held = isinstance(controller, Controller) and controller.is_kraft
    done = isinstance(migration, Migration) and migration.kraft_metadata_offset > 0
    if paths.CONTROLLER not in tree:
        yield blocker(
            "no-controller",
            paths.CONTROLLER,
            "does not exist: no broker is the ZooKeeper controller",
            "wait for the controller election; if no broker is elected, check the brokers' logs",
        )
    elif held and isinstance(controller, Controller):
        yield blocker(
            "kraft-controller",
            paths.CONTROLLER,
            f"is held by KRaft controller {controller.broker_id} (epoch {controller.kraft_controller_epoch}): a"
            " migration is in progress, or was only partly rolled back",
            "see `pykraft migration status`; to roll back, stop the controllers, then delete /controller and"
            " /migration",
        )
    if done and isinstance(migration, Migration):
        yield blocker(
            "stale-migration",
            paths.MIGRATION,
            f"says that controller {migration.kraft_controller_id} has copied this ZooKeeper already (up to offset"
            f" {migration.kraft_metadata_offset})",
            "keep the znode while that migration is in progress. After a rollback, delete it before a new attempt with"
            " an empty data directory: otherwise Kafka's controllers skip the copy and delete ZooKeeper's metadata",
        )


def _topics(values: Mapping[str, object], brokers: Mapping[int, BrokerRegistration]) -> Iterator[Finding]:
    deleted = {path.rpartition("/")[2] for path in values if path.startswith(paths.DELETE_TOPICS + "/")}
    topics = {
        path.rpartition("/")[2]: value for path, value in values.items()
        if isinstance(value, TopicAssignment) and path.rpartition("/")[2] not in deleted
    }  # fmt: skip
    yield from _topic_ids(topics)
    stateless, leaderless, moving = [], [], []
    missing: dict[int, list[str]] = {}
    for name, topic in topics.items():
        for number, replicas in topic.partitions.items():
            partition = f"{name}-{number}"
            for broker in replicas:
                if brokers and broker not in brokers:
                    missing.setdefault(broker, []).append(partition)
            if topic.adding_replicas.get(number) or topic.removing_replicas.get(number):
                moving.append(partition)
            state = values.get(paths.topic_partition_state(name, number))
            if not isinstance(state, PartitionState):
                stateless.append(partition)
            elif state.leader < 0:
                leaderless.append(partition)
    for broker, partitions in sorted(missing.items()):
        yield blocker(
            "broker-with-replicas-missing",
            f"broker {broker}",
            f"is not registered in ZooKeeper and has {len(partitions)} replicas ({some(partitions)}); the migration"
            " waits for it",
            "start the broker; if it is decommissioned, reassign its replicas first (kafka-reassign-partitions)",
        )
    yield from _reassignments(values, moving)
    if stateless:
        yield blocker(
            "partition-without-state",
            stateless,
            "has no partition state znode: the partition never had a leader",
            "check that the ZooKeeper-mode controller is running and creates the state, or delete the topic",
        )
    if leaderless:
        yield warning(
            "partition-offline",
            leaderless,
            "has no leader",
            "start the brokers in its ISR; the migration does not change its state",
        )


def _topic_ids(topics: Mapping[str, TopicAssignment]) -> Iterator[Finding]:
    without = sorted(name for name, topic in topics.items() if topic.topic_id is None)
    if without:
        yield blocker(
            "topic-without-id",
            without,
            "has no topic_id in ZooKeeper",
            ASSIGN_TOPIC_IDS,
        )
    ids = {name: topic.topic_id for name, topic in topics.items() if topic.topic_id is not None}
    wrong = sorted(name for name, topic_id in ids.items() if not _is_uuid(topic_id))
    if wrong:
        yield blocker(
            "topic-id-broken",
            wrong,
            "has a topic_id that is not a UUID",
            "restore the topic's znode from a backup",
        )
    for topic_id, count in Counter(ids.values()).items():
        if count > 1:
            names = sorted(name for name, held in ids.items() if held == topic_id)
            yield blocker(
                "topic-id-twice",
                names,
                f"have the same topic_id {topic_id}",
                "delete all but one of these topics",
            )


def _reassignments(values: Mapping[str, object], moving: list[str]) -> Iterator[Finding]:
    if moving or paths.REASSIGN_PARTITIONS in values:
        yield blocker(
            "reassignment",
            moving or paths.REASSIGN_PARTITIONS,
            "is being reassigned",
            "wait until `kafka-reassign-partitions --list` is empty, or cancel the reassignments",
        )


def _deletions(tree: TreeDump) -> Iterator[Finding]:
    deleted = [path.rpartition("/")[2] for path in tree if path.startswith(paths.DELETE_TOPICS + "/")]
    if deleted:
        yield warning(
            "pending-deletion",
            deleted,
            "is marked for deletion and still exists; the migration skips the topic and"
            " removes it from ZooKeeper, but its replicas on brokers that are down stay on their disks",
            "start the brokers that have its replicas and wait until the topic is deleted",
        )
