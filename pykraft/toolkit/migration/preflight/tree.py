"""Checks ZooKeeper's tree before a migration. Pure.

Each finding names its subject, says what is wrong and what to change. `blocker`s prevent a migration, stop it halfway
or lose something; `warning`s should be checked. Source: docs/ops.html (kraft_zk_migration),
KafkaConfig.scala, KRaftMigrationDriver.java, ClusterControlManager.java (Kafka 3.9).
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Final

import msgspec

from pykraft.common.wording import some
from pykraft.config.errors import UnknownValueError
from pykraft.core.controller.configs.topic_values import topic_integer
from pykraft.core.controller.kafka_bugs import Bug
from pykraft.core.controller.releases import Release
from pykraft.core.migration.client_entities import SCRAM_CODES
from pykraft.core.migration.passwords import password_encoder
from pykraft.core.migration.preconditions import ASSIGN_TOPIC_IDS, RESTORE_TOPIC_ID
from pykraft.core.migration.zk_contents import PasswordEncoder, PlainPasswords, is_password_config
from pykraft.errors import MissingExtraError
from pykraft.protocol.metadata_topic import METADATA_TOPIC
from pykraft.protocol.uuids import ZERO_UUID, uuid_from_text
from pykraft.security.zookeeper import IN_PLAINTEXT, ZooKeeperSecurity
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Finding, blocker, warning
from pykraft.toolkit.migration.preflight.broker_start import broker_start_failures
from pykraft.toolkit.migration.preflight.kafka_reader import kafka_failures
from pykraft.toolkit.migration.preflight.metadata_copy import Fate, copy_failures, fate, left_behind
from pykraft.toolkit.migration.preflight.znode_acls import check_znode_acls
from pykraft.toolkit.migration.settings.broker_rights import is_cluster_resource
from pykraft.toolkit.migration.settings.effective_config import LiveSettings
from pykraft.toolkit.migration.settings.setting_readers import SECRET, UNCLEAN_ELECTION, meaning
from pykraft.zookeeper import paths
from pykraft.zookeeper.acl_znodes import AclEntry
from pykraft.zookeeper.acls import ZkAcls
from pykraft.zookeeper.dump import TreeDump, subtrees
from pykraft.zookeeper.errors import ZkCode
from pykraft.zookeeper.port import JUTE_MAXBUFFER_BYTES
from pykraft.zookeeper.typed import decode_znode
from pykraft.zookeeper.znodes import (
    BrokerRegistration,
    Controller,
    Migration,
    PartitionState,
    TopicAssignment,
    ZnodeError,
)

MIN_ISR: Final = "min.insync.replicas"
LARGE_ZNODE_BYTES: Final = JUTE_MAXBUFFER_BYTES * 9 // 10
"""The size above which a znode gets a warning: 90% of ZooKeeper's default request limit, jute.maxbuffer."""
_CLIENT_ENTITIES: Final = tuple(f"{path}/" for path in (paths.CONFIG_USERS, paths.CONFIG_CLIENTS, paths.CONFIG_IPS))
_BROKEN_MAX: Final = 50
"""The maximum number of broken znodes that get a finding each. The others share one."""


