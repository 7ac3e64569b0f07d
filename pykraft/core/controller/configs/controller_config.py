"""The controller's configuration: Kafka's keys, typed.

Types and defaults are those of Kafka's definitions (`pykraft.core.controller.configs.broker_definitions`), unless a
field says otherwise.
"""

import logging
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from pykraft.common.address import HostPort
from pykraft.common.java.numbers import parse_integer
from pykraft.common.java.text import is_true, trim
from pykraft.config.errors import ConfigError, UnknownValueError
from pykraft.config.kafka_config import PROTOCOL_MAP, KafkaConfig, parse_boolean, parse_long
from pykraft.config.listeners import (
    HOST_PATTERN,
    ConfiguredVoter,
    SecurityProtocol,
    parse_listener_names,
    parse_names,
    parse_protocol_map,
    parse_servers,
    parse_voters,
)
from pykraft.config.values import ConfigType
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS
from pykraft.core.controller.configs.kafka_checks import invalid_values, kafka_rejection_reasons, out_of_range
from pykraft.core.controller.configs.topic_definitions import topic_configs
from pykraft.core.controller.migration_differences import DifferencePolicy
from pykraft.core.controller.releases import DEFAULT_RELEASE, Release
from pykraft.core.image.metadata_version import MetadataVersion, UnknownMetadataVersionError, metadata_version_from_text

STANDARD_AUTHORIZER: Final = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"


_POLICY_KEYS: Final = ("alter.config.policy.class.name", "create.topic.policy.class.name")
_WITHOUT_EFFECT: Final = {
    **dict.fromkeys(
        ("unstable.api.versions.enable", "unstable.feature.versions.enable"),
        "pykraft offers only the stable versions of its release. For newer versions, choose a later release",
    ),
    **dict.fromkeys(
        ("metric.reporters", "kafka.metrics.reporters"), "pykraft cannot run a Java class. Use --metrics instead"
    ),
    "client.quota.callback.class": "pykraft cannot run a Java class, and applies the quotas in the metadata log",
    "eligible.leader.replicas.enable": "use the feature eligible.leader.replicas.version of release 4.0 or later",
    "password.encoder.old.secret": "pykraft decrypts only with password.encoder.secret",
}
"""Unsupported settings that only cause a warning, since Kafka's test harnesses and operators set them on all nodes."""

_NO_PROPERTIES: Final = KafkaConfig.of({})

log = logging.getLogger(__name__)


def _principals(text: str) -> tuple[str, ...]:
    """Parse a list of principals.

    Raises ConfigError. The separator is a semicolon, because distinguished names contain commas.
    """
    principals = tuple(filter(None, map(trim, text.split(";"))))
    for principal in principals:
        if ":" not in principal:
            raise ConfigError(f"{principal!r} is no principal: give it as Type:name, such as User:{principal}")
    return principals


def parse_host_counts(text: str) -> tuple[tuple[str, int], ...]:
    """Parse comma-separated `host:count` pairs. A host may be an IPv6 address. Raises ConfigError."""
    counts = {}
    for item in parse_names(text):
        host, _, number = map(trim, item.rpartition(":"))
        try:
            counts[host] = parse_integer(number, 32)
        except ValueError:
            host = ""
        if not host or not HOST_PATTERN.fullmatch(host):
            raise ConfigError(f"{item!r} is no host with a number: give it as host:number, such as 127.0.0.1:100")
    return tuple(counts.items())


def _fetch_size(text: str) -> int:
    size = parse_integer(text, 32)
    if size < 1:
        raise ConfigError("give at least 1 byte")
    return size


def _authorizer(name: str) -> str:
    if name not in ("", STANDARD_AUTHORIZER):
        raise ConfigError(f"this controller decides only as {STANDARD_AUTHORIZER} does: give that, or nothing")
    return name


_BY_TYPE: Final[Mapping[ConfigType, Callable[[str], Any]]] = {
    ConfigType.BOOLEAN: parse_boolean,
    ConfigType.INT: parse_long,
    ConfigType.LONG: parse_long,
    ConfigType.STRING: str,
    ConfigType.PASSWORD: str,
    ConfigType.LIST: str,
}


