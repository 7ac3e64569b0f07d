"""The configs of a CLIENT_METRICS resource (a metrics subscription, KIP-714) and their checks.

Source: server/src/main/java/org/apache/kafka/server/metrics/ClientMetricsConfigs.java; those of 3.7.2 to 4.4.0.
"""

from collections.abc import Mapping
from typing import Final

from pykraft.common.java.numbers import parse_integer
from pykraft.common.java.text import split, trim
from pykraft.config.java_regex import JavaRegexError, UntranslatableRegexError, compile_java
from pykraft.config.values import ConfigType, ConfigValue, ConfigValueError, no_empty_entries, parse_value
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.releases import Release
from pykraft.protocol.errors import ErrorCode

CLIENT_METRICS_CONFIGS: Final[Mapping[str, tuple[ConfigType, str]]] = {
    "interval.ms": (ConfigType.INT, "300000"),
    "match": (ConfigType.LIST, ""),
    "metrics": (ConfigType.LIST, ""),
}
"""Type and default of each config."""
INTERVAL_MS_MIN: Final = 100
INTERVAL_MS_MAX: Final = 3_600_000
_MATCH_PARAMETERS: Final = frozenset(
    {
        "client_instance_id",
        "client_id",
        "client_software_name",
        "client_software_version",
        "client_source_address",
        "client_source_port",
    }
)


def check_client_metrics_configs(release: Release, subscription: str, configs: Mapping[str, str]) -> None:
    """Validate the new configs of a client metrics subscription.

    Raises ApiError: INVALID_REQUEST for an empty name, an unknown key or an interval out of range, and INVALID_CONFIG
    for other invalid values. As in Kafka, a non-numeric interval gives UNKNOWN_SERVER_ERROR before 4.0.
    """
    if not subscription:
        raise ApiError(ErrorCode.INVALID_REQUEST, "Subscription name can't be empty")
    for name in configs:
        if name not in CLIENT_METRICS_CONFIGS:
            raise ApiError(ErrorCode.INVALID_REQUEST, f"Unknown client metrics configuration: {name}")
    values = _typed(release, configs) if release.has_typed_client_metrics else _untyped(configs)
    interval_ms, patterns = values.get("interval.ms", INTERVAL_MS_MIN), values.get("match", ())
    assert isinstance(interval_ms, int)
    assert isinstance(patterns, tuple)
    if not INTERVAL_MS_MIN <= interval_ms <= INTERVAL_MS_MAX:
        raise ApiError(
            ErrorCode.INVALID_REQUEST,
            f"Invalid value {interval_ms} for interval.ms, interval must be between {INTERVAL_MS_MIN} and"
            f" {INTERVAL_MS_MAX} (1 hour)",
        )
    for pattern in patterns:
        parts = split(pattern, "=")
        if len(parts) != 2 or trim(parts[0]) not in _MATCH_PARAMETERS or not _is_pattern(trim(parts[1])):
            raise ApiError(ErrorCode.INVALID_CONFIG, f"Illegal client matching pattern: {pattern}")


def _typed(release: Release, configs: Mapping[str, str]) -> dict[str, ConfigValue]:
    try:
        values = {name: parse_value(name, text, CLIENT_METRICS_CONFIGS[name][0]) for name, text in configs.items()}
        if release.refuses_empty_entries:
            for name, value in values.items():
                no_empty_entries(name, value)
    except ConfigValueError as error:
        raise ApiError(ErrorCode.INVALID_CONFIG, str(error)) from error
    return values


def _untyped(configs: Mapping[str, str]) -> dict[str, ConfigValue]:
    values: dict[str, ConfigValue] = {}
    if "interval.ms" in configs:
        try:
            values["interval.ms"] = parse_integer(configs["interval.ms"], 32)
        except ValueError as error:
            raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, f"interval.ms: {error}") from error
    if "match" in configs:
        values["match"] = tuple(split(configs["match"]))
    return values


def _is_pattern(text: str) -> bool:
    """Whether the text is a regular expression of Java's. It is checked up to a construct that Python lacks."""
    try:
        compile_java(text)
    except JavaRegexError as error:
        return isinstance(error, UntranslatableRegexError)
    return True