class Survey(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of ZooKeeper. `refused` has the znodes that could not be read, `acls` the ACLs of those that a
    controller writes, `security` the credentials of the reader, and `consumer_groups` the children of /consumers."""

    tree: TreeDump
    refused: Mapping[str, ZkCode] = {}
    acls: Mapping[str, ZkAcls] = {}
    security: ZooKeeperSecurity = IN_PLAINTEXT
    consumer_groups: list[str] = []
    has_protected_znodes: bool = False


class SurveyedCluster(msgspec.Struct, kw_only=True):
    """Facts from ZooKeeper that the nodes' properties are checked against.

    `replicas` and `min_isr` have each topic's smallest replica count and min.insync.replicas. `broker_configs` has the
    stored dynamic configs by broker id. In `min_isr` and `broker_configs`, the key "" holds the cluster default.
    `client_entities` has the config keys of each user, client or IP znode. `cluster_acls` is None if ZooKeeper was not
    read.

    The caller fills in `granted_ms` (see `LiveSettings`), `controllers_release` (the oldest among the running
    controllers) and the controllers' `certificates`, by file name.
    """

    brokers: dict[int, BrokerRegistration] = {}
    has_acls: bool = False
    has_acl_znodes: bool = False
    has_protected_znodes: bool = False
    tokens: list[str] = []
    scram_users: list[str] = []
    secrets: list[str] = []
    replicas: dict[str, int] = {}
    min_isr: dict[str, int] = {}
    broker_configs: dict[str, dict[str, str]] = {}
    unclean_topics: list[str] = []
    deleted_topics: list[str] = []
    client_entities: dict[str, list[str]] = {}
    has_producer_ids: bool = False
    cluster_id: str = ""
    is_migrated: bool = False
    granted_ms: Mapping[int, int] = {}
    controllers_release: Release | None = None
    cluster_acls: list[AclEntry] | None = None
    certificates: Mapping[str, bytes] = {}

    @property
    def live(self) -> LiveSettings:
        """The brokers' dynamic configs, and the session timeouts that ZooKeeper grants."""
        return LiveSettings(self.broker_configs, self.granted_ms)


def check_zookeeper(
    survey: Survey, controller: Mapping[str, str] | None = None
) -> tuple[list[Finding], SurveyedCluster]:
    """Run the preflight checks on ZooKeeper's contents. Return (findings, facts about the cluster).

    The facts are the input for checking the nodes' properties files. `controller` is a controller's config, whose
    password.encoder.secret must decrypt the secrets in ZooKeeper.
    """
    tree = subtrees(survey.tree, paths.METADATA_ROOTS)
    values: dict[str, object] = {}
    unread: dict[str, object] = {}
    broken: list[ZnodeError] = []
    for path, node in tree.items():
        if (its_fate := fate(path, tree)) is Fate.DELETED:
            continue
        try:
            (values if its_fate is Fate.READ else unread)[path] = decode_znode(path, node.data).value
        except ZnodeError as error:
            if its_fate is Fate.READ:
                broken.append(error)
            else:
                unread[path] = node.data
    facts = _facts(values)
    facts.has_protected_znodes = survey.has_protected_znodes
    facts.has_acl_znodes = any(
        path in tree or path in survey.refused for path in (paths.ACLS_LITERAL, paths.ACLS_PREFIXED)
    )
    facts.deleted_topics = [path.rpartition("/")[2] for path in tree if path.startswith(paths.DELETE_TOPICS + "/")]
    passwords, unchecked = _passwords(controller, facts.secrets)
    # A wrong topic id has a finding of its own.
    failures = [error for error in copy_failures(tree, values, passwords) if error.remedy != RESTORE_TOPIC_ID]
    reported = {error.path for error in (*broken, *failures)}
    failures += (error for error in kafka_failures(tree, values) if error.path not in reported)
    findings = [
        *_access(survey),
        *_znode_errors(Code.BROKEN_ZNODE, broken),
        *_znode_errors(Code.COPY_FAILS, failures),
        *broker_start_failures(tree, survey.refused, facts.brokers, {error.path for error in (*broken, *failures)}),
        *unchecked,
        *_readable_secrets(facts.secrets),
        *_cluster(tree, values),
        *_controller(tree, values),
        *_later_epochs(values),
        *_topics(values, facts.brokers),
        *_deletions(facts.deleted_topics),
        *_large_znodes(tree),
        *left_behind(unread, survey.consumer_groups),
    ]
    return findings, facts


def _passwords(controller: Mapping[str, str] | None, secrets: list[str]) -> tuple[PasswordEncoder, list[Finding]]:
    """Return (the controller's password encoder, findings).

    If the encoder cannot be built, returns a plain-text encoder and a warning that `secrets` were not checked.
    """
    if not secrets:
        return PlainPasswords(), []
    try:
        if controller is not None:
            return password_encoder(controller.get(SECRET, ""), controller) or PlainPasswords(), []
        reason = "no controller's properties were given"
    except (UnknownValueError, MissingExtraError) as error:
        reason = str(error)
    return PlainPasswords(), [
        warning(
            Code.SECRETS_NOT_CHECKED,
            sorted({secret.partition(": ")[0] for secret in secrets}),
            f"has encrypted secrets, and the preflight cannot tell whether the controllers can decode them ({reason})",
            f"run `pykraft migration preflight --zookeeper … --properties FILE` with a file that has the {SECRET} of"
            " the controllers: a secret that cannot be decoded stops the copy",
        )
    ]


def _readable_secrets(secrets: list[str]) -> Iterator[Finding]:
    if secrets:
        yield warning(
            Code.SECRETS_IN_LOG,
            sorted({secret.partition(": ")[0] for secret in secrets}),
            "has encrypted configs, which KRaft stores as plain text in __cluster_metadata-0 on every controller and"
            " every broker",
            "replace the values by placeholders of a config provider before the migration, or close the log"
            " directories of all nodes to other users (chmod 700)",
        )


def stalled_topics(facts: SurveyedCluster, static_min_isr: int) -> Iterator[Finding]:
    """Yield warnings about topics with too few replicas to stay available while a broker restarts.

    A migration restarts every broker twice. `static_min_isr` is the highest min.insync.replicas in the brokers' files.
    """
    dynamic = (topic_integer(config, MIN_ISR) for config in facts.broker_configs.values())
    default = max([facts.min_isr.get("", static_min_isr), *filter(None, dynamic)])
    replicas = sorted(facts.replicas.items())
    if single := [topic for topic, count in replicas if count == 1]:
        yield warning(
            Code.NO_SPARE_REPLICA,
            single,
            "has a partition with one replica: its producers and consumers stand still whenever that broker restarts",
            "add a replica (kafka-reassign-partitions), or migrate at a time when its clients can wait",
        )
    if few := [topic for topic, count in replicas if 1 < count <= facts.min_isr.get(topic, default)]:
        yield warning(
            Code.NO_SPARE_REPLICA,
            few,
            f"has no more replicas than {MIN_ISR}: producers with acks=all have to wait whenever one of its brokers"
            " restarts",
            f"add a replica (kafka-reassign-partitions). Lowering the topic's {MIN_ISR} also helps, but messages that"
            " are acknowledged during a restart then have fewer copies",
        )


def _facts(values: Mapping[str, object]) -> SurveyedCluster:
    facts = SurveyedCluster()
    for path, value in values.items():
        if isinstance(value, BrokerRegistration):
            facts.brokers[int(path.rpartition("/")[2])] = value
        elif path.startswith((paths.ACLS_LITERAL + "/", paths.ACLS_PREFIXED + "/")):
            facts.has_acls = facts.has_acls or bool(value)
        elif path.startswith(paths.DELEGATION_TOKENS + "/"):
            facts.tokens.append(path.rpartition("/")[2])
        elif path.startswith(_CLIENT_ENTITIES) and isinstance(value, dict) and value:
            facts.client_entities[path] = list(value)
            if path.startswith(paths.CONFIG_USERS + "/") and value.keys() & SCRAM_CODES.keys():
                facts.scram_users.append(paths.desanitize(path.rpartition("/")[2]))
        elif path.startswith(paths.CONFIG_BROKERS + "/") and isinstance(value, dict):
            facts.secrets += [f"{path}: {name}" for name in value if is_password_config(name)]
            if path == paths.broker_config(None):
                _note_min_isr(facts, "", value)
            facts.broker_configs[paths.entity_name(path.rpartition("/")[2]) or ""] = value
        elif path.startswith(paths.CONFIG_TOPICS + "/") and isinstance(value, dict):
            _note_min_isr(facts, path.rpartition("/")[2], value)
            if meaning(UNCLEAN_ELECTION, value.get(UNCLEAN_ELECTION)) is True:
                facts.unclean_topics.append(path.rpartition("/")[2])
        elif isinstance(value, TopicAssignment) and value.partitions:
            facts.replicas[path.rpartition("/")[2]] = min(map(len, value.partitions.values()))
    facts.cluster_acls = [
        acl for path, acls in values.items() if isinstance(acls, list) and is_cluster_resource(path) for acl in acls
    ]
    facts.has_producer_ids = values.get(paths.PRODUCER_ID_BLOCK) is not None
    facts.cluster_id = str(values.get(paths.CLUSTER_ID, ""))
    migration = values.get(paths.MIGRATION)
    facts.is_migrated = isinstance(migration, Migration) and migration.kraft_metadata_offset > 0
    return facts


def _note_min_isr(facts: SurveyedCluster, topic: str, config: Mapping[str, str]) -> None:
    if (value := topic_integer(config, MIN_ISR)) is not None:
        facts.min_isr[topic] = value


def _access(survey: Survey) -> Iterator[Finding]:
    for path, code in sorted(survey.refused.items()):
        yield blocker(
            Code.ZOOKEEPER_NO_AUTH,
            path,
            f"cannot be read: ZooKeeper responds with {code.name}",
            "give the controllers the brokers' ZooKeeper credentials, or remove the znode's ACL"
            " (zookeeper-security-migration --zookeeper.acl unsecure)",
        )
    yield from check_znode_acls(survey.tree, survey.acls, survey.security)


def _znode_errors(code: Code, errors: list[ZnodeError]) -> Iterator[Finding]:
    for error in errors[:_BROKEN_MAX]:
        if error.path == paths.MIGRATION:
            remedy = f"{error.remedy}. For a znode without data, this is {Bug.EMPTY_MIGRATION.value}"
            yield blocker(Code.NULL_MIGRATION, error.path, error.reason, remedy)
        else:
            yield blocker(code, error.path, error.reason, error.remedy)
    if more := [error.path for error in errors[_BROKEN_MAX:]]:
        yield blocker(code, more, "cannot be copied either", "fix the znodes above and run the preflight again")


def _cluster(tree: TreeDump, values: Mapping[str, object]) -> Iterator[Finding]:
    if paths.CLUSTER_ID not in tree:
        yield blocker(
            Code.NO_CLUSTER_ID,
            paths.CLUSTER_ID,
            "does not exist: no broker was ever started on this ZooKeeper",
            "check the address and the chroot: they must match the brokers' zookeeper.connect",
        )
    elif isinstance(cluster_id := values.get(paths.CLUSTER_ID), str) and not _is_uuid(cluster_id):
        yield warning(
            Code.OLD_CLUSTER_ID,
            paths.CLUSTER_ID,
            f"holds {cluster_id!r}, which is not a base64 UUID",
            "kafka-storage rejects this id: write the meta.properties of Apache Kafka's controllers by hand",
        )
    if not any(path.startswith(paths.BROKER_IDS + "/") for path in tree):
        yield blocker(
            Code.NO_BROKERS,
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
            Code.NO_CONTROLLER_EPOCH,
            paths.CONTROLLER_EPOCH,
            "does not exist: no ZooKeeper controller was ever elected",
            "start the brokers in ZooKeeper mode and wait until one of them is the controller",
        )
    controller, migration = values.get(paths.CONTROLLER), values.get(paths.MIGRATION)
    held = isinstance(controller, Controller) and controller.is_kraft
    done = isinstance(migration, Migration) and migration.kraft_metadata_offset > 0
    if paths.CONTROLLER not in tree:
        yield blocker(
            Code.NO_CONTROLLER,
            paths.CONTROLLER,
            "does not exist: no broker is the ZooKeeper controller",
            "wait for the controller election; if no broker is elected, check the brokers' logs",
        )
    elif held and isinstance(controller, Controller):
        yield blocker(
            Code.KRAFT_CONTROLLER,
            paths.CONTROLLER,
            f"is held by KRaft controller {controller.broker_id} (epoch {controller.kraft_controller_epoch}): a"
            " migration is in progress, or was only partly rolled back",
            "see `pykraft migration status`; to roll back, run `pykraft migration rollback`. Do not delete the znode"
            " while a controller runs, a broker is in KRaft mode, or ZooKeeper lacks changes",
        )
    if done and isinstance(migration, Migration):
        yield blocker(
            Code.STALE_MIGRATION,
            paths.MIGRATION,
            f"says that controller {migration.kraft_controller_id} has copied this ZooKeeper already (up to offset"
            f" {migration.kraft_metadata_offset})",
            "keep the znode while that migration is in progress. After a rollback, delete it before a new attempt with"
            " an empty data directory: otherwise Kafka's controllers skip the copy and delete ZooKeeper's metadata",
        )


def _later_epochs(values: Mapping[str, object]) -> Iterator[Finding]:
    """Yield a blocker if ZooKeeper's controller refuses to change partitions. Source: PartitionStateMachine.scala."""
    epoch, holder = values.get(paths.CONTROLLER_EPOCH), values.get(paths.CONTROLLER)
    if not isinstance(epoch, int) or (isinstance(holder, Controller) and holder.is_kraft):
        return
    later = {
        f"{paths.topic_of(path)}-{path.split('/')[-2]}": state.controller_epoch
        for path, state in values.items()
        if isinstance(state, PartitionState) and state.controller_epoch > epoch
    }
    if later:
        yield blocker(
            Code.LATER_CONTROLLER_EPOCH,
            sorted(later),
            f"has a later controller epoch than {paths.CONTROLLER_EPOCH}, which is {epoch}, so it gets no new leader"
            f" when its broker stops. A rollback by hand can cause this ({Bug.PARTITION_EPOCH.value})",
            f"restart no broker. Run `zookeeper-shell CONNECT set {paths.CONTROLLER_EPOCH} {max(later.values())}`, and"
            f" directly afterwards `zookeeper-shell CONNECT delete {paths.CONTROLLER}`, so that a broker is elected",
        )


def _topics(values: Mapping[str, object], brokers: Mapping[int, BrokerRegistration]) -> Iterator[Finding]:
    topics = {path.rpartition("/")[2]: value for path, value in values.items() if isinstance(value, TopicAssignment)}
    yield from _topic_ids(topics)
    if METADATA_TOPIC in topics:
        yield blocker(
            Code.RESERVED_TOPIC,
            METADATA_TOPIC,
            "is a topic in ZooKeeper, and a broker in migration mode takes its directory for the metadata log",
            "copy its messages to another topic if you need them, and delete it",
        )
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
            Code.BROKER_WITH_REPLICAS_MISSING,
            f"broker {broker}",
            f"is not registered in ZooKeeper and has {len(partitions)} replicas ({some(partitions)}); the migration"
            " waits for it",
            "start the broker; if it is decommissioned, reassign its replicas first (kafka-reassign-partitions)",
        )
    yield from _reassignments(values, moving)
    if stateless:
        yield blocker(
            Code.PARTITION_WITHOUT_STATE,
            stateless,
            "has no partition state znode: the partition never had a leader",
            "start the brokers with its replicas, and check the log of the ZooKeeper-mode controller, which creates the"
            " state; if the partition has messages, restore the znode from a backup instead",
        )
    if leaderless:
        yield warning(
            Code.PARTITION_OFFLINE,
            leaderless,
            "has no leader",
            "start the brokers in its ISR; the migration does not change its state",
        )


