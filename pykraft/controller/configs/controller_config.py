"""The controller's configuration: Kafka's keys, typed.

Types and defaults are those of Kafka's definitions (`pykraft.controller.configs.broker_definitions`), unless a field
says otherwise.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from pykraft.controller.configs.broker_definitions import BROKER_CONFIGS
from pykraft.controller.configs.values import ConfigType
from pykraft.controller.releases import DEFAULT_RELEASE, Release
from pykraft.errors import PykraftError
from pykraft.image.metadata_version import MetadataVersion, UnknownMetadataVersionError, metadata_version_from_text
from pykraft.security.settings import SecurityProtocol

STANDARD_AUTHORIZER: Final = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"


_POLICY_KEYS: Final = ("alter.config.policy.class.name", "create.topic.policy.class.name")
_UNSTABLE_KEYS: Final = ("unstable.api.versions.enable", "unstable.feature.versions.enable")
"""Kafka's test harnesses set these for every node, so they get a warning instead of an error."""

log = logging.getLogger(__name__)


class ConfigError(PykraftError, ValueError):
    """An invalid configuration; the message names the key, the value and what would be valid."""


def _boolean(text: str) -> bool:
    lowered = text.strip().lower()
    if lowered not in ("true", "false"):
        raise ValueError("true or false")
    return lowered == "true"


def _text(text: str) -> str:
    return text.strip()


def _names(text: str) -> tuple[str, ...]:
    return tuple(name.strip() for name in text.split(",") if name.strip())


def _principals(text: str) -> tuple[str, ...]:
    """Principals between semicolons, since names of certificates hold commas. Raises ConfigError."""
    principals = tuple(principal.strip() for principal in text.split(";") if principal.strip())
    for principal in principals:
        if ":" not in principal:
            raise ConfigError(f"{principal!r} is no principal: give it as Type:name, such as User:{principal}")
    return principals


def _counts(text: str) -> tuple[tuple[str, int], ...]:
    """Numbers by host, as `host:number` with commas between; the host may be an IPv6 address."""
    counts = []
    for item in _names(text):
        host, _, number = item.rpartition(":")
        if not host or not number.isdecimal():
            raise ConfigError(f"{item!r} is no host with a number: give it as host:number, such as 127.0.0.1:100")
        counts.append((host, int(number)))
    return tuple(counts)


class ConfiguredVoter(NamedTuple):
    """A controller of `controller.quorum.voters`, and where the others reach it."""

    id: int
    host: str
    port: int


def _voters(text: str) -> tuple[ConfiguredVoter, ...]:
    """Raises ConfigError."""
    voters: dict[int, ConfiguredVoter] = {}
    for voter in _names(text):
        node_id, _, address = voter.partition("@")
        host, _, port = address.rpartition(":")
        if not (node_id.isdecimal() and host and port.isdecimal()) or int(node_id) in voters:
            raise ConfigError(f"{voter!r} is no voter: name each one once, as ID@HOST:PORT")
        voters[int(node_id)] = ConfiguredVoter(int(node_id), host.strip("[]"), int(port))
    return tuple(voters.values())


def _protocols(text: str) -> tuple[tuple[str, SecurityProtocol], ...]:
    """The security protocols of listeners, as `name:protocol` with commas between. Raises ConfigError."""
    protocols = []
    for item in _names(text):
        name, _, protocol = item.partition(":")
        if protocol.strip() not in SecurityProtocol.__members__:
            raise ConfigError(f"{item!r} names no protocol: give it as name:{'|'.join(SecurityProtocol.__members__)}")
        protocols.append((name.strip(), SecurityProtocol[protocol.strip()]))
    return tuple(protocols)


def _is_true(text: str) -> bool:
    """As StandardAuthorizer reads it: anything but true is false."""
    return text.strip().lower() == "true"


def _authorizer(text: str) -> str:
    name = text.strip()
    if name not in ("", STANDARD_AUTHORIZER):
        raise ConfigError(f"this controller decides only as {STANDARD_AUTHORIZER} does: give that, or nothing")
    return name


_BY_TYPE: Final[Mapping[ConfigType, Callable[[str], Any]]] = {
    ConfigType.BOOLEAN: _boolean,
    ConfigType.INT: int,
    ConfigType.LONG: int,
    ConfigType.STRING: _text,
    ConfigType.PASSWORD: _text,
    ConfigType.LIST: _text,
}


