"""Validates a change of dynamic broker configs before the broker forwards it; no IO.

Unlike Kafka, it does not load configured Java classes, or check that listeners and tiered storage retention are
consistent with other settings.

Sources: DynamicBrokerConfig.scala, and the validators of KafkaConfig's definitions.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Final

from pykraft.common.java.numbers import parse_integer
from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import PROTOCOL_MAP, KafkaConfig
from pykraft.config.listeners import parse_listeners, parse_protocol_map
from pykraft.config.values import ConfigValueError, at_least
from pykraft.core.controller.configs.broker_definitions import LISTENER_PREFIX, dynamic_config_problem
from pykraft.core.controller.configs.controller_config import parse_host_counts
from pykraft.core.controller.configs.cordoned import CORDONED_LOG_DIRS
from pykraft.core.controller.configs.kafka_checks import invalid_values
from pykraft.core.controller.configs.release_definitions import broker_definitions
from pykraft.core.controller.releases import Release

_MIB: Final = 1 << 20
_PER_IP: Final = "max.connections.per.ip"
_THREAD_POOLS: Final = """
    background.threads log.cleaner.threads num.io.threads num.network.threads num.recovery.threads.per.data.dir
    num.replica.fetchers remote.log.manager.copier.thread.pool.size remote.log.manager.expiration.thread.pool.size
    remote.log.manager.follower.thread.pool.size remote.log.reader.threads
"""
"""The configs of thread pool sizes, which one change can at most halve or double."""
_UNDECLARED_MINIMUMS: Final = {"log.roll.jitter.ms": 0, "max.connection.creation.rate": 1, "max.connections": 1}
"""Minimum values that Kafka enforces on dynamic changes, beyond those in the config definitions."""
_PARSERS: Final[Mapping[str, Callable[[str], Collection[object]]]] = {
    "listeners": parse_listeners,
    "advertised.listeners": parse_listeners,
    PROTOCOL_MAP: parse_protocol_map,
}


def change_problem(
    values: Mapping[str, str],
    before: Mapping[str, str],
    after: Mapping[str, str],
    release: Release,
    log_dirs: Collection[str],
    *,
    per_broker: bool,
) -> str | None:
    """Return why a broker rejects the dynamic config `values`, or None if it accepts them.

    `before` and `after` are the broker's effective configs before and after the change.
    """
    definitions = broker_definitions(release)
    try:
        return (
            dynamic_config_problem(values, definitions, per_broker=per_broker)
            or next(invalid_values(KafkaConfig.of(values), filter(definitions.get, values), release), None)
            or next(_invalid_alone(values, release, log_dirs), None)
            or next(_invalid_together(before, after, release), None)
        )
    except (ConfigError, ConfigValueError) as error:
        return str(error)


def _invalid_alone(values: Mapping[str, str], release: Release, log_dirs: Collection[str]) -> Iterator[str]:
    """Yield a reason for each value that is invalid on its own. May also raise ConfigError or ConfigValueError."""
    definitions = broker_definitions(release)
    for key, text in values.items():
        name = prefixed[1] if (prefixed := LISTENER_PREFIX.fullmatch(key)) else key
        if name not in definitions or name == "config.providers":  # Kafka takes that one out before it checks.
            continue
        value = definitions[name].parse(text)
        if name in _UNDECLARED_MINIMUMS:
            at_least(_UNDECLARED_MINIMUMS[name])(name, value)
        if name in _PARSERS and not _PARSERS[name](text):
            yield f"{name} is empty"
        if name == f"{_PER_IP}.overrides":
            parse_host_counts(text)
        if isinstance(value, tuple) and release.refuses_empty_entries and len({*value} - {""}) < len(value):
            yield f"{name} has an empty or a repeated entry"
        if name == CORDONED_LOG_DIRS and isinstance(value, tuple) and value != ("*",) and {*value} - {*log_dirs}:
            yield f"{name}={text}: give * or some of {', '.join(log_dirs)}"


def _invalid_together(before: Mapping[str, str], after: Mapping[str, str], release: Release) -> Iterator[str]:
    definitions = broker_definitions(release)

    def number(name: str, configs: Mapping[str, str] = after) -> int:
        try:
            return parse_integer(configs[name].strip(), 64)
        except KeyError, ValueError:  # A broker does not apply a wrong value that the controller has stored.
            return int(definitions[name].default or 0)

    def changes(*names: str) -> bool:
        return any(name in definitions and number(name) != number(name, before) for name in names)

    for name in filter(changes, _THREAD_POOLS.split()):
        lowest, highest = max(1, number(name, before) // 2), 2 * number(name, before)
        if not lowest <= number(name) <= highest:
            yield f"{name}={number(name)}: give {lowest} to {highest}; a change at most halves or doubles the threads"
    buffer, threads = "log.cleaner.dedupe.buffer.size", "log.cleaner.threads"
    if changes(buffer, threads) and number(buffer) // max(1, number(threads)) <= _MIB:
        yield f"{buffer} must be more than 1 MiB for each of the {threads}"
    if changes(_PER_IP) and not number(_PER_IP) and not after.get(f"{_PER_IP}.overrides"):
        yield f"{_PER_IP} can be zero only with {_PER_IP}.overrides"
    for kind in ("consumer", "share", "streams"):
        name, low, high = (f"group.{kind}.{each}assignment.interval.ms" for each in ("", "min.", "max."))
        if changes(name) and not number(low) <= number(name) <= number(high):
            yield f"{name}={number(name)}: give {number(low)} to {number(high)}, as {low} and {high} allow"
