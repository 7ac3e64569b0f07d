"""The table of who reads each setting of Kafka 3.9 in ZooKeeper mode, during a migration and in KRaft mode. Pure.

In ZooKeeper mode a broker is the controller, so the controller's settings are in the brokers' files. KRaft controllers
read them from their own; `preflight.release_limits` has the settings that older ones ignore.

Source: ControllerServer.scala, ControllerApis.scala, ControllerChannelManager.scala,
KafkaController.scala, ZkAdminManager.scala, ServerTopicConfigSynonyms.java.
"""

import re
from contextlib import suppress
from enum import Enum, StrEnum, auto
from fnmatch import fnmatchcase
from functools import lru_cache
from typing import Final, NamedTuple

from pykraft.common.java.text import trim
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.providers import PROVIDERS, is_placeholder, placeholders
from pykraft.config.values import ConfigValueError, is_enabled, parse_value, split_list
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS
from pykraft.core.controller.secrets import is_secret_config
from pykraft.core.image.model import ResourceType

MIGRATION_FLAG: Final = "zookeeper.metadata.migration.enable"
ZOOKEEPER_CONNECT: Final = "zookeeper.connect"
IBP: Final = "inter.broker.protocol.version"
SECRET: Final = "password.encoder.secret"
OLD_SECRET: Final = "password.encoder.old.secret"
INTER_BROKER_LISTENER: Final = "inter.broker.listener.name"
POLICY_COMPATIBILITY: Final = "alter.config.policy.kraft.compatibility.enable"
CONTROL_PLANE_LISTENER: Final = "control.plane.listener.name"
AUTHORIZER: Final = "authorizer.class.name"
SUPER_USERS: Final = "super.users"
ALLOW_EVERYONE: Final = "allow.everyone.if.no.acl.found"
PRINCIPAL_BUILDER: Final = "principal.builder.class"
UNCLEAN_ELECTION: Final = "unclean.leader.election.enable"
ACL_AUTHORIZER: Final = "kafka.security.authorizer.AclAuthorizer"
STANDARD_AUTHORIZER: Final = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
ID_GENERATION: Final = "broker.id.generation.enable"
RESERVED_BROKER_MAX_ID: Final = 1000
CONFLUENT_LINK_TOPIC: Final = "confluent.cluster.link.metadata.topic.enable"
CONFLUENT_RULE_PROVIDERS: Final = "confluent.authorizer.access.rule.providers"
_BESIDE_APACHE_KAFKA: Final = (
    "confluent.support.",
    "confluent.ansible.",
    "confluent.metrics.reporter.",
    "confluent.monitoring.",
    "confluent.telemetry.",
)
"""Prefixes of confluent.* keys that do not indicate Confluent Server: the community edition or plugins use them."""

_OUTSIDE_KAFKA_CONFIG: Final = (SUPER_USERS, ALLOW_EVERYONE)
_LISTENER_PREFIX: Final = re.compile(r"listener\.name\.[^.]+\.(?:[^.]+\.(?=sasl\.|connections\.))?")
_PROVIDER_NAMES: Final = re.compile(r"config\.providers(\.[^.]+\.class)?")
_EMBEDDED_SECRET: Final = re.compile(r"(?i)(password|secret|credentials|\.key|jaas\.config)\s?=|://[^/@,:]*:[^/@,]*@")
"""Matches a secret inside another setting's value: a line joined by a stray backslash, or a URL with a password."""


class Readers(StrEnum):
    NOBODY = "nobody"
    BROKERS = "brokers"
    CONTROLLERS = "controllers"
    BOTH = "both"


class Carry(Enum):
    """How closely a controller's value of a setting has to match the brokers'."""

    EQUAL = auto()
    """The controller needs the brokers' value; any other changes how the cluster behaves."""
    ANY = auto()
    """The controller needs the setting, but may have its own value, such as its own key store."""
    ADVISED = auto()
    """The brokers' value is recommended; a missing or different value is only a warning."""
    NOTHING = auto()


