"""Validates the configs of a topic, each by its definition and against each other. Source: LogConfig.java."""

from collections.abc import Iterator, Mapping
from typing import Final

from pykraft.common.java.text import is_true
from pykraft.config.values import ConfigValue, ConfigValueError, invalid_value
from pykraft.core.controller.configs.release_definitions import ConfigDefinition, Definitions, definitions
from pykraft.core.controller.releases import DEFAULT_RELEASE, Release

DERIVED: Final = -2
"""The value that makes local.retention.ms and local.retention.bytes follow retention.ms and retention.bytes."""


def topic_configs(release: Release) -> Definitions:
    """Every topic config of a release by name, sorted by name."""
    return definitions("topic", release)


def listed_topic_configs(release: Release, own: Mapping[str, str]) -> Iterator[ConfigDefinition]:
    """Return the definitions of the topic configs that have a default or are among the topic's overrides `own`."""
    return (config for config in topic_configs(release).values() if config.default is not None or config.name in own)


class TopicConfigRules:
    """The rules that validate topic configs. The node's defaults are read once, for any number of topics."""

    def __init__(
        self, defaults: Mapping[str, str], *, remote_storage_system_enabled: bool, release: Release = DEFAULT_RELEASE
    ) -> None:
        """Parse `defaults`, which maps each topic config name to the value for topics without an override."""
        self._release = release
        self._definitions = topic_configs(release)
        self._removed = set() if release.has_zookeeper else topic_configs(Release(3, 9)).keys() - self._definitions
        """The topic configs that Kafka 4.0 removed. As in Kafka, a topic that keeps one cannot be altered."""
        self._remote_storage_system_enabled = remote_storage_system_enabled
        self._defaults: dict[str, ConfigValue] = {}
        self._bad_defaults: dict[str, ConfigValueError] = {}
        for name, definition in self._definitions.items():
            try:
                if (text := defaults.get(name, definition.default)) is not None:
                    self._defaults[name] = definition.parse(text)
            except ConfigValueError as error:
                self._bad_defaults[name] = error

    def check(self, configs: Mapping[str, str], existing: Mapping[str, str]) -> None:
        """Validate a topic's config names, values and their combinations, as LogConfig.validate does in KRaft mode.

        `configs` are the topic's new overrides, and `existing` its current ones. An invalid name or value that the
        topic already has, for example from a migration, blocks no other change, unless Kafka 4.0 has removed that
        config. Raises ConfigValueError.
        """
        for name in configs:
            is_new = configs[name] != existing.get(name)
            if name not in self._definitions and (is_new or name in self._removed):
                raise ConfigValueError(f"Unknown topic config name: {name}")
        for name, error in self._bad_defaults.items():
            if name not in configs:
                raise error
        values = dict(self._defaults)
        for name in sorted(configs.keys() & self._definitions.keys()):
            try:
                values[name] = self._definitions[name].parse(configs[name])
            except ConfigValueError:
                if configs[name] != existing.get(name) or name in self._bad_defaults:
                    raise
        shortest, longest = _number(values, "min.compaction.lag.ms"), _number(values, "max.compaction.lag.ms")
        if shortest > longest:
            raise ConfigValueError(
                f"conflict topic config setting min.compaction.lag.ms ({shortest}) > max.compaction.lag.ms ({longest})"
            )
        if self._definitions["remote.storage.enable"].internal:  # Before 3.6, Kafka has no rules for tiered storage.
            return
        if values["remote.storage.enable"]:
            _check_remote_storage(self._release, values, system_enabled=self._remote_storage_system_enabled)
        elif is_true(existing.get("remote.storage.enable", "")) and not values.get(
            "remote.log.delete.on.disable", True
        ):
            raise ConfigValueError(
                "It is invalid to disable remote storage without deleting remote data. If you want to keep the remote"
                " data and turn to read only, please set `remote.storage.enable=true,remote.log.copy.disable=true`. If"
                " you want to disable remote storage and delete all remote data, please set"
                " `remote.storage.enable=false,remote.log.delete.on.disable=true`."
            )


def _check_remote_storage(release: Release, values: Mapping[str, ConfigValue], *, system_enabled: bool) -> None:
    if not system_enabled:
        raise ConfigValueError(
            "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log"
            " storage. Set remote.log.storage.system.enable=true on the brokers and controllers."
        )
    policies = values["cleanup.policy"]
    assert isinstance(policies, tuple)
    if "compact" in policies or not (policies or release.allows_tiering_without_cleanup):
        if not release.requires_delete_policy_for_tiering:
            raise ConfigValueError("Remote log storage is unsupported for the compacted topics")
        or_empty = " or cleanup.policy being an empty list." if release.allows_tiering_without_cleanup else ""
        raise ConfigValueError(f"Remote log storage only supports topics with cleanup.policy=delete{or_empty}")
    _check_local_retention(values, "retention.bytes", has_limit=_number(values, "retention.bytes") > -1)
    _check_local_retention(values, "retention.ms", has_limit=_number(values, "retention.ms") != -1)
    _check_copy_lag(values, "bytes")
    _check_copy_lag(values, "ms")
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


def _check_copy_lag(values: Mapping[str, ConfigValue], unit: str) -> None:
    """Check that segments are copied to remote storage before the local retention ends (Kafka 4.4)."""
    name, retention = f"remote.copy.lag.{unit}", f"retention.{unit}"
    if name not in values:
        return
    lag, local = _number(values, name), _number(values, f"local.{retention}")
    effective = _number(values, retention) if local == DERIVED else local
    if 0 <= effective < lag:
        raise invalid_value(name, lag, f"Value must not exceed local.{retention} (effective value: {effective})")


def _number(values: Mapping[str, ConfigValue], name: str) -> int:
    value = values[name]
    assert isinstance(value, int)
    return value
