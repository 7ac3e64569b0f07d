"""The configs of a GROUP resource (KIP-848, KIP-932, KIP-1071) and their checks, from Kafka 4.0 on.

Source: group-coordinator/.../coordinator/group/GroupConfig.java, ConfigHelper.scala (Kafka 4.0 to 4.4).
"""

import re
from collections.abc import Mapping
from typing import Final

import msgspec

from pykraft.common.java.numbers import parse_integer
from pykraft.common.java.text import trim
from pykraft.config.values import (
    Check,
    ConfigType,
    ConfigValue,
    ConfigValueError,
    at_least,
    invalid_value,
    no_repeated_entries,
    one_of,
    parse_value,
)
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.releases import Release
from pykraft.protocol.errors import ErrorCode

_BY_DURATION: Final = re.compile(
    r"by_duration:\+?P(?=.)(?:\+?\d+D)?(?:T(?=.)(?:\+?\d+H)?(?:\+?\d+M)?(?:\+?\d+(?:[.,]\d{0,9})?S)?)?"
)


def _offset_reset(name: str, value: ConfigValue) -> None:
    text = str(value)
    prefix, colon, duration = text.partition(":")
    if text not in ("earliest", "latest") and not _BY_DURATION.fullmatch(prefix + colon + duration.upper()):
        reason = "it must be earliest, latest or by_duration: and an ISO duration that is not negative, such as PT1H"
        raise invalid_value(name, value, reason)


class GroupConfigDefinition(msgspec.Struct, frozen=True):
    """The definition of a group config: its type, default and validator.

    `synonym` is the broker config that supplies its default. `minimum` and `maximum` are the broker configs that bound
    it, each as (key, default). `since` is the first Kafka release that has it. An internal config is shown only if it
    is set.
    """

    name: str
    type: ConfigType
    default: str
    check: Check
    synonym: str | None = None
    minimum: tuple[str, int] | None = None
    maximum: tuple[str, int] | None = None
    since: tuple[int, int] = (4, 0)
    is_internal: bool = False

    def parse(self, text: str) -> ConfigValue:
        """Parse and validate a value, without the bounds from broker configs. Raises ConfigValueError."""
        value = parse_value(self.name, text, self.type)
        self.check(self.name, value)
        return value


def _time(
    kind: str, what: str, default: int, lowest: int, highest: int, *, least: int = 1, since: tuple[int, int] = (4, 0)
) -> GroupConfigDefinition:
    return GroupConfigDefinition(
        f"{kind}.{what}",
        ConfigType.INT,
        str(default),
        at_least(least),
        f"group.{kind}.{what}",
        (f"group.{kind}.min.{what}", lowest),
        (f"group.{kind}.max.{what}", highest),
        since,
    )


def _any(name: str, value: ConfigValue) -> None:
    pass


def _dead_letters_topic(name: str, value: ConfigValue) -> None:
    if str(value).startswith("__"):
        raise invalid_value(name, value, "it must not begin with __")


def _session(kind: str, since: tuple[int, int] = (4, 0)) -> tuple[GroupConfigDefinition, ...]:
    return (
        _time(kind, "session.timeout.ms", 45_000, 45_000, 60_000, since=since),
        _time(kind, "heartbeat.interval.ms", 5_000, 5_000, 15_000, since=since),
    )


_STICKY: Final = "sticky"
"""The name of the only built-in task assignor of Streams groups."""
_KINDS: Final = ("consumer", "share", "streams")
_DEFINITIONS: Final = (
    *_session("consumer"),
    *_session("share"),
    _time("share", "record.lock.duration.ms", 30_000, 15_000, 60_000, least=1_000),
    GroupConfigDefinition("share.auto.offset.reset", ConfigType.STRING, "latest", _offset_reset),
    GroupConfigDefinition(
        "share.isolation.level",
        ConfigType.STRING,
        "read_uncommitted",
        one_of(("read_committed", "read_uncommitted")),
        since=(4, 1),
    ),
    *_session("streams", since=(4, 1)),
    GroupConfigDefinition(
        "streams.num.standby.replicas",
        ConfigType.INT,
        "0",
        at_least(0),
        "group.streams.num.standby.replicas",
        maximum=("group.streams.max.standby.replicas", 2),
        since=(4, 1),
    ),
    GroupConfigDefinition(
        "streams.initial.rebalance.delay.ms",
        ConfigType.INT,
        "3000",
        at_least(0),
        "group.streams.initial.rebalance.delay.ms",
        since=(4, 2),
    ),
    *(_time(kind, "assignment.interval.ms", 1_000, 0, 15_000, least=0, since=(4, 3)) for kind in _KINDS),
    _time("share", "delivery.count.limit", 5, 2, 10, least=2, since=(4, 3)),
    _time("share", "partition.max.record.locks", 2_000, 100, 4_000, least=100, since=(4, 3)),
    GroupConfigDefinition("share.renew.acknowledge.enable", ConfigType.BOOLEAN, "true", _any, since=(4, 3)),
    *(
        GroupConfigDefinition(
            f"{kind}.assignor.offload.enable",
            ConfigType.BOOLEAN,
            "true",
            _any,
            f"group.{kind}.assignor.offload.enable",
            since=(4, 4),
            is_internal=True,
        )
        for kind in _KINDS
    ),
    GroupConfigDefinition("errors.deadletterqueue.copy.record.enable", ConfigType.BOOLEAN, "false", _any, since=(4, 4)),
    GroupConfigDefinition(
        "errors.deadletterqueue.topic.name", ConfigType.STRING, "", _dead_letters_topic, since=(4, 4)
    ),
    GroupConfigDefinition(
        "streams.acceptable.recovery.lag",
        ConfigType.LONG,
        "10000",
        at_least(0),
        "group.streams.acceptable.recovery.lag",
        since=(4, 4),
        is_internal=True,
    ),
    GroupConfigDefinition(
        "streams.assignor.name", ConfigType.STRING, _STICKY, _any, "group.streams.assignors", since=(4, 4)
    ),
    GroupConfigDefinition(
        "streams.num.warmup.replicas",
        ConfigType.INT,
        "2",
        at_least(0),
        "group.streams.num.warmup.replicas",
        maximum=("group.streams.max.warmup.replicas", 20),
        since=(4, 4),
        is_internal=True,
    ),
    GroupConfigDefinition(
        "streams.rack.aware.assignment.tags",
        ConfigType.LIST,
        "",
        no_repeated_entries,
        "group.streams.rack.aware.assignment.tags",
        since=(4, 4),
    ),
    GroupConfigDefinition(
        "streams.task.offset.interval.ms",
        ConfigType.INT,
        "60000",
        at_least(1),
        "group.streams.task.offset.interval.ms",
        minimum=("group.streams.min.task.offset.interval.ms", 15_000),
        since=(4, 4),
        is_internal=True,
    ),
)