class Group(NamedTuple):
    """Settings that the same kinds of node read at each migration stage. `patterns` has space-separated key globs."""

    title: str
    in_zookeeper: Readers
    in_migration: Readers
    in_kraft: Readers
    carry: Carry
    patterns: str


NOBODY, BROKERS, CONTROLLERS, BOTH = Readers

DECISIONS: Final = Group(
    "deletion, policies and leader balancing",
    BROKERS,
    CONTROLLERS,
    CONTROLLERS,
    Carry.EQUAL,
    "delete.topic.enable create.topic.policy.class.name alter.config.policy.class.name auto.leader.rebalance.enable"
    " leader.imbalance.check.interval.seconds",
)
TOPICS: Final = Group(
    "new topics and elections",
    BROKERS,
    BOTH,
    BOTH,
    Carry.EQUAL,
    "num.partitions default.replication.factor min.insync.replicas unclean.leader.election.enable"
    " remote.log.storage.system.enable",
)
ACCESS: Final = Group(
    "authorization, tokens and quotas",
    BROKERS,
    BOTH,
    BOTH,
    Carry.EQUAL,
    f"{AUTHORIZER} {SUPER_USERS} {ALLOW_EVERYONE} {PRINCIPAL_BUILDER} delegation.token.* controller.quota.window.*"
    " client.quota.callback.class",
)
TOPIC_DEFAULTS: Final = Group(
    "defaults of topic configs",
    BROKERS,
    BOTH,
    BOTH,
    Carry.ADVISED,
    "compression.* message.max.bytes log.cleanup.policy log.cleaner.delete.retention.ms log.cleaner.*.compaction.lag.ms"
    " log.cleaner.min.cleanable.ratio log.flush.interval.* log.flush.scheduler.interval.ms log.index.*"
    " log.local.retention.* log.message.* log.preallocate log.retention.bytes log.retention.hours"
    " log.retention.minutes log.retention.ms log.roll.* log.segment.*",
)
QUORUM: Final = Group(
    "the quorum",
    NOBODY,
    BOTH,
    BOTH,
    Carry.NOTHING,
    "process.roles controller.listener.names controller.quorum.* sasl.mechanism.controller.protocol metadata.*"
    " broker.heartbeat.interval.ms broker.session.timeout.ms initial.broker.registration.timeout.ms"
    " server.max.startup.time.ms",
)
ZOOKEEPER_DATA: Final = Group(
    "the data in ZooKeeper", BROKERS, BOTH, NOBODY, Carry.EQUAL, "zookeeper.set.acl password.encoder.*"
)
ZOOKEEPER_SECURITY: Final = Group(
    "TLS to ZooKeeper", BROKERS, BOTH, NOBODY, Carry.ANY, "zookeeper.ssl.* zookeeper.clientCnxnSocket"
)
ZOOKEEPER_SESSION: Final = Group(
    "the ZooKeeper session",
    BROKERS,
    BOTH,
    NOBODY,
    Carry.NOTHING,
    f"{ZOOKEEPER_CONNECT} zookeeper.*.timeout.ms zookeeper.max.in.flight.requests",
)
INTER_BROKER: Final = Group(
    "the inter-broker listener",
    BROKERS,
    BOTH,
    BROKERS,
    Carry.ANY,
    f"{INTER_BROKER_LISTENER} security.inter.broker.protocol sasl.mechanism.inter.broker.protocol",
)
ACCEPTING: Final = Group(
    "accepting connections",
    BROKERS,
    BOTH,
    BOTH,
    Carry.NOTHING,
    "sasl.enabled.mechanisms sasl.server.* sasl.kerberos.principal.to.local.rules sasl.oauthbearer.clock.*"
    " sasl.oauthbearer.expected.* sasl.oauthbearer.jwks.* ssl.client.auth ssl.principal.mapping.rules ssl.allow.*",
)
CONNECTING: Final = Group("TLS and logins", BROKERS, BOTH, BOTH, Carry.ANY, "ssl.* sasl.* security.providers")
IDENTITY: Final = Group(
    "a node's id, addresses and directories",
    BROKERS,
    BOTH,
    BOTH,
    Carry.NOTHING,
    "node.id broker.id listeners advertised.listeners listener.security.protocol.map log.dir log.dirs",
)
ZOOKEEPER_ONLY: Final = Group(
    "ZooKeeper mode only",
    BROKERS,
    BROKERS,
    NOBODY,
    Carry.NOTHING,
    f"{IBP} {CONTROL_PLANE_LISTENER} broker.id.generation.enable reserved.broker.max.id controlled.shutdown.max.retries"
    " controlled.shutdown.retry.backoff.ms leader.imbalance.per.broker.percentage",
)
MIGRATION: Final = Group("the migration", NOBODY, BOTH, NOBODY, Carry.NOTHING, "zookeeper.metadata.migration.*")