def _topic_ids(topics: Mapping[str, TopicAssignment]) -> Iterator[Finding]:
    without = sorted(name for name, topic in topics.items() if topic.topic_id is None)
    if without:
        yield blocker(
            Code.TOPIC_WITHOUT_ID,
            without,
            "has no topic_id in ZooKeeper",
            ASSIGN_TOPIC_IDS,
        )
    ids = {name: topic.topic_id for name, topic in topics.items() if topic.topic_id is not None}
    wrong = sorted(name for name, topic_id in ids.items() if not _is_uuid(topic_id))
    if wrong:
        yield blocker(
            Code.TOPIC_ID_BROKEN,
            wrong,
            "has a topic_id that is not a UUID",
            RESTORE_TOPIC_ID,
        )
    for topic_id, count in Counter(ids.values()).items():
        if count > 1:
            names = sorted(name for name, held in ids.items() if held == topic_id)
            yield blocker(
                Code.TOPIC_ID_TWICE,
                names,
                f"have the same topic_id {topic_id}",
                f"for each of them, {RESTORE_TOPIC_ID}",
            )


def _reassignments(values: Mapping[str, object], moving: list[str]) -> Iterator[Finding]:
    if moving:
        yield blocker(
            Code.REASSIGNMENT,
            moving,
            "is being reassigned",
            "wait until `kafka-reassign-partitions --list` is empty, or cancel the reassignments",
        )
    elif (path := paths.REASSIGN_PARTITIONS) in values:
        yield blocker(
            Code.REASSIGNMENT,
            path,
            "holds a plan that no controller is running. The migration's restarts would begin that reassignment",
            f"if the znode is still there after a minute, save it with `zookeeper-shell CONNECT get {path}`, and delete"
            f" it with `zookeeper-shell CONNECT delete {path}`",
        )


def _deletions(deleted: list[str]) -> Iterator[Finding]:
    if deleted:
        yield warning(
            Code.PENDING_DELETION,
            deleted,
            "is marked for deletion and still exists; the migration skips the topic and"
            " removes it from ZooKeeper, but its replicas on brokers that are down stay on their disks",
            "start the brokers that have its replicas and wait until the topic is deleted",
        )


def _large_znodes(tree: TreeDump) -> Iterator[Finding]:
    sizes = {path: len(node.data) for path, node in tree.items() if node.data and len(node.data) > LARGE_ZNODE_BYTES}
    if sizes:
        yield warning(
            Code.LARGE_ZNODE,
            sorted(sizes, key=sizes.__getitem__, reverse=True),
            f"holds up to {max(sizes.values())} bytes, and by default a controller cannot write a znode of more than"
            f" {JUTE_MAXBUFFER_BYTES} bytes back to ZooKeeper",
            "give the ZooKeeper servers and the controllers the same larger jute.maxbuffer: as a setting for pykraft,"
            " as -Djute.maxbuffer in KAFKA_OPTS for Apache Kafka",
        )