_BY_KEY: Final[Mapping[str, Callable[[str], Any]]] = {
    "allow.everyone.if.no.acl.found": is_true,  # as StandardAuthorizer does
    "authorizer.class.name": _authorizer,
    "controller.quorum.auto.join.enable": parse_boolean,
    "controller.listener.names": parse_listener_names,
    "controller.quorum.bootstrap.servers": lambda text: ",".join(map(str, parse_servers(text))),
    "controller.quorum.fetch.max.bytes": _fetch_size,
    "controller.quorum.fetch.snapshot.max.bytes": _fetch_size,
    "controller.quorum.voters": parse_voters,
    "inter.broker.protocol.version": metadata_version_from_text,
    "listener.security.protocol.map": lambda text: tuple(parse_protocol_map(text).items()),
    "max.connections.per.ip.overrides": parse_host_counts,
    "super.users": _principals,
}


def parse_setting(key: str, text: str) -> Any:
    """Parse the trimmed text of a setting. Raises ConfigError, UnknownMetadataVersionError, ValueError."""
    parse = _BY_KEY.get(key) or _BY_TYPE[BROKER_CONFIGS[key].type]
    return parse(text)


def _key(key: str, default: Any = None) -> Any:
    """Declare a ControllerConfig field for a Kafka config key.

    Its default is `default` if given, else Kafka's default, else the parsed empty string.
    """
    if default is None:
        default = parse_setting(key, BROKER_CONFIGS[key].default or "")
    return msgspec.field(name=key, default=default)