GROUPS: Final = (
    DECISIONS,
    TOPICS,
    ACCESS,
    TOPIC_DEFAULTS,
    ZOOKEEPER_DATA,
    ZOOKEEPER_SECURITY,
    INTER_BROKER,
    QUORUM,
    ACCEPTING,
    CONNECTING,
    ZOOKEEPER_SESSION,
    MIGRATION,
    IDENTITY,
    ZOOKEEPER_ONLY,
    Group(
        "KRaft elections",
        NOBODY,
        CONTROLLERS,
        CONTROLLERS,
        Carry.NOTHING,
        "eligible.leader.replicas.enable unclean.leader.election.interval.ms",
    ),
    Group(
        "a node's threads, sockets and metrics",
        BROKERS,
        BOTH,
        BOTH,
        Carry.NOTHING,
        "num.io.threads num.network.threads queued.max.* socket.* connection.* connections.* max.connection*"
        " request.timeout.ms controller.socket.timeout.ms early.start.listeners quota.window.* metric.reporters"
        " metrics.* kafka.metrics.* auto.include.jmx.reporter unstable.*",
    ),
    Group(
        "logs, replication, groups and transactions",
        BROKERS,
        BROKERS,
        BROKERS,
        Carry.NOTHING,
        "auto.create.topics.enable background.threads broker.rack controlled.shutdown.enable log.cleaner.*"
        " log.dir.failure.timeout.ms log.flush.*.checkpoint.interval.ms log.initial.task.delay.ms"
        " log.retention.check.interval.ms num.recovery.* num.replica.* replica.* replication.quota.* alter.log.dirs.*"
        " fetch.* max.incremental.* max.request.partition.size.limit delete.records.* producer.* group.* offset.*"
        " offsets.* transaction.* transactional.* remote.* telemetry.max.bytes",
    ),
)
"""All groups of settings. A key belongs to the first group with a matching pattern."""

PLUGIN_CLASSES: Final = (
    AUTHORIZER,
    PRINCIPAL_BUILDER,
    "create.topic.policy.class.name",
    "alter.config.policy.class.name",
    "client.quota.callback.class",
    "security.providers",
    "ssl.engine.factory.class",
    "sasl.login.class",
    "sasl.login.callback.handler.class",
    "sasl.client.callback.handler.class",
    "sasl.server.callback.handler.class",
)
"""The settings that make a controller load a class. Such a class gets the whole file, so it may read any key."""

_NOT_FOR_PLUGINS: Final = (
    "listener.name.*",
    "config.providers*",
    "zookeeper.*",
    "authorizer.zookeeper.*",
    "rsm.config.*",
    "rlmm.config.*",
    "remote.log.*",
    "port",
    "host.name",
    "advertised.port",
    "advertised.host.name",
    POLICY_COMPATIBILITY,
)
"""Patterns for keys that KafkaConfig does not define but that are not meant for a controller plugin either.

They belong to listeners, to broker-only plugins, to releases before 3.0, or to ZooKeeper-mode brokers from 3.9.2 on.
"""
_PUBLISHED: Final = (QUORUM, ACCEPTING, ZOOKEEPER_SESSION, MIGRATION, IDENTITY, ZOOKEEPER_ONLY)


