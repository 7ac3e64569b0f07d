"""DescribeClientQuotas (48): the quotas that a filter matches. Needs DESCRIBE_CONFIGS on the cluster.

Source: ClientQuotasImage.java.
"""

from collections.abc import Mapping
from enum import IntEnum

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.quotas import CLIENT_ID, IP, USER
from pykraft.core.image.model import QuotaEntity
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.describe_client_quotas_request import ComponentData, DescribeClientQuotasRequestData
from pykraft.protocol.messages.describe_client_quotas_response import (
    DescribeClientQuotasResponseData,
    EntityData,
    EntryData,
    ValueData,
)
from pykraft.server.services import RequestError


class MatchType(IntEnum):
    EXACT = 0
    DEFAULT = 1
    SPECIFIED = 2


def _place_error(context: object, request: object, error: RequestError) -> DescribeClientQuotasResponseData:
    return DescribeClientQuotasResponseData(error_code=error.code, error_message=error.message, entries=None)


@handles(ApiKey.DESCRIBE_CLIENT_QUOTAS, place_error=_place_error, needs=AclOperation.DESCRIBE_CONFIGS)
async def handle(context: ClientContext, request: DescribeClientQuotasRequestData) -> DescribeClientQuotasResponseData:
    types: set[str] = set()
    for component in request.components:
        _check(component, types)
        types.add(component.entity_type)
    if IP in types and len(types) > 1:
        raise _invalid(
            "Invalid entity filter component combination. IP filter component should not be used with user or clientId"
            " filter component."
        )
    return DescribeClientQuotasResponseData(entries=matching_quotas(context.image.client_quotas, request))


def matching_quotas(
    found: Mapping[QuotaEntity, Mapping[str, float]], request: DescribeClientQuotasRequestData
) -> list[EntryData]:
    """Return the entries of the quotas that a valid filter matches."""
    if request.strict and all(each.match_type != MatchType.SPECIFIED for each in request.components):
        named = tuple(sorted((each.entity_type, each.match) for each in request.components))
        found = {named: found[named]} if named in found else {}
    return [
        EntryData([EntityData(*each) for each in entity], [ValueData(*each) for each in quotas.items()])
        for entity, quotas in found.items()
        if _matches(entity, request)
    ]


def _matches(entity: QuotaEntity, request: DescribeClientQuotasRequestData) -> bool:
    names = dict(entity)
    return (not request.strict or len(names) == len(request.components)) and all(
        each.entity_type in names and (each.match_type == MatchType.SPECIFIED or names[each.entity_type] == each.match)
        for each in request.components
    )


def _check(component: ComponentData, seen: set[str]) -> None:
    entity_type = component.entity_type
    if not entity_type:
        raise _invalid("Invalid empty entity type.")
    if entity_type in seen:
        raise _invalid(f"Entity type {entity_type} cannot appear more than once in the filter.")
    if entity_type not in (USER, CLIENT_ID, IP):
        raise ApiError(ErrorCode.UNSUPPORTED_VERSION, f"Unsupported entity type {entity_type}")
    if component.match_type not in set(MatchType):
        raise _invalid(f"Unknown match type {component.match_type}")
    match_type = MatchType(component.match_type)
    if match_type is MatchType.EXACT and component.match is None:
        raise _invalid("Request specified MATCH_TYPE_EXACT, but set match string to null.")
    if match_type is not MatchType.EXACT and component.match is not None:
        raise _invalid(f"Request specified MATCH_TYPE_{match_type.name}, but also specified a match string.")


def _invalid(message: str) -> ApiError:
    return ApiError(ErrorCode.INVALID_REQUEST, message)