class ControllerConfig(msgspec.Struct, frozen=True):
    """The configuration of a controller. `SETTINGS` has the Kafka key of each field; times are in ms.

    `release` is the emulated Kafka release, which determines the supported APIs and the validation rules.
    `metadata_version` is the initial level of a new cluster. `properties` has all given settings by Kafka's key,
    including broker-only keys: topics take their defaults from it, and DescribeConfigs shows it.
    """

    # Kafka has no default (-1) and requires one.
    node_id: int = _key("node.id", default=1)
    metadata_version: MetadataVersion = _key("inter.broker.protocol.version")
    zookeeper_connect: str = _key("zookeeper.connect")
    zookeeper_metadata_migration_enable: bool = _key("zookeeper.metadata.migration.enable")
    zookeeper_metadata_migration_min_batch_size: int = _key("zookeeper.metadata.migration.min.batch.size")
    zookeeper_session_timeout_ms: int = _key("zookeeper.session.timeout.ms")
    # Kafka has no default and uses zookeeper.session.timeout.ms, as from_properties does.
    zookeeper_connection_timeout_ms: int = _key("zookeeper.connection.timeout.ms", default=18_000)
    zookeeper_max_in_flight_requests: int = _key("zookeeper.max.in.flight.requests")
    zookeeper_set_acl: bool = _key("zookeeper.set.acl")
    # Kafka has no default and uses security.inter.broker.protocol, as from_properties does.
    inter_broker_listener_name: str = _key("inter.broker.listener.name", default="PLAINTEXT")
    # Kafka has no default and requires one.
    controller_listener_names: tuple[str, ...] = _key("controller.listener.names", default=("CONTROLLER",))
    listener_security_protocol_map: tuple[tuple[str, SecurityProtocol], ...] = _key("listener.security.protocol.map")
    num_partitions: int = _key("num.partitions")
    default_replication_factor: int = _key("default.replication.factor")
    delete_topic_enable: bool = _key("delete.topic.enable")
    unclean_leader_election_enable: bool = _key("unclean.leader.election.enable")
    auto_leader_rebalance_enable: bool = _key("auto.leader.rebalance.enable")
    unclean_leader_election_interval_ms: int = _key("unclean.leader.election.interval.ms")
    leader_imbalance_check_interval_seconds: int = _key("leader.imbalance.check.interval.seconds")
    broker_session_timeout_ms: int = _key("broker.session.timeout.ms")
    broker_heartbeat_interval_ms: int = _key("broker.heartbeat.interval.ms")
    metadata_max_idle_interval_ms: int = _key("metadata.max.idle.interval.ms")
    authorizer_class_name: str = _key("authorizer.class.name")
    super_users: tuple[str, ...] = _key("super.users", default=())
    allow_everyone_if_no_acl_found: bool = _key("allow.everyone.if.no.acl.found", default=False)
    delegation_token_secret_key: str = _key("delegation.token.secret.key")
    delegation_token_max_lifetime_ms: int = _key("delegation.token.max.lifetime.ms")
    delegation_token_expiry_time_ms: int = _key("delegation.token.expiry.time.ms")
    delegation_token_expiry_check_interval_ms: int = _key("delegation.token.expiry.check.interval.ms")
    controller_quota_window_num: int = _key("controller.quota.window.num")
    controller_quota_window_size_seconds: int = _key("controller.quota.window.size.seconds")
    request_timeout_ms: int = _key("request.timeout.ms")
    socket_request_max_bytes: int = _key("socket.request.max.bytes")
    # Kafka has no limit (2147483647); here every queue and buffer has one.
    max_connections: int = _key("max.connections", default=4_096)
    max_connections_per_ip: int = _key("max.connections.per.ip")
    max_connections_per_ip_overrides: tuple[tuple[str, int], ...] = _key("max.connections.per.ip.overrides")
    connections_max_reauth_ms: int = _key("connections.max.reauth.ms")
    connection_failed_authentication_delay_ms: int = _key("connection.failed.authentication.delay.ms")
    sasl_server_max_receive_size: int = _key("sasl.server.max.receive.size")
    connections_max_idle_ms: int = _key("connections.max.idle.ms")
    metadata_log_segment_bytes: int = _key("metadata.log.segment.bytes")
    metadata_log_segment_ms: int = _key("metadata.log.segment.ms")
    metadata_log_max_record_bytes_between_snapshots: int = _key("metadata.log.max.record.bytes.between.snapshots")
    metadata_log_max_snapshot_interval_ms: int = _key("metadata.log.max.snapshot.interval.ms")
    metadata_max_retention_bytes: int = _key("metadata.max.retention.bytes")
    metadata_max_retention_ms: int = _key("metadata.max.retention.ms")
    password_encoder_secret: str = _key("password.encoder.secret")
    controller_quorum_voters: tuple[ConfiguredVoter, ...] = _key("controller.quorum.voters")
    controller_quorum_bootstrap_servers: str = _key("controller.quorum.bootstrap.servers")
    # Of release 4.2 and later.
    controller_quorum_auto_join_enable: bool = _key("controller.quorum.auto.join.enable", default=False)
    # Kafka has these two from 4.3 on.
    controller_quorum_fetch_max_bytes: int = _key("controller.quorum.fetch.max.bytes", default=1_048_576)
    controller_quorum_fetch_snapshot_max_bytes: int = _key(
        "controller.quorum.fetch.snapshot.max.bytes", default=1_048_576
    )
    controller_quorum_election_timeout_ms: int = _key("controller.quorum.election.timeout.ms")
    controller_quorum_election_backoff_max_ms: int = _key("controller.quorum.election.backoff.max.ms")
    controller_quorum_fetch_timeout_ms: int = _key("controller.quorum.fetch.timeout.ms")
    controller_quorum_request_timeout_ms: int = _key("controller.quorum.request.timeout.ms")
    controller_quorum_retry_backoff_ms: int = _key("controller.quorum.retry.backoff.ms")
    release: Release = DEFAULT_RELEASE
    release_name: str = ""
    """The release as it was named, which may have a patch number."""
    properties: KafkaConfig = _NO_PROPERTIES
    like_kafka: bool = False
    """Whether a migration sends and writes what Kafka's controller does, with its known problems."""
    is_in_test_migration: bool = False
    """Whether `kafka_migration` runs the controller. What its ordinary steps cause is then no reason for a warning."""
    guards_protection: bool = False
    """Whether a migration waits while it would leave ACLs unenforced or protected znodes open. Fixtures do not."""

    @property
    def differences(self) -> DifferencePolicy:
        """The policy that obeys `like_kafka`, for code that reports no avoided problem."""
        return DifferencePolicy(self.like_kafka)

    @property
    def voter_ids(self) -> tuple[int, ...]:
        """The voters of the quorum: this node alone unless others are configured."""
        return tuple(voter.id for voter in self.controller_quorum_voters) or (self.node_id,)

    @property
    def controller_protocol(self) -> SecurityProtocol:
        """The security protocol of the controller's listener."""
        return self.protocol_of(self.controller_listener_names[0])

    @property
    def inter_broker_protocol(self) -> SecurityProtocol:
        """The security protocol of the brokers' inter-broker listener."""
        return self.protocol_of(self.inter_broker_listener_name)

    def protocol_of(self, listener: str) -> SecurityProtocol:
        """Return a listener's security protocol, or PLAINTEXT if none is configured.

        Source: KafkaConfig.effectiveListenerSecurityProtocolMap.
        """
        return dict(self.listener_security_protocol_map).get(listener, SecurityProtocol.PLAINTEXT)

    @property
    def has_dynamic_quorum(self) -> bool:
        """Whether the configuration asks for kraft.version 1, with the voters in the log."""
        return bool(self.controller_quorum_bootstrap_servers) and not self.controller_quorum_voters

    @property
    def joins_quorum(self) -> bool:
        """Whether a new node joins the existing quorum at its bootstrap servers instead of starting a new quorum."""
        return self.has_dynamic_quorum and self.controller_quorum_auto_join_enable

    @property
    def bootstrap_addresses(self) -> tuple[HostPort, ...]:
        """The parsed addresses of controller.quorum.bootstrap.servers."""
        return parse_servers(self.controller_quorum_bootstrap_servers)

    @property
    def leaves_quorum_open(self) -> bool:
        """Whether no quorum is configured and pykraft is free to choose kraft.version 0 or 1 for a new log.

        With version 1, brokers of 3.9 and later find the voters in the log, even if they have only
        controller.quorum.bootstrap.servers.
        """
        return (
            not (self.controller_quorum_bootstrap_servers or self.controller_quorum_voters)
            and not self.zookeeper_metadata_migration_enable
            and self.release.has_dynamic_quorums
            and self.metadata_version >= MetadataVersion.IBP_3_9_IV0
        )

    @classmethod
    def from_properties(
        cls, properties: Mapping[str, str], release: str | None = None, *, strict: bool = False, warn: bool = True
    ) -> ControllerConfig:
        """Build a configuration from Kafka properties. Unknown keys are ignored, as in Kafka.

        `release` is the Kafka release to emulate, such as `3.6` or `3.6-IV2`. It defaults to 3.9, or to a later release
        if the metadata.version needs one. With `warn`, a value outside Kafka's range gets a warning. If `strict`, the
        ranges that the controller depends on are enforced.

        Raises ConfigError for invalid, contradictory or unsupported settings.
        """
        given = KafkaConfig.of(properties)
        _check_unsupported(given)
        config = cls(**_parsed(given), properties=given)
        config = replace(config, release=_release(release, config.metadata_version))._with_synonyms()
        config = replace(config, release_name=release or "")
        config._check_release()
        if config.zookeeper_metadata_migration_enable and not config.zookeeper_connect:
            raise ConfigError(
                "zookeeper.metadata.migration.enable=true needs zookeeper.connect: give the ZooKeeper of the cluster"
                " that is to migrate"
            )
        config._check_connections()
        if PROTOCOL_MAP in given:
            for name in config.controller_listener_names:
                if name not in dict(config.listener_security_protocol_map):
                    raise ConfigError(
                        f"{given.shown(PROTOCOL_MAP)} has no {name}, a listener of the controller:"
                        f" add {name}:PLAINTEXT, or the protocol that it shall have"
                    )
        config._check_as_kafka(strict=strict, warn=warn)
        return config

    def with_changes(self, properties: Mapping[str, str]) -> ControllerConfig:
        """This configuration with some of Kafka's keys changed. Raises ConfigError."""
        config = replace(self, **_parsed(_NO_PROPERTIES | properties))
        config._check_connections()
        return config

    def _with_synonyms(self) -> ControllerConfig:
        """Fill in the settings that fall back to another Kafka key, such as node.id to broker.id."""
        given, secret = self.properties, self.delegation_token_secret_key
        if "delegation.token.secret.key" not in given and self.release.has_zookeeper:
            secret = given.get("delegation.token.master.key", "")
        return replace(
            self,
            node_id=self.node_id if given.node_id is None else given.node_id,
            inter_broker_listener_name=given.inter_broker_listener_name,
            zookeeper_connection_timeout_ms=given.integer(
                "zookeeper.connection.timeout.ms", self.zookeeper_session_timeout_ms
            ),
            delegation_token_secret_key=secret,
        )

    def _check_as_kafka(self, *, strict: bool, warn: bool) -> None:
        given = self.properties
        if not self.controller_listener_names:
            raise ConfigError("controller.listener.names is empty: name the controller's listener, such as CONTROLLER")
        topic_defaults = (each.name for config in topic_configs(self.release).values() for each in config.synonyms)
        for key, reason in given.unknown.items():
            if key.startswith(("group.", "remote.log.storage.system.")):  # Read only when a request needs them.
                raise UnknownValueError(key, reason)
        keys = dict.fromkeys([*SETTINGS, "broker.id", *topic_defaults])
        reasons = list(invalid_values(given, keys, self.release))
        if reasons and strict:
            raise ConfigError(reasons[0])
        # Without roles, a configuration relies on pykraft's defaults. That of a broker or a combined node is refused.
        if "process.roles" in given and "broker" not in given.known.get("process.roles", ""):
            reasons += kafka_rejection_reasons(given, self.release)
        reasons += out_of_range(given, given, self.release)
        if warn:
            for reason in dict.fromkeys(reasons):
                log.warning("Kafka %s would reject this configuration: %s", self.release, reason)

    def _check_connections(self) -> None:
        if self.max_connections_per_ip == 0 and not self.max_connections_per_ip_overrides:
            raise ConfigError(
                "max.connections.per.ip can be set to zero only if max.connections.per.ip.overrides property is set:"
                " nobody could connect"
            )

    def _check_release(self) -> None:
        versions = self.release.metadata_versions
        if self.metadata_version not in versions:
            raise ConfigError(
                f"inter.broker.protocol.version={self.metadata_version.text} is not a metadata.version of release"
                f" {self.release}, which has {versions[0].text} to {versions[-1].text}"
            )
        if not self.release.has_zookeeper and self.zookeeper_metadata_migration_enable:
            raise ConfigError(
                f"zookeeper.metadata.migration.enable=true and release {self.release}: it has no ZooKeeper; migrate"
                " with release 3.9 or earlier first"
            )
        if self.has_dynamic_quorum and (
            not self.release.has_dynamic_quorums or self.metadata_version < MetadataVersion.IBP_3_9_IV0
        ):
            raise ConfigError(
                "controller.quorum.bootstrap.servers without controller.quorum.voters makes the quorum kraft.version 1,"
                f" which begins with 3.9-IV0; this is {self.metadata_version.text} of release {self.release}: give"
                " controller.quorum.voters"
            )


