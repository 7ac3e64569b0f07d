"""Formats the values of a metadata log for people: times, states, configs, quotas and ACLs."""

from collections.abc import Sequence
from datetime import UTC, datetime
from enum import IntEnum
from functools import lru_cache
from typing import Final

from pykraft.common.wording import inflected, listed
from pykraft.core.controller.authorizer import AclOperation, AclPermission, AclResourceType, PatternType
from pykraft.core.controller.scram import ScramMechanism
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.core.image.model import Acl, BrokerRegistration, ConfigResource, QuotaEntity, ResourceType

BAD: Final = "bad"
WARN: Final = "warn"
UNFENCED: Final = "unfenced"
FENCED: Final = "fenced"
CONTROLLED_SHUTDOWN: Final = "controlled shutdown"
NOT_REGISTERED: Final = "not registered"
TONES: Final = {FENCED: BAD, CONTROLLED_SHUTDOWN: WARN, NOT_REGISTERED: BAD}
"""The display severity of each unhealthy broker state."""
HOUR_MS: Final = 3_600_000
DAY_MS: Final = 24 * HOUR_MS


def clock(time_ms: int, *, with_day: bool = False, with_ms: bool = False) -> str:
    """Format a timestamp as a time of day in UTC, or as a number if it is out of range for a date."""
    day, time = _second(time_ms // 1000)
    text = f"{day} {time}" if with_day else time
    return f"{text}.{time_ms % 1000:03}" if with_ms else text


@lru_cache(256)
def _second(time_s: int) -> tuple[str, str]:
    try:
        moment = datetime.fromtimestamp(time_s, UTC)
    except ValueError, OverflowError, OSError:
        return "timestamp", str(time_s)
    return f"{moment:%Y-%m-%d}", f"{moment:%H:%M:%S}"


def duration(span_ms: int) -> str:
    """Format a duration in the largest unit that fits at least twice, such as `90 s` or `3 h`."""
    unit_ms, unit = next(
        (each for each in ((DAY_MS, "days"), (HOUR_MS, "h"), (60_000, "min")) if span_ms >= 2 * each[0]), (1000, "s")
    )
    return f"{max(0, span_ms) // unit_ms} {unit}"


def brokers_text(ids: Sequence[int]) -> str:
    """Return `broker 1` or `brokers 1 and 2`."""
    return f"{inflected(len(ids), 'broker')} {listed(ids)}"


def broker_state(broker: BrokerRegistration | None) -> str:
    """Return a broker's state: not registered, fenced, controlled shutdown or unfenced."""
    if broker is None:
        return NOT_REGISTERED
    if broker.fenced:
        return FENCED
    return CONTROLLED_SHUTDOWN if broker.in_controlled_shutdown else UNFENCED


def feature_text(name: str, level: int | None) -> str | None:
    """Format a feature level: a name such as `3.9-IV0` for metadata.version, otherwise the number."""
    if level is None:
        return None
    try:
        return MetadataVersion(level).text if name == FEATURE_NAME else str(level)
    except ValueError:
        return str(level)


def resource_text(resource: ConfigResource) -> str:
    """Format a config resource, such as `topic orders`."""
    kind = code_text(ResourceType, resource.type).replace("_", " ")
    return f"{kind} {resource.name}" if resource.name else f"all {kind}s"


def quota_text(value: float | None) -> str | None:
    """Format a quota value, without a trailing `.0`."""
    return None if value is None else f"{value:,.12g}"


def entity_text(entity: QuotaEntity) -> str:
    """Format a quota entity, such as `user alice`."""
    return ", ".join(f"{kind} {'(default)' if name is None else name}" for kind, name in entity)


def acl_text(acl: Acl) -> str:
    """An ACL in words, such as `User:alice allow read, topic orders`."""
    prefix = " prefix" if acl.pattern_type == PatternType.PREFIXED else ""
    resource = f"{code_text(AclResourceType, acl.resource_type)}{prefix} {acl.resource_name}"
    what = f"{code_text(AclPermission, acl.permission_type)} {code_text(AclOperation, acl.operation)}"
    host = "" if acl.host == "*" else f" from {acl.host}"
    return f"{acl.principal} {what}, {resource}{host}"


def code_text(names: type[IntEnum], code: int) -> str:
    """Return the lower-case enum name of `code`, or the number as text if the code is unknown."""
    try:
        return names(code).name.lower()
    except ValueError:
        return str(code)


def mechanism_text(code: int) -> str:
    """Return the name of a SCRAM mechanism, such as `SCRAM-SHA-256`."""
    return code_text(ScramMechanism, code).upper().replace("_", "-")


def changed(before: str | None, after: str | None) -> str:
    """Format a change as `1 → 2` or `1 → removed`, or as only the new value if there was none before."""
    if before is None:
        return str(after)
    return f"{before} → {'removed' if after is None else after}"