_BY_KEY: Final[Mapping[str, Callable[[str], Any]]] = {
    "allow.everyone.if.no.acl.found": _is_true,
    "authorizer.class.name": _authorizer,
    "controller.quorum.auto.join.enable": _boolean,
    "controller.listener.names": _names,
    "controller.quorum.voters": _voters,
    "inter.broker.protocol.version": metadata_version_from_text,
    "listener.security.protocol.map": _protocols,
    "max.connections.per.ip.overrides": _counts,
    "super.users": _principals,
}


def parse_setting(key: str, text: str) -> Any:
    """The value of a key's text. Raises ConfigError, UnknownMetadataVersionError, ValueError."""
    parse = _BY_KEY.get(key) or _BY_TYPE[BROKER_CONFIGS[key].type]
    return parse(text)


def _key(key: str, default: Any = None) -> Any:
    """A field that is read from this key of Kafka's, with Kafka's default unless `default` replaces it. Text that Kafka
    has no default for is empty."""
    if default is None:
        default = parse_setting(key, BROKER_CONFIGS[key].default or "")
    return msgspec.field(name=key, default=default)


class ControllerConfig(msgspec.Struct, frozen=True):
    """The configuration of a controller. `SETTINGS` has the Kafka key of each field; times are in ms.

    `release` is the release of Kafka whose controller this one replaces: it decides what is offered and refused, as
    `metadata_version` decides how a new cluster begins. `properties` is all that was read, by Kafka's key, including
    keys that only brokers use: topics take their defaults from it, and DescribeConfigs shows it.
    """

    # Kafka has no default (-1) and requires one.
    node_id: int = _key("node.id", default=1)
    metadata_version: MetadataVersion = _key("inter.broker.protocol.version")
    zookeeper_connect: str = _key("zookeeper.connect")
    zookeeper_metadata_migration_enable: bool = _key("zookeeper.metadata.migration.enable")
    zookeeper_metadata_migration_min_batch_size: int = _key("zookeeper.metadata.migration.min.batch.size")
    zookeeper_session_timeout_ms: int = _key("zookeeper.session.timeout.ms")
    # Kafka has no default and uses zookeeper.session.timeout.ms; this is the default of that.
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
    controller_quorum_election_timeout_ms: int = _key("controller.quorum.election.timeout.ms")
    controller_quorum_election_backoff_max_ms: int = _key("controller.quorum.election.backoff.max.ms")
    controller_quorum_fetch_timeout_ms: int = _key("controller.quorum.fetch.timeout.ms")
    controller_quorum_request_timeout_ms: int = _key("controller.quorum.request.timeout.ms")
    controller_quorum_retry_backoff_ms: int = _key("controller.quorum.retry.backoff.ms")
    release: Release = DEFAULT_RELEASE
    properties: Mapping[str, str] = MappingProxyType({})

    @property
    def voter_ids(self) -> tuple[int, ...]:
        """The voters of the quorum: this node alone unless others are configured."""
        return tuple(voter.id for voter in self.controller_quorum_voters) or (self.node_id,)

    @property
    def controller_protocol(self) -> SecurityProtocol:
        """What connections to the controller's listener begin with."""
        return self.protocol_of(self.controller_listener_names[0])

    @property
    def inter_broker_protocol(self) -> SecurityProtocol:
        """What connections to the brokers' inter-broker listener begin with."""
        return self.protocol_of(self.inter_broker_listener_name)

    def protocol_of(self, listener: str) -> SecurityProtocol:
        """What connections to a listener begin with: PLAINTEXT if the configuration does not say.

        Source: KafkaConfig.effectiveListenerSecurityProtocolMap.
        """
        return dict(self.listener_security_protocol_map).get(listener, SecurityProtocol.PLAINTEXT)

    @property
    def has_dynamic_quorum(self) -> bool:
        """Whether the configuration asks for kraft.version 1, with the voters in the log."""
        return bool(self.controller_quorum_bootstrap_servers) and not self.controller_quorum_voters

    @property
    def joins_quorum(self) -> bool:
        """Whether a new node joins the quorum of its bootstrap servers, rather than begin one."""
        return self.has_dynamic_quorum and self.controller_quorum_auto_join_enable

    @property
    def bootstrap_addresses(self) -> tuple[tuple[str, int], ...]:
        """Host and port of the servers that know the quorum. Raises ConfigError."""
        addresses = []
        for address in _names(self.controller_quorum_bootstrap_servers):
            host, _, port = address.rpartition(":")
            if not (host and port.isdecimal()):
                raise ConfigError(f"controller.quorum.bootstrap.servers: {address!r} is not HOST:PORT")
            addresses.append((host.strip("[]"), int(port)))
        return tuple(addresses)

    @property
    def leaves_quorum_open(self) -> bool:
        """Whether a new log may begin at either kraft.version. With 1 brokers of 3.9 and later find the voters in the
        log, also if they only know controller.quorum.bootstrap.servers."""
        return (
            not (self.controller_quorum_bootstrap_servers or self.controller_quorum_voters)
            and not self.zookeeper_metadata_migration_enable
            and self.release.has_dynamic_quorums
            and self.metadata_version >= MetadataVersion.IBP_3_9_IV0
        )

    @classmethod
    def from_properties(cls, properties: Mapping[str, str], release: str | None = None) -> ControllerConfig:
        """Read Kafka's keys; unknown keys are ignored, as in Kafka.

        `release` is any name of a metadata.version, such as `3.6`; the default is 3.9, or the release of a
        metadata.version that 3.9 does not have.

        Raises ConfigError for an invalid value, for values that contradict each other, and for what it cannot
        obey.
        """
        _check_unsupported(properties)
        config = cls(**_parsed(properties), properties=MappingProxyType(dict(properties)))
        named_by_protocol = properties.get("security.inter.broker.protocol", "").strip()
        if named_by_protocol and not properties.get("inter.broker.listener.name", "").strip():
            config = replace(config, inter_broker_listener_name=named_by_protocol)
        config = replace(config, release=_release(release, config.metadata_version))
        config._check_release()
        if config.zookeeper_metadata_migration_enable and not config.zookeeper_connect:
            raise ConfigError(
                "zookeeper.metadata.migration.enable=true needs zookeeper.connect: give the ZooKeeper of the cluster"
                " that is to migrate"
            )
        config._check_connections()
        for name in config.controller_listener_names if "listener.security.protocol.map" in properties else ():
            if name not in dict(config.listener_security_protocol_map):
                raise ConfigError(
                    f"listener.security.protocol.map={properties['listener.security.protocol.map']} has no {name}, a"
                    f" listener of the controller: add {name}:PLAINTEXT, or the protocol that it shall have"
                )
        return config

    def with_changes(self, properties: Mapping[str, str]) -> ControllerConfig:
        """This configuration with some of Kafka's keys changed. Raises ConfigError."""
        config = replace(self, **_parsed(properties))
        config._check_connections()
        return config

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
"""The fields of ControllerConfig by their Kafka key; those without one are left out."""


