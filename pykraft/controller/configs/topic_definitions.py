"""Every topic config of each release: its type, default, allowed values and the broker configs that stand in for it.

A config that a release changed has one definition for the releases before and one from then on (`since`, `until`).

Sources: storage/.../internals/log/LogConfig.java, server-common/.../config/ServerTopicConfigSynonyms.java,
storage/.../internals/log/ThrottledReplicaListValidator.java, clients/.../record/CompressionType.java.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from functools import cache, partial
from types import MappingProxyType
from typing import Final, NamedTuple

import msgspec

from pykraft.config.values import (
    Check,
    ConfigType,
    ConfigValue,
    ConfigValueError,
    at_least,
    between,
    invalid_value,
    one_of,
    parse_value,
)
from pykraft.controller.releases import DEFAULT_RELEASE, RELEASES, Release

HOUR_MS: Final = 3_600_000
MINUTE_MS: Final = 60_000
INT64_MAX: Final = (1 << 63) - 1
DERIVED: Final = -2
"""The value of local.retention.ms and local.retention.bytes for "as retention.ms and retention.bytes"."""

BOOLEAN, STRING, INT, LONG = ConfigType.BOOLEAN, ConfigType.STRING, ConfigType.INT, ConfigType.LONG
DOUBLE, LIST = ConfigType.DOUBLE, ConfigType.LIST


class Synonym(NamedTuple):
    """A broker config that a topic takes when it has no value of its own; `unit_ms` turns its unit into ms."""

    name: str
    unit_ms: int = 0


class TopicConfigDefinition(msgspec.Struct, frozen=True):
    """One topic config. `default` is its text; `synonyms` come in the order in which they are looked up.

    `since` is the first release that has it so, `until` the first that does not any more. An internal one is
    listed only for topics that have it themselves.
    """

    name: str
    type: ConfigType
    default: str
    check: Check | None
    synonyms: tuple[Synonym, ...]
    since: tuple[int, int]
    until: tuple[int, int] | None
    is_internal: bool

    def parse(self, text: str) -> ConfigValue:
        """Read and check a value. Raises ConfigValueError."""
        value = parse_value(self.name, text, self.type)
        if self.check is not None:
            self.check(self.name, value)
        return value


_THROTTLED_REPLICA: Final = re.compile(r"(?:[0-9]+:[0-9]+)?", re.ASCII)
_OLD_VERSIONS: Final = (
    "0.8.0",
    "0.8.1",
    "0.8.2",
    "0.9.0",
    "0.10.0-IV0",
    "0.10.0-IV1",
    "0.10.1-IV0",
    "0.10.1-IV1",
    "0.10.1-IV2",
    "0.10.2-IV0",
    "0.11.0-IV0",
    "0.11.0-IV1",
    "0.11.0-IV2",
    "1.0-IV0",
    "1.1-IV0",
    "2.0-IV0",
    "2.0-IV1",
    "2.1-IV0",
    "2.1-IV1",
    "2.1-IV2",
    "2.2-IV0",
    "2.2-IV1",
    "2.3-IV0",
    "2.3-IV1",
    "2.4-IV0",
    "2.4-IV1",
    "2.5-IV0",
    "2.6-IV0",
    "2.7-IV0",
    "2.7-IV1",
    "2.7-IV2",
    "2.8-IV0",
    "2.8-IV1",
    "3.0-IV0",
)
_UNRELEASED_VERSIONS: Final = {
    Release(3, 7): ("3.8-IV0",),
    Release(3, 8): ("3.9-IV0",),
    Release(3, 9): ("4.0-IV0", "4.0-IV1"),
}
"""Unstable versions that a release accepts, by their full names only."""


def _throttled_replicas(name: str, value: ConfigValue) -> None:
    assert isinstance(value, tuple)
    parts = [part.strip() for part in value]
    if not all(_THROTTLED_REPLICA.fullmatch(part) for part in parts) and "".join(parts) != "*":
        reason = (
            f"{name} must be the literal '*' or a list of replicas in the following format:"
            " [partitionId]:[brokerId],[partitionId]:[brokerId],..."
        )
        raise invalid_value(name, value, reason)


def _version_texts(release: Release) -> frozenset[str]:
    """The names that message.format.version may have in a release up to 3.9."""
    released = (*_OLD_VERSIONS, *(version.text for version in release.metadata_versions))
    unreleased = _UNRELEASED_VERSIONS.get(release, ())
    return frozenset((*released, *unreleased, *(text.partition("-")[0] for text in released)))


def _version(texts: frozenset[str], name: str, value: ConfigValue) -> None:
    text = str(value)
    segments = 3 if text.startswith("0.") else 2
    if ".".join(text.split(".")[:segments]) not in texts:
        raise invalid_value(name, value, f"Version {text} is not a valid version. Give one such as 3.0 or 3.0-IV1.")


def _gzip_level(name: str, value: ConfigValue) -> None:
    if value not in (-1, *range(1, 10)):
        raise invalid_value(name, value, "Value must be between 1 and 9 or equal to -1")


_NOT_NEGATIVE: Final = at_least(0)
_POSITIVE: Final = at_least(1)


def _config(
    name: str,
    value_type: ConfigType,
    default: str | float,
    check: Check | None = None,
    *synonyms: str | Synonym,
    since: tuple[int, int] = RELEASES[0],
    until: tuple[int, int] | None = None,
    is_internal: bool = False,
) -> TopicConfigDefinition:
    return TopicConfigDefinition(
        name,
        value_type,
        str(default),
        check,
        tuple(Synonym(synonym) if isinstance(synonym, str) else synonym for synonym in synonyms),
        since,
        until,
        is_internal,
    )


_DEFINITIONS: Final = (
    _config("cleanup.policy", LIST, "delete", one_of(("compact", "delete")), "log.cleanup.policy"),
    _config("compression.gzip.level", INT, -1, _gzip_level, "compression.gzip.level", since=(3, 8)),
    _config("compression.lz4.level", INT, 9, between(1, 17), "compression.lz4.level", since=(3, 8)),
    _config(
        "compression.type",
        STRING,
        "producer",
        one_of(("uncompressed", "zstd", "lz4", "snappy", "gzip", "producer")),
        "compression.type",
    ),
    _config("compression.zstd.level", INT, 3, between(-131_072, 22), "compression.zstd.level", since=(3, 8)),
    _config("delete.retention.ms", LONG, 86_400_000, _NOT_NEGATIVE, "log.cleaner.delete.retention.ms"),
    _config("errors.deadletterqueue.group.enable", BOOLEAN, "false", since=(4, 4)),
    _config("file.delete.delay.ms", LONG, 60_000, _NOT_NEGATIVE, "log.segment.delete.delay.ms"),
    _config("flush.messages", LONG, INT64_MAX, _POSITIVE, "log.flush.interval.messages"),
    _config("flush.ms", LONG, INT64_MAX, _NOT_NEGATIVE, "log.flush.interval.ms", "log.flush.scheduler.interval.ms"),
    _config("follower.replication.throttled.replicas", LIST, "", _throttled_replicas),
    _config("index.interval.bytes", INT, 4_096, _NOT_NEGATIVE, "log.index.interval.bytes"),
    _config("internal.segment.bytes", INT, 1_073_741_824, since=(4, 1), is_internal=True),
    _config("leader.replication.throttled.replicas", LIST, "", _throttled_replicas),
    _config("local.retention.bytes", LONG, DERIVED, at_least(DERIVED), "log.local.retention.bytes"),
    _config("local.retention.ms", LONG, DERIVED, at_least(DERIVED), "log.local.retention.ms"),
    _config("max.compaction.lag.ms", LONG, INT64_MAX, _POSITIVE, "log.cleaner.max.compaction.lag.ms"),
    _config(
        "max.decompressed.message.bytes",
        INT,
        2_147_483_639,
        between(1, 2_147_483_639),
        "max.decompressed.message.bytes",
        since=(4, 2),
    ),
    _config("max.message.bytes", INT, 1_048_588, _NOT_NEGATIVE, "message.max.bytes"),
    _config("message.downconversion.enable", BOOLEAN, "true", None, "log.message.downconversion.enable", until=(4, 0)),
    _config("message.format.version", STRING, "3.0-IV1", None, "log.message.format.version", until=(4, 0)),
    _config(
        "message.timestamp.after.max.ms",
        LONG,
        INT64_MAX,
        _NOT_NEGATIVE,
        "log.message.timestamp.after.max.ms",
        since=(3, 6),
        until=(4, 0),
    ),
    _config(
        "message.timestamp.after.max.ms",
        LONG,
        HOUR_MS,
        _NOT_NEGATIVE,
        "log.message.timestamp.after.max.ms",
        since=(4, 0),
    ),
    _config(
        "message.timestamp.before.max.ms",
        LONG,
        INT64_MAX,
        _NOT_NEGATIVE,
        "log.message.timestamp.before.max.ms",
        since=(3, 6),
    ),
    _config(
        "message.timestamp.difference.max.ms",
        LONG,
        INT64_MAX,
        _NOT_NEGATIVE,
        "log.message.timestamp.difference.max.ms",
        until=(4, 0),
    ),
    _config(
        "message.timestamp.type",
        STRING,
        "CreateTime",
        one_of(("CreateTime", "LogAppendTime")),
        "log.message.timestamp.type",
    ),
    _config("min.cleanable.dirty.ratio", DOUBLE, 0.5, between(0, 1), "log.cleaner.min.cleanable.ratio"),
    _config("min.compaction.lag.ms", LONG, 0, _NOT_NEGATIVE, "log.cleaner.min.compaction.lag.ms"),
    _config("min.insync.replicas", INT, 1, _POSITIVE, "min.insync.replicas"),
    _config("preallocate", BOOLEAN, "false", None, "log.preallocate"),
    _config("remote.copy.lag.bytes", LONG, -1, at_least(-1), "log.remote.copy.lag.bytes", since=(4, 4)),
    _config("remote.copy.lag.ms", LONG, 0, at_least(-1), "log.remote.copy.lag.ms", since=(4, 4)),
    _config("remote.log.copy.disable", BOOLEAN, "false", since=(3, 9)),
    _config("remote.log.delete.on.disable", BOOLEAN, "false", since=(3, 9)),
    _config("remote.storage.enable", BOOLEAN, "false"),
    _config("retention.bytes", LONG, -1, None, "log.retention.bytes"),
    _config(
        "retention.ms",
        LONG,
        604_800_000,
        at_least(-1),
        "log.retention.ms",
        Synonym("log.retention.minutes", MINUTE_MS),
        Synonym("log.retention.hours", HOUR_MS),
    ),
    _config("segment.bytes", INT, 1_073_741_824, at_least(14), "log.segment.bytes", until=(4, 1)),
    _config("segment.bytes", INT, 1_073_741_824, at_least(1_048_576), "log.segment.bytes", since=(4, 1)),
    _config("segment.index.bytes", INT, 10_485_760, at_least(4), "log.index.size.max.bytes"),
    _config(
        "segment.jitter.ms", LONG, 0, _NOT_NEGATIVE, "log.roll.jitter.ms", Synonym("log.roll.jitter.hours", HOUR_MS)
    ),
    _config("segment.ms", LONG, 604_800_000, _POSITIVE, "log.roll.ms", Synonym("log.roll.hours", HOUR_MS)),
    _config("unclean.leader.election.enable", BOOLEAN, "false", None, "unclean.leader.election.enable"),
)


@cache
def topic_configs(release: Release) -> Mapping[str, TopicConfigDefinition]:
    """Every topic config of a release by name, sorted by name."""
    return MappingProxyType(
        {
            config.name: _with_version_names(config, release) if config.name == "message.format.version" else config
            for config in _DEFINITIONS
            if config.since <= release and (config.until is None or release < config.until)
        }
    )


def listed_topic_configs(release: Release, own: Mapping[str, str]) -> Iterator[TopicConfigDefinition]:
    """What is said of a topic whose own configs are `own`."""
    return (config for config in topic_configs(release).values() if not config.is_internal or config.name in own)


def _with_version_names(config: TopicConfigDefinition, release: Release) -> TopicConfigDefinition:
    return msgspec.structs.replace(config, check=partial(_version, _version_texts(release)))


class TopicConfigRules:
    """What the configs of topics are checked against. The node's defaults are read once, for any number of topics."""

    def __init__(
        self, defaults: Mapping[str, str], *, remote_storage_system_enabled: bool, release: Release = DEFAULT_RELEASE
    ) -> None:
        """`defaults` holds what applies where a topic has no value of its own, by topic config name."""
        self._definitions = topic_configs(release)
        self._remote_storage_system_enabled = remote_storage_system_enabled
        self._defaults: dict[str, ConfigValue] = {}
        self._bad_defaults: dict[str, ConfigValueError] = {}
        for name, definition in self._definitions.items():
            try:
                self._defaults[name] = definition.parse(defaults.get(name, definition.default))
            except ConfigValueError as error:
                self._bad_defaults[name] = error

    def check(self, configs: Mapping[str, str], existing: Mapping[str, str]) -> None:
        """LogConfig.validate of a release for a KRaft cluster: names, values, and values against each other.

        `configs` are the topic's own configs as they would be, `existing` as they are. Raises ConfigValueError.
        """
        for name in configs:
            if name not in self._definitions:
                raise ConfigValueError(f"Unknown topic config name: {name}")
        for name, error in self._bad_defaults.items():
            if name not in configs:
                raise error
        values = self._defaults | {name: self._definitions[name].parse(configs[name]) for name in sorted(configs)}
        shortest, longest = _number(values, "min.compaction.lag.ms"), _number(values, "max.compaction.lag.ms")
        if shortest > longest:
            raise ConfigValueError(
                f"conflict topic config setting min.compaction.lag.ms ({shortest}) > max.compaction.lag.ms ({longest})"
            )
        if values["remote.storage.enable"]:
            _check_remote_storage(values, system_enabled=self._remote_storage_system_enabled)
        elif existing.get("remote.storage.enable", "").lower() == "true" and not values.get(
            "remote.log.delete.on.disable", True
        ):
            raise ConfigValueError(
                "It is invalid to disable remote storage without deleting remote data. If you want to keep the remote"
                " data and turn to read only, please set `remote.storage.enable=true,remote.log.copy.disable=true`. If"
                " you want to disable remote storage and delete all remote data, please set"
                " `remote.storage.enable=false,remote.log.delete.on.disable=true`."
            )


