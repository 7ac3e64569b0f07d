"""Finds what Kafka's controller would reject in a configuration that pykraft can parse.

Source: the validators of KafkaConfig's definitions, and KafkaConfig.validateValues.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from pykraft.common.java.text import split
from pykraft.config.kafka_config import BOOTSTRAP_SERVERS, CONTROLLER_LISTENERS, PROTOCOL_MAP, VOTERS, KafkaConfig
from pykraft.config.listeners import SecurityProtocol, is_plain_address
from pykraft.config.values import ConfigType, ConfigValueError, parse_value, split_list
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS
from pykraft.core.controller.configs.release_definitions import broker_definitions
from pykraft.core.controller.releases import Release

_ENFORCED: Final = frozenset({
    "connection.failed.authentication.delay.ms", "controller.quota.window.num", "controller.quota.window.size.seconds",
    "delegation.token.expiry.check.interval.ms", "delegation.token.expiry.time.ms", "delegation.token.max.lifetime.ms",
    "leader.imbalance.check.interval.seconds", "log.roll.hours", "max.connections", "max.connections.per.ip",
    "metadata.log.max.record.bytes.between.snapshots", "metadata.log.max.snapshot.interval.ms",
    "metadata.log.segment.bytes", "metadata.max.idle.interval.ms", "min.insync.replicas", "num.partitions",
    "socket.request.max.bytes", "unclean.leader.election.interval.ms", "zookeeper.max.in.flight.requests",
    "zookeeper.metadata.migration.min.batch.size",
})  # fmt: skip
"""The settings on which the controller depends, and which it therefore rejects outside their range in Kafka 3.9.

Most other settings get only a warning when they are out of range; `invalid_values` has the exceptions.
"""
_QUORUM_TIMES: Final = frozenset(
    f"controller.quorum.{name}.ms"
    for name in ("election.backoff.max", "election.timeout", "fetch.timeout", "request.timeout", "retry.backoff")
)
"""The quorum timeouts, which are checked against Kafka 4.1's ranges when the release is 4.0 or later."""
_UNDECLARED_MINIMUMS: Final = {"broker.id": 0, "log.roll.ms": 1, "node.id": 0}
"""Minimum values that Kafka checks in KafkaConfig.validateValues instead of declaring them in its ConfigDef."""
_EXPECTED: Final = {
    ConfigType.BOOLEAN: "true or false",
    ConfigType.SHORT: "a whole number that fits 16 bits",
    ConfigType.INT: "a whole number that fits 32 bits",
    ConfigType.LONG: "a whole number that fits 64 bits",
    ConfigType.DOUBLE: "a number",
}


def invalid_values(config: KafkaConfig, keys: Iterable[str], release: Release) -> Iterator[str]:
    """Yield a message for each of `keys` with a wrong type or a value outside an enforced range. Raises ConfigError."""
    for key in keys:
        if key not in config or key not in BROKER_CONFIGS:
            continue
        value_type, text = BROKER_CONFIGS[key].type, config[key]
        try:
            value = parse_value(key, text, value_type)
        except ConfigValueError:
            yield f"{config.shown(key)}: give {_EXPECTED[value_type]}"
            continue
        if key in _ENFORCED:
            yield from out_of_range(config, [key], Release(3, 9))
        elif key in _QUORUM_TIMES and not release.has_zookeeper:
            yield from out_of_range(config, [key], Release(4, 1))
        minimum = _UNDECLARED_MINIMUMS.get(key)
        if minimum is not None and isinstance(value, int) and value < minimum:
            yield f"{config.shown(key)}: give at least {minimum}"
    retention = config.first_key("log.retention.ms", "log.retention.minutes", "log.retention.hours")
    if config.known.get(retention, "").strip("+-0") == "" and config.is_set(retention):
        yield f"{config.shown(retention)}: give at least 1, or -1 for no limit"
    protocol = "security.inter.broker.protocol"
    if config.get(protocol, "PLAINTEXT") not in SecurityProtocol.__members__:
        yield f"{config.shown(protocol)}: give one of {', '.join(SecurityProtocol.__members__)}"
    if "broker.id" in config and config.integer("broker.id", 0) != config.node_id:
        yield f"{config.shown('node.id')} and {config.shown('broker.id')} differ: remove broker.id, a synonym"


def out_of_range(config: KafkaConfig, keys: Iterable[str], release: Release) -> Iterator[str]:
    """Yield a message for each of `keys` that has a validator in the release, and a value that fails it."""
    known = config.known
    for definition in filter(None, map(broker_definitions(release).get, keys)):
        if definition.name in known and definition.validator is not None:
            expected = _EXPECTED.get(definition.type)
            try:
                value = parse_value(definition.name, known[definition.name], definition.type)
                expected = definition.validator.allowed
                definition.validator.check(definition.name, value)
            except ConfigValueError:
                yield f"{config.shown(definition.name)}: give {expected}"