def _check_unsupported(properties: Mapping[str, str]) -> None:
    """Raise ConfigError for a policy class, and log a warning for a setting that enables unstable versions."""
    for key in (*_POLICY_KEYS, *_UNSTABLE_KEYS):
        if properties.get(key, "").strip().lower() in ("", "false"):
            continue
        if key in _POLICY_KEYS:
            raise ConfigError(
                f"{key}={properties[key]}: a policy is a Java class, and pykraft cannot run it. Remove the key: topics"
                " and configs are then accepted without the policy"
            )
        log.warning(
            "%s=%s has no effect: pykraft offers only the stable versions of its release. For newer versions, choose a"
            " later release",
            key,
            properties[key],
        )


def _parsed(properties: Mapping[str, str]) -> dict[str, Any]:
    """The fields that are given by Kafka's keys. Raises ConfigError."""
    values: dict[str, Any] = {}
    for key, name in SETTINGS.items():
        text = properties.get(key)
        if text is None:
            continue
        try:
            values[name] = parse_setting(key, text)
        except (ConfigError, UnknownMetadataVersionError) as error:
            raise ConfigError(f"{key}={text}: {error}") from error
        except ValueError as error:
            default = getattr(ControllerConfig(), name)
            raise ConfigError(f"{key}={text}: give a value of the kind of the default, {default}") from error
    return values


def _release(named: str | None, version: MetadataVersion) -> Release:
    """Raises ConfigError."""
    if named is None:
        return max(Release.of_metadata_version(version), DEFAULT_RELEASE)
    try:
        return Release.from_text(named)
    except UnknownMetadataVersionError as error:
        raise ConfigError(f"release {named}: {error}") from error