@lru_cache(maxsize=4096)
def group_of(key: str) -> Group | None:
    """Return the entry of GROUPS that says which nodes read `key`, or None if Kafka does not read it.

    `key` must not have a listener prefix.
    """
    if key not in BROKER_CONFIGS and key not in _OUTSIDE_KAFKA_CONFIG:
        return None
    return next((group for group in GROUPS if any(fnmatchcase(key, each) for each in group.patterns.split())), None)


def is_zookeeper_key(key: str) -> bool:
    """Return whether a key is one of the zookeeper.* settings, which a node loses in KRaft mode."""
    return key.startswith("zookeeper.")


def without_listener(key: str) -> str:
    """Return a key without the prefix of a listener and a SASL mechanism."""
    prefix = _LISTENER_PREFIX.match(key)
    return key if prefix is None else key[prefix.end() :]


def plugin_keys(config: KafkaConfig) -> list[str]:
    """Return the keys of PLUGIN_CLASSES, with or without a listener's prefix, whose class is not one of Kafka's."""
    return [
        key
        for key in config
        if without_listener(key) in PLUGIN_CLASSES
        and config.is_set(key)
        and not config.known.get(key, "").startswith(("org.apache.kafka.", "kafka."))
    ]


def is_plugin_setting(key: str) -> bool:
    """Whether a config key is unknown to Kafka itself, and may be meant for a controller plugin."""
    is_key = re.fullmatch(r"[\w-]+(\.[\w-]+)+", key, re.ASCII) is not None  # A stray line may be part of a secret.
    return is_key and group_of(key) is None and not any(fnmatchcase(key, each) for each in _NOT_FOR_PLUGINS)


def is_confluent_server_setting(key: str) -> bool:
    """Whether a key suggests that its file is that of Confluent Server."""
    return key.startswith("confluent.") and not key.startswith(_BESIDE_APACHE_KAFKA) and is_plugin_setting(key)


def needed_keys(config: KafkaConfig) -> list[str]:
    """Return the keys of a node's file that an orchestrator reads."""
    has_plugin = bool(plugin_keys(config))

    def is_needed(key: str) -> bool:
        group = group_of(without_listener(key))
        if group is not None:
            return group.carry is not Carry.NOTHING or group in _PUBLISHED
        if is_confluent_server_setting(key):
            return True
        return key.startswith(("config.providers", "authorizer.zookeeper.")) or (has_plugin and is_plugin_setting(key))

    return list(filter(is_needed, config))


def is_secret(key: str, value: str) -> bool:
    """Whether a setting's value is a secret, which must not be shown or leave the node.

    A config provider's placeholder is not a secret.
    """
    if is_placeholder(value):
        return False
    is_open = key in _OUTSIDE_KAFKA_CONFIG or _PROVIDER_NAMES.fullmatch(key) is not None
    is_open |= key in (CONFLUENT_LINK_TOPIC, CONFLUENT_RULE_PROVIDERS)
    return _EMBEDDED_SECRET.search(value) is not None or (not is_open and is_secret_config(ResourceType.BROKER, key))


def meaning(key: str, text: str | None) -> object:
    """Normalize a config value for comparison, by parsing it as Kafka does. None stands for the default."""
    definition = BROKER_CONFIGS.get(without_listener(key))
    if text is None:
        text = "" if definition is None else definition.default or ""
    if key == SUPER_USERS:
        return frozenset(filter(None, map(trim, text.split(";"))))
    if key == PROVIDERS:
        return frozenset(split_list(text))
    if key == ALLOW_EVERYONE and not any(placeholders(text)):
        return is_enabled(text)
    if definition is not None and text:
        with suppress(ConfigValueError):
            return parse_value(key, text, definition.type)
    return trim(text)