def kafka_rejection_reasons(config: KafkaConfig, release: Release) -> Iterator[str]:
    """Yield the reasons why Kafka would reject a configuration that pykraft accepts.

    A missing setting is no reason if pykraft has a default for it. Raises ConfigError.
    """
    yield from _listeners(config, release)
    yield from unknown_early_listeners(config)
    yield from _inter_broker(config, release)
    lists = [VOTERS, BOOTSTRAP_SERVERS, "process.roles"]
    if release >= (4, 2):
        lists += ["listeners", "advertised.listeners", CONTROLLER_LISTENERS, "log.dirs", "log.dir"]
    for key in lists:
        if "" in split_list(config.known.get(key, "")):
            yield f"{key} has an empty entry"
    for key in ("log.dirs", "log.dir") if release >= (4, 2) else (config.first_key("log.dirs", "log.dir"),):
        if config.known.get(key) == "":
            yield f"{key} is empty"
    addresses = (*config.names(BOOTSTRAP_SERVERS), *(voter.partition("@")[2] for voter in config.names(VOTERS)))
    if release >= (4, 0) and not all(map(is_plain_address, addresses)):
        yield f"{VOTERS} or {BOOTSTRAP_SERVERS} has text before a host; pykraft ignores that text"
    if release.has_zookeeper and "control.plane.listener.name" in config:
        yield "control.plane.listener.name is not supported in KRaft mode"
    idle_ms = config.integer("connections.max.idle.ms", _default("connections.max.idle.ms"))
    delay = "connection.failed.authentication.delay.ms"
    if 0 <= idle_ms <= config.integer(delay, _default(delay)):
        yield f"{delay} is not less than connections.max.idle.ms"


def unknown_early_listeners(config: KafkaConfig) -> Iterator[str]:
    """Yield a message for each name in early.start.listeners that is not a listener, letter for letter.

    A file without listeners yields nothing, since they may come from --override. Raises ConfigError.
    """
    key = "early.start.listeners"
    for name in split_list(config.known.get(key, "")):
        if name and config.listeners and name not in config.listeners:
            yield f"{key} has {name}, which is not among the listeners {', '.join(config.listeners)}"


def _default(key: str) -> int:
    return int(BROKER_CONFIGS[key].default or 0)


def _listeners(config: KafkaConfig, release: Release) -> Iterator[str]:
    names, listeners, advertised = config.controller_listener_names, config.listeners, config.advertised_listeners
    if not names:
        return
    text = config[CONTROLLER_LISTENERS]
    if any(name not in names for name in (split_list(text) if release >= (4, 2) else split(text)) if name):
        yield f"{CONTROLLER_LISTENERS} has blanks or small letters"
    for name in listeners:
        if name not in names:
            yield f"listeners has {name}, which is not in {CONTROLLER_LISTENERS}; pykraft does not open that listener"
    if listeners:
        for name in names:
            if name not in listeners:
                yield f"{CONTROLLER_LISTENERS} has {name}, which is not in listeners"
    for name in dict.fromkeys([*names, *advertised]):
        if name not in config.protocol_map:
            yield f"{PROTOCOL_MAP} has no {name}; pykraft takes it for PLAINTEXT"
    if any(address.host == "0.0.0.0" for address in advertised.values()):
        yield "advertised.listeners has the host 0.0.0.0; pykraft advertises the name of this machine"


def _inter_broker(config: KafkaConfig, release: Release) -> Iterator[str]:
    name, named = config.inter_broker_listener_name, "inter.broker.listener.name"
    protocol = config.protocol_map.get(name)
    if named not in config:
        protocol = SecurityProtocol[name]
    elif "security.inter.broker.protocol" in config:
        yield f"both {named} and security.inter.broker.protocol are set; pykraft takes the first"
    elif protocol is None:
        yield f"{PROTOCOL_MAP} has no {name}, the {named}; pykraft takes it for PLAINTEXT"
    elif release >= (4, 1) and name in config.controller_listener_names:
        yield f"{named} is a listener of the controller"
    if protocol is not None and protocol.has_sasl:
        enabled = config.names(config.key_for("sasl.enabled.mechanisms", name), "GSSAPI")
        if config.get("sasl.mechanism.inter.broker.protocol", "GSSAPI") not in enabled:
            yield "sasl.mechanism.inter.broker.protocol is not in sasl.enabled.mechanisms"
