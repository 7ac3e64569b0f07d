"""The Kafka settings of a broker that serves clients: each is obeyed, accepted with a warning, or refused."""

import logging
import re
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Final

from msgspec.structs import replace

from pykraft.broker.consumer_group_settings import check_consumer_settings
from pykraft.broker.registry import is_registered, registered_settings
from pykraft.broker.state import BrokerState
from pykraft.common.address import HostPort
from pykraft.common.spelling import nearest, unit_note
from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import PROTOCOL_MAP, KafkaConfig
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS, REPLICATION_QUOTAS
from pykraft.core.controller.configs.controller_config import SETTINGS, ControllerConfig
from pykraft.core.controller.configs.kafka_checks import invalid_values, out_of_range
from pykraft.core.controller.releases import DEFAULT_RELEASE, Release
from pykraft.security import support
from pykraft.security.settings import LOGIN_FILE

STORED_BYTES_MAX: Final = 512 * 1024 * 1024
"""The default limit on the total size of the record batches that one broker stores."""

_POSITIVE: Final = (
    "broker.heartbeat.interval.ms",
    "fetch.max.bytes",
    "message.max.bytes",
    "min.insync.replicas",
    "replica.fetch.backoff.ms",
    "replica.fetch.max.bytes",
    "replica.fetch.response.max.bytes",
    "replica.fetch.wait.max.ms",
    "replica.lag.time.max.ms",
    "quota.window.num",
    "quota.window.size.seconds",
    "replication.quota.window.num",
    "replication.quota.window.size.seconds",
)
"""The settings that must be at least 1 on pykraft's brokers, even where Kafka allows 0."""
_CHOICES: Final = ("log.message.timestamp.type", "compression.type", "log.cleanup.policy")
_SELECTOR: Final = "replica.selector.class"
_RACK_AWARE: Final = "org.apache.kafka.common.replica.RackAwareReplicaSelector"
SECURITY_SETTINGS: Final = frozenset(
    name
    for name in support.ALL - support.WITHOUT_EFFECT - {"sasl.mechanism.controller.protocol"}
    if name.startswith(("ssl.", "sasl.", "security.", "principal.", LOGIN_FILE)) and ".kerberos." not in name
)
"""The settings of TLS and SASL on the brokers' listeners."""
_PER_LISTENER: Final = re.compile(r"listener\.name\.[^.A-Z]+\.(?:(?:plain|scram-sha-256|scram-sha-512|oauthbearer)\.)?")
OBEYED: Final = frozenset(
    {
        *_POSITIVE,
        *_CHOICES,
        "broker.rack",
        "log.message.timestamp.after.max.ms",
        "log.message.timestamp.before.max.ms",
        "log.message.timestamp.difference.max.ms",
        "connections.max.idle.ms",
        "listeners",
        "advertised.listeners",
        _SELECTOR,
        *SECURITY_SETTINGS,
    }
)
"""The settings that the broker's core obeys. The controller, handlers and components declare theirs separately."""

CLEANING_INTERVALS: Final = ("log.cleaner.backoff.ms", "log.retention.check.interval.ms")
"""The settings that turn on periodic log cleaning. Without one, users' topics are cleaned only on request."""
CLEANING_RULES: Final = (
    "log.retention.bytes",
    "log.retention.hours",
    "log.retention.minutes",
    "log.retention.ms",
    "log.roll.hours",
    "log.roll.ms",
    "log.cleaner.delete.retention.ms",
    "log.cleaner.max.compaction.lag.ms",
    "log.cleaner.min.compaction.lag.ms",
    "log.cleaner.min.cleanable.ratio",
)

