"""AlterClientQuotas: limits of users, client ids and ip addresses.

Sources: metadata/.../controller/ClientQuotaControlManager.java, server-common/.../config/QuotaConfigs.java.
"""

import math
from collections.abc import Collection, Mapping
from functools import partial
from typing import Final

from pykraft.common.java.addresses import parse_address
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.controller.time_slices import (
    ENTRY_RESPONSE_US,
    Records,
    TimeSlice,
    TimeSliced,
    in_time_slices,
    validated,
)
from pykraft.core.image.model import QuotaEntity
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_client_quotas_response as response_types
from pykraft.protocol.messages.alter_client_quotas_request import AlterClientQuotasRequestData, EntryData
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.client_quota_record import ClientQuotaRecord, EntityData

USER: Final = "user"
CLIENT_ID: Final = "client-id"
IP: Final = "ip"

_INT32_MAX: Final = float((1 << 31) - 1)
_INT64_MAX: Final = float((1 << 63) - 1)
"""Long.MAX_VALUE as a double, which rounds up to 2^63 as in Java. Clients send it to mean "no limit"."""
_FRACTION_MAX: Final = 1e-6
"""The largest fractional part that the value of a whole-number quota may have."""
_Limits = Mapping[str, float | None]
"""Maps each quota key to its maximum value, or to None if the quota may be fractional."""
_USER_LIMITS: Final[_Limits] = {
    "producer_byte_rate": _INT64_MAX,
    "consumer_byte_rate": _INT64_MAX,
    "request_percentage": None,
    "controller_mutation_rate": None,
}
_IP_LIMITS: Final[_Limits] = {"connection_creation_rate": _INT32_MAX}


def host_names(request: AlterClientQuotasRequestData) -> set[str]:
    """Return the names of `ip` entities that need resolving. The server resolves them before the operation runs."""
    names = {entity.entity_name for entry in request.entries for entity in entry.entity if entity.entity_type == IP}
    return {name for name in names if name and not _is_address(name)}


def alter_client_quotas(
    ctx: OperationContext, request: AlterClientQuotasRequestData, unresolvable_hosts: Collection[str] = ()
) -> ControllerResult[response_types.AlterClientQuotasResponseData]:
    """Set and remove client quotas (v0 to v1). If one change of an entity is invalid, none of its quotas change.

    `unresolvable_hosts` are the `host_names(request)` that did not resolve. Unlike in Kafka, their quotas can still be
    removed. A duplicate entity gets an error, but its first entry is still applied, as in Kafka. Raises ApiError
    POLICY_VIOLATION for too many records.
    """

    def alter(ctx: OperationContext, entry: tuple[QuotaEntity, EntryData]) -> Records:
        entity, changes = entry
        return _alter(ctx, entity, _changes(entity, changes), unresolvable_hosts)

    def work(time_slice: TimeSlice) -> TimeSliced[response_types.AlterClientQuotasResponseData]:
        entries: dict[QuotaEntity, EntryData] = {}
        repeated: set[QuotaEntity] = set()
        for entry in request.entries:
            if time_slice.is_over(ENTRY_RESPONSE_US):
                yield
            entity = entity_of(entry)
            if entries.setdefault(entity, entry) is not entry:
                repeated.add(entity)
        refusals, records = yield from validated(time_slice, [*entries.items()], lambda ctx: partial(alter, ctx))
        if not request.validate_only:
            time_slice.write(records)
        response = response_types.AlterClientQuotasResponseData()
        for entity, refusal in zip(entries, refusals, strict=True):
            if time_slice.is_over(ENTRY_RESPONSE_US):
                yield
            code, message = (ErrorCode.NONE, None) if refusal is None else (refusal.code, refusal.message)
            if entity in repeated:
                code, message = ErrorCode.INVALID_REQUEST, f"Ignoring duplicate entity {_shown(entity)}"
            parts = [
                response_types.EntityData(entity_type=entity_type, entity_name=name) for entity_type, name in entity
            ]
            response.entries.append(response_types.EntryData(error_code=code, error_message=message, entity=parts))
        return response

    return in_time_slices(ctx, work)


def entity_of(entry: EntryData) -> QuotaEntity:
    """Convert a request entry's entity to its key in the image. If an entity type is repeated, the last name wins."""
    return tuple(sorted({part.entity_type: part.entity_name for part in entry.entity}.items()))