def group_config_definitions(release: Release) -> tuple[GroupConfigDefinition, ...]:
    """The group configs of a release; none before 4.0."""
    return tuple(definition for definition in _DEFINITIONS if definition.since <= release)


def check_group_configs(
    release: Release,
    static: Mapping[str, str],
    group: str,
    configs: Mapping[str, str],
    existing: Mapping[str, str] = frozendict(),
) -> None:
    """Validate a group's new configs against the bounds in the controller's `static` configs.

    An unchanged `existing` value that cannot be parsed counts as unset. Raises ApiError: INVALID_REQUEST for an empty
    group id, INVALID_CONFIG for a config.
    """
    if not group:
        raise ApiError(ErrorCode.INVALID_REQUEST, "Default group resources are not allowed.")
    definitions = {definition.name: definition for definition in group_config_definitions(release)}
    for name in configs:
        if name not in definitions:
            raise ApiError(ErrorCode.INVALID_CONFIG, f"Unknown group config name: {name}")
    configs = {
        name: text for name, text in configs.items() if text != existing.get(name) or _is_valid(definitions[name], text)
    }
    checked = {each.name: each.default for each in definitions.values()} | dict(configs)
    if release.checks_only_given_group_configs:
        checked = {name: configs[name] for name in definitions if name in configs}
    try:
        values = {name: definitions[name].parse(text) for name, text in checked.items()}
    except ConfigValueError as error:
        raise ApiError(ErrorCode.INVALID_CONFIG, str(error)) from error
    for name, value in values.items():
        if (bound := _broken_bound(release, definitions[name], value, static)) is not None:
            raise ApiError(ErrorCode.INVALID_CONFIG, f"{name} must be {bound}")
    if "streams.assignor.name" in values:
        _check_streams_assignor(str(values["streams.assignor.name"]), static)

    def time_ms(name: str) -> int:
        return parse_integer(trim(checked.get(name, static.get(f"group.{name}", definitions[name].default))), 32)

    for kind in _KINDS:
        session, heartbeat = f"{kind}.session.timeout.ms", f"{kind}.heartbeat.interval.ms"
        if (session in checked or heartbeat in checked) and time_ms(session) <= time_ms(heartbeat):
            raise ApiError(ErrorCode.INVALID_CONFIG, f"{session} must be greater than {heartbeat}")


def _check_streams_assignor(name: str, static: Mapping[str, str]) -> None:
    """Raise ApiError INVALID_CONFIG unless group.streams.assignors has an assignor of this name.

    Only a custom assignor's Java class knows its name, so any name is accepted if such a class is listed.
    """
    listed = {trim(each) for each in static.get("group.streams.assignors", _STICKY).split(",")}
    if name != _STICKY and all(each == _STICKY or each.endswith(".StickyTaskAssignor") for each in listed):
        raise ApiError(
            ErrorCode.INVALID_CONFIG,
            f"streams.assignor.name '{name}' is not a registered task assignor. Registered assignors are: [{_STICKY}].",
        )


def _is_valid(definition: GroupConfigDefinition, text: str) -> bool:
    try:
        definition.parse(text)
    except ConfigValueError:
        return False
    return True


def _broken_bound(
    release: Release, definition: GroupConfigDefinition, value: ConfigValue, static: Mapping[str, str]
) -> str | None:
    """Describe the bound that a value violates, in the release's words. Return None for a valid value."""
    bounds = definition.minimum, definition.maximum
    limits = [None if each is None else parse_integer(trim(static.get(each[0], str(each[1]))), 32) for each in bounds]
    for bound, limit, sign, relation in zip(bounds, limits, (1, -1), ("greater", "less"), strict=True):
        if bound is None or limit is None:
            continue
        assert isinstance(value, int)
        if sign * value >= sign * limit:
            continue
        if not release.checks_only_given_group_configs:
            return f"{relation} than or equal to {bound[0]}"
        if None in limits:
            return f"{relation} than or equal to {limit}"
        return f"in the range {limits[0]} to {limits[1]} inclusive."
    return None