WITHOUT_EFFECT: Final[Mapping[str, tuple[str, ...]]] = {
    "there is no tiered storage": ("log.local.retention.*",),
    "records are kept in memory, not in segment files": (
        "log.segment.delete.delay.ms",
        "log.roll.jitter.*",
        "log.index.*",
        "log.flush.*",
        "log.preallocate",
        "replica.high.watermark.checkpoint.interval.ms",
    ),
    "the brokers compress at their codecs' default levels, and never their own records": (
        "compression.*.level",
        "offsets.topic.compression.codec",
    ),
    "no client from before Kafka 0.11 is served": ("log.message.downconversion.enable",),
    "the brokers have no thread pools and no buffers to tune": (
        "num.*.threads*",
        "num.replica.fetchers",
        "background.threads",
        "queued.max.*",
        "*socket.*.buffer.bytes",
        "*.purgatory.purge.interval.requests",
        "*.load.buffer.size",
        "log.cleaner.threads",
        "log.cleaner.io.*",
        "log.cleaner.dedupe.buffer.size",
    ),
    "only the controller limits its connections": ("max.connections*",),
}
"""Glob patterns of the settings that are ignored with a warning, keyed by the reason that the warning gives."""

log = logging.getLogger(__name__)


def reason_without_effect(key: str) -> str | None:
    """For a Kafka setting that the brokers accept but ignore, return the reason. Return None for any other."""
    found = (reason for reason, patterns in WITHOUT_EFFECT.items() if any(fnmatchcase(key, each) for each in patterns))
    reason = next(found, None) if key in BROKER_CONFIGS else None
    return None if reason is None or is_registered(key) else reason


def is_obeyed(key: str) -> bool:
    """Return whether the brokers or the controller obey a setting of Kafka's."""
    return (key in OBEYED or key in SETTINGS or is_registered(key)) and reason_without_effect(key) is None


def without_listener_prefix(key: str) -> str:
    """Return a setting's name without `listener.name.LISTENER.` and without the mechanism after that."""
    return key if (found := _PER_LISTENER.match(key)) is None else key[found.end() :]


def check_settings(properties: Mapping[str, str], release: Release = DEFAULT_RELEASE, *, warn: bool = True) -> None:
    """Raise ConfigError for an invalid value, and for an unknown or unsupported setting.

    With `warn`, log a warning for each setting that is accepted but has no effect.
    """
    config = KafkaConfig.of(properties)
    for key in config:
        if (reason := reason_without_effect(key)) is not None:
            if warn:
                log.warning("%s has no effect on the brokers: %s", key, reason)
        elif (name := without_listener_prefix(key)) != key:
            if name not in SECURITY_SETTINGS and name != "connections.max.reauth.ms":
                meant = nearest(name, SECURITY_SETTINGS)
                hint = f"did you mean {key.removesuffix(name)}{meant}?" if meant else "remove it"
                raise ConfigError(f"{key} is not a setting of TLS or SASL that pykraft's listeners have: {hint}")
        elif key in REPLICATION_QUOTAS:
            if config.integer(key, 0) < 0:
                raise ConfigError(f"{config.shown(key)}: give at least 0")
            if warn:
                log.warning("%s has no effect as a static setting, as in Kafka: set it as a dynamic config", key)
        elif key in CLEANING_RULES:
            if warn and not any(each in config for each in CLEANING_INTERVALS):
                log.warning(
                    "%s has no effect on the brokers: they clean users' topics only on request, unless %s is set",
                    key,
                    " or ".join(CLEANING_INTERVALS),
                )
        elif is_obeyed(key) or key == "config.providers" or key.startswith("config.providers."):
            continue
        elif key in BROKER_CONFIGS:
            raise ConfigError(f"pykraft's brokers do not support the setting {key}: remove it")
        else:
            meant = nearest(key, [*OBEYED, *SETTINGS, *registered_settings(), "config.providers", *BROKER_CONFIGS])
            hint = f"did you mean {meant}{unit_note(key, meant)}?" if meant else "remove it"
            raise ConfigError(f"{key!r} is not a setting that pykraft's brokers know: {hint}")
    _check_values(config, release)