def _changes(entity: QuotaEntity, entry: EntryData) -> dict[str, float | None]:
    """Return the new value of each quota key, or None for a removal. Raises ApiError for a duplicate key."""
    changes: dict[str, float | None] = {}
    for op in entry.ops:
        if op.key in changes:
            message = f"Ignoring duplicate entity {_shown(entity)}. Its key {op.key} is given twice."
            raise ApiError(ErrorCode.INVALID_REQUEST, message)
        changes[op.key] = None if op.remove else op.value
    return changes


def _alter(
    ctx: OperationContext,
    entity: QuotaEntity,
    changes: Mapping[str, float | None],
    unresolvable_hosts: Collection[str],
) -> list[ApiMessageAndVersion]:
    current = ctx.image.client_quotas.get(entity, {})
    only_removes = bool(current) and all(value is None for value in changes.values())
    limits = quota_limits(entity, () if only_removes else unresolvable_hosts)
    records = []
    for key, value in changes.items():
        if value is None:
            if key in current:
                records.append(_record(entity, key, 0.0, remove=True))
            continue
        _check_value(limits, key, value, must_be_finite=ctx.config.release.requires_finite_quotas)
        if key not in current or not _equal(current[key], value):
            records.append(_record(entity, key, value, remove=False))
    return records


def quota_limits(entity: QuotaEntity, unresolvable_hosts: Collection[str]) -> _Limits:
    """Return an entity's valid quota keys with their maxima. Raises ApiError INVALID_REQUEST for an invalid entity."""
    if not entity:
        raise ApiError(ErrorCode.INVALID_REQUEST, "Invalid empty client quota entity")
    for entity_type, name in entity:
        if entity_type not in (USER, CLIENT_ID, IP):
            raise ApiError(ErrorCode.INVALID_REQUEST, f"Unhandled client quota entity type: {entity_type}")
        if name == "":
            raise ApiError(ErrorCode.INVALID_REQUEST, f"Empty {entity_type} not supported")
    names = dict(entity)
    if IP not in names:
        return _USER_LIMITS
    if len(names) > 1:
        raise ApiError(
            ErrorCode.INVALID_REQUEST,
            # Kafka's text has this typing error.
            "Invalid quota entity combination, IP entity shouldnot be combined with User or ClientId",
        )
    if names[IP] in unresolvable_hosts:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"{names[IP]} is not a valid IP or resolvable host.")
    return _IP_LIMITS


def _check_value(limits: _Limits, key: str, value: float, *, must_be_finite: bool) -> None:
    if key not in limits:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"Invalid configuration key {key}. Use one of {', '.join(limits)}.")
    if must_be_finite and not math.isfinite(value):
        raise ApiError(ErrorCode.INVALID_REQUEST, f"Quota {key} must be a finite number")
    if value <= 0:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"Quota {key} must be greater than 0")
    maximum = limits[key]
    if maximum is None:
        return
    if value > maximum:
        kind = "an INT" if maximum == _INT32_MAX else "a LONG"
        raise ApiError(ErrorCode.INVALID_REQUEST, f"Proposed value for {key} is too large for {kind}.")
    if math.fmod(value, 1.0) > _FRACTION_MAX:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"{key} cannot be a fractional value.")


def _equal(a: float, b: float) -> bool:
    return a == b or (math.isnan(a) and math.isnan(b))


def _record(entity: QuotaEntity, key: str, value: float, *, remove: bool) -> ApiMessageAndVersion:
    parts = [EntityData(entity_type=entity_type, entity_name=name) for entity_type, name in entity]
    return ApiMessageAndVersion(ClientQuotaRecord(entity=parts, key=key, value=value, remove=remove), 0)


def _is_address(name: str) -> bool:
    """Return whether a name is an IP literal whose validity does not depend on this host's network interfaces."""
    try:
        literal = parse_address(name)
    except ValueError:
        return False
    return literal is not None and literal.interface is None


def _shown(entity: QuotaEntity) -> str:
    entries = ", ".join(f"{entity_type}={'null' if name is None else name}" for entity_type, name in entity)
    return f"ClientQuotaEntity(entries={{{entries}}})"