def _check_remote_storage(values: Mapping[str, ConfigValue], *, system_enabled: bool) -> None:
    if not system_enabled:
        raise ConfigValueError(
            "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log"
            " storage. Set remote.log.storage.system.enable=true on the brokers and controllers."
        )
    policies = values["cleanup.policy"]
    assert isinstance(policies, tuple)
    if "compact" in policies:
        raise ConfigValueError("Remote log storage is unsupported for the compacted topics")
    _check_local_retention(values, "retention.bytes", has_limit=_number(values, "retention.bytes") > -1)
    _check_local_retention(values, "retention.ms", has_limit=_number(values, "retention.ms") != -1)
    if not values.get("remote.log.copy.disable"):
        return
    for name in ("retention.bytes", "retention.ms"):
        local = _number(values, f"local.{name}")
        if local not in (DERIVED, _number(values, name)):
            raise ConfigValueError(
                f"When `remote.log.copy.disable` is set to true, the `local.{name}` and `{name}` must be set to the"
                " identical value because there will be no more logs copied to the remote storage."
            )


def _check_local_retention(values: Mapping[str, ConfigValue], name: str, *, has_limit: bool) -> None:
    limit, local = _number(values, name), _number(values, f"local.{name}")
    if not has_limit or local == DERIVED:
        return
    if local == -1:
        raise invalid_value(f"local.{name}", local, f"Value must not be -1 as {name} value is set as {limit}.")
    if local > limit:
        raise invalid_value(f"local.{name}", local, f"Value must not be more than {name} property value: {limit}")


def _number(values: Mapping[str, ConfigValue], name: str) -> int:
    value = values[name]
    assert isinstance(value, int)
    return value