def _check_values(config: KafkaConfig, release: Release) -> None:
    if reason := next(invalid_values(config, config, release), None):
        raise ConfigError(reason)
    check_consumer_settings(release, config)
    for key in _POSITIVE:
        if config.integer(key, 1) < 1:
            raise ConfigError(f"{config.shown(key)}: give at least 1")
    for key in filter(config.__contains__, _CHOICES):
        entries = [KafkaConfig.of({key: each}) for each in config.names(key)]
        if not config.is_set(key) or any(any(out_of_range(each, [key], release)) for each in entries):
            raise ConfigError(next(out_of_range(config, [key], release), f"{key} is empty: give a value, or remove it"))
    if _SELECTOR in config and set(config.names(_SELECTOR)) != {_RACK_AWARE}:
        raise ConfigError(f"{config.shown(_SELECTOR)}: give {_RACK_AWARE}")


def broker_config(broker: BrokerState, properties: Mapping[str, str]) -> ControllerConfig:
    """Return a broker's configuration as a `ControllerConfig`, for the controller's checks. Raises ConfigError."""
    release = Release.from_text(broker.release)
    check_settings(properties, release, warn=False)
    rack = {} if broker.rack is None else {"broker.rack": broker.rack}
    given = rack | KafkaConfig.of(properties) | {"node.id": str(broker.broker_id)}
    version = {"inter.broker.protocol.version": release.metadata_versions[-1].text}
    controller = {PROTOCOL_MAP: f"CONTROLLER:PLAINTEXT,{given[PROTOCOL_MAP]}"} if PROTOCOL_MAP in given else {}
    config = ControllerConfig.from_properties(version | given | controller, str(release), warn=False)
    return replace(config, properties=given | ({} if broker.is_zk_broker else {"process.roles": "broker"}))


def with_layout(config: ControllerConfig, broker: BrokerState, log_dirs: int, voters: str) -> ControllerConfig:
    """Return `config` with the broker's listener addresses, log.dirs and controller quorum settings filled in.

    The broker must have bound its ports already.
    """
    bound = (f"{own.listener_name}://{HostPort(own.host, own.port)}" for own in broker.listener_addresses())
    advertised = (f"{own.name}://{HostPort(own.host, own.port)}" for own in broker.endpoints())
    layout = {
        "listeners": ",".join(bound),
        "advertised.listeners": ",".join(advertised),
        "log.dirs": ",".join(_log_directories(config.properties, log_dirs)),
    }
    return replace(config, properties=config.properties | layout | _quorum_settings(config.properties, broker, voters))


def _log_directories(properties: KafkaConfig, count: int) -> Sequence[str]:
    """Return `count` log directory paths, based on log.dirs or log.dir.

    If `count` is above 1 and differs from the number of configured paths, the result is the first path with the
    suffixes -0, -1 and so on.
    """
    named = properties.names("log.dirs") or properties.names("log.dir") or (str(BROKER_CONFIGS["log.dir"].default),)
    if count == 1:
        return named[:1]
    return named if len(named) == count else [f"{named[0]}-{index}" for index in range(count)]


def _quorum_settings(properties: KafkaConfig, broker: BrokerState, voters: str) -> dict[str, str]:
    """Return the settings with which a Kafka broker would connect to the controllers.

    The result is empty if `properties` already has controller.listener.names, or the broker knows no quorum.
    """
    if "controller.listener.names" in properties or not broker.knows_quorum:
        return {}
    own_protocols = (f"{own.name}:{broker.listener_setup.protocol_of(own.name).name}" for own in broker.endpoints())
    protocols = properties.get(PROTOCOL_MAP) or ",".join(own_protocols)
    if "CONTROLLER" not in KafkaConfig.of({PROTOCOL_MAP: protocols}).protocol_map:
        protocols += ",CONTROLLER:PLAINTEXT"
    settings = {"controller.listener.names": "CONTROLLER", PROTOCOL_MAP: protocols}
    return settings | {"controller.quorum.voters": voters} if voters else settings


def number(config: ControllerConfig, key: str) -> int:
    """Return the static value of a numeric broker setting, or Kafka's default."""
    return config.properties.integer(key, int(BROKER_CONFIGS[key].default or 0))
