"""The settings of consumer groups, and their checks. Source: GroupCoordinatorConfig.java."""

import math
from collections.abc import Mapping
from typing import Final, NamedTuple

from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.values import split_list
from pykraft.core.controller.configs.kafka_checks import out_of_range
from pykraft.core.controller.configs.release_definitions import broker_definitions
from pykraft.core.controller.releases import Release

PROTOCOLS: Final = "group.coordinator.rebalance.protocols"
_PREFIX: Final = "group.consumer."
_TIMES: Final = ("session.timeout.ms", "heartbeat.interval.ms", "assignment.interval.ms")
"""The unprefixed names of the timeout and interval settings. Each also has a `min.` and a `max.` variant."""
_NUMBERS: Final = (
    *(f"{_PREFIX}{bound}{name}" for name in _TIMES for bound in ("", "min.", "max.")),
    f"{_PREFIX}max.size",
    f"{_PREFIX}regex.refresh.interval.ms",
)
_ASSIGNORS: Final = {
    given: name.lower()
    for name in ("Uniform", "Range")
    for given in (name.lower(), f"org.apache.kafka.coordinator.group.assignor.{name}Assignor")
}
SETTINGS: Final = (*_NUMBERS, f"{_PREFIX}assignors", f"{_PREFIX}migration.policy", PROTOCOLS)


class Settings(NamedTuple):
    """A group's settings. `upgrades` and `downgrades` say whether a group with members may change its protocol."""

    is_enabled: bool
    session_timeout_ms: int
    heartbeat_interval_ms: int
    assignment_interval_ms: int
    pattern_refresh_ms: float
    max_size: int
    assignors: tuple[str, ...]
    upgrades: bool
    downgrades: bool


def _values(release: Release, broker: Mapping[str, str]) -> dict[str, str]:
    """Return the value of each setting that the release has."""
    definitions = broker_definitions(release)
    return {key: broker.get(key, definitions[key].default or "").strip() for key in SETTINGS if key in definitions}


def group_settings(release: Release, broker: Mapping[str, str], own: Mapping[str, str]) -> Settings:
    """Return a group's settings: the validated `broker` configs, overridden by the group configs in `own`."""
    values = _values(release, broker)
    times = (int(own.get(f"consumer.{name}") or values.get(_PREFIX + name, "0")) for name in _TIMES)
    policy = values[f"{_PREFIX}migration.policy"].lower()
    return Settings(
        "consumer" in split_list(values[PROTOCOLS].lower()),
        next(times),
        next(times),
        next(times),
        float(values.get(f"{_PREFIX}regex.refresh.interval.ms", math.inf)),
        int(values[f"{_PREFIX}max.size"]),
        tuple(_ASSIGNORS[each] for each in split_list(values[f"{_PREFIX}assignors"])),
        policy in ("bidirectional", "upgrade"),
        policy in ("bidirectional", "downgrade"),
    )


def check_consumer_settings(release: Release, broker: Mapping[str, str]) -> None:
    """Raise ConfigError for a setting of consumer groups that Kafka would reject, or that cannot be obeyed."""
    if not any(key in broker for key in SETTINGS):
        return
    values = _values(release, broker) if release.has_new_group_coordinator else {}
    for key in SETTINGS:
        if key in broker and key not in values:
            raise ConfigError(f"the brokers of release {release} do not support {key}: choose a later release")
    reasons = out_of_range(KafkaConfig.of(values), [*_NUMBERS, f"{_PREFIX}migration.policy"], release)
    if reason := next(reasons, None):
        raise ConfigError(reason)
    numbers = {key: int(values[key]) for key in _NUMBERS if key in values}
    for name in _TIMES:
        lowest, key, highest = (f"{_PREFIX}{bound}{name}" for bound in ("min.", "", "max."))
        if key in numbers and not numbers[lowest] <= numbers[key] <= numbers[highest]:
            bounds = f"{lowest}={numbers[lowest]} and {highest}={numbers[highest]}"
            raise ConfigError(f"{key}={numbers[key]} is not between {bounds}: change one of them")
    session, heartbeat = f"{_PREFIX}session.timeout.ms", f"{_PREFIX}heartbeat.interval.ms"
    if numbers[heartbeat] >= numbers[session]:
        raise ConfigError(f"{heartbeat}={numbers[heartbeat]}: give less than {session}={numbers[session]}")
    assignors = split_list(values[key := f"{_PREFIX}assignors"])
    if not assignors or not _ASSIGNORS.keys() >= set(assignors):
        raise ConfigError(f"{key}={values[key]}: give uniform, range or both; the brokers run no Java classes")
    protocols = set(split_list(values[PROTOCOLS].lower()))
    if "classic" not in protocols or not protocols <= {"classic", "consumer", "share", "streams"}:
        raise ConfigError(f"{PROTOCOLS}={values[PROTOCOLS]}: give classic, or classic,consumer")