SETTINGS: Final[Mapping[str, str]] = {
    key: name
    for key, name in zip(ControllerConfig.__struct_encode_fields__, ControllerConfig.__struct_fields__, strict=True)
    if key != name
}
"""Maps each Kafka config key to the name of its ControllerConfig field."""


def _check_unsupported(properties: KafkaConfig) -> None:
    """Raise ConfigError if a Java policy class is configured, and warn about settings that pykraft does not support."""
    for key in _POLICY_KEYS:
        if properties.get(key, "").lower() not in ("", "false"):
            raise ConfigError(
                f"{properties.shown(key)}: a policy is a Java class, and pykraft cannot run it. Remove the key: topics"
                " and configs are then accepted without the policy"
            )
    for key, reason in _WITHOUT_EFFECT.items():
        definition = BROKER_CONFIGS[key]
        if properties.is_set(key) and properties.known.get(key, "?").lower() != (definition.default or "").lower():
            log.warning("%s has no effect: %s", key if definition.type.is_sensitive else properties.shown(key), reason)


def _parsed(given: KafkaConfig) -> dict[str, Any]:
    """Parse the given Kafka settings into ControllerConfig values, by field name. Raises ConfigError."""
    return {name: given.parsed(key, partial(parse_setting, key)) for key, name in SETTINGS.items() if key in given}


def _release(named: str | None, version: MetadataVersion) -> Release:
    """Parse the named Kafka release. The default is the release of `version`, but at least 3.9. Raises ConfigError."""
    if named is None:
        return max(Release.of_metadata_version(version), DEFAULT_RELEASE)
    try:
        return Release.from_text(named)
    except UnknownMetadataVersionError as error:
        raise ConfigError(f"release {named}: {error}") from error
