"""AlterClientQuotas (49): v0–1. Changes the quotas of users, client ids and addresses.

- An ip entity that is a host name has to resolve, within host_lookup.RESOLVE_MS_MAX; otherwise that entry is rejected.
- A request-level error is repeated in each entry's result.
- Needs ALTER_CONFIGS on the cluster.
"""

from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.quotas import alter_client_quotas, host_names
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.alter_client_quotas_request import AlterClientQuotasRequestData
from pykraft.protocol.messages.alter_client_quotas_response import AlterClientQuotasResponseData, EntityData, EntryData
from pykraft.server.host_lookup import unresolvable_hosts
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext, RequestError


def _place_error(
    context: RequestContext, request: AlterClientQuotasRequestData, error: RequestError
) -> AlterClientQuotasResponseData:
    return AlterClientQuotasResponseData(
        entries=[
            EntryData(
                error_code=error.code,
                error_message=error.message,
                entity=[
                    EntityData(entity_type=entity.entity_type, entity_name=entity.entity_name)
                    for entity in entry.entity
                ],
            )
            for entry in request.entries
        ]
    )


@handles(ApiKey.ALTER_CLIENT_QUOTAS, place_error=_place_error, needs=AclOperation.ALTER_CONFIGS, forwardable=True)
async def handle(context: RequestContext, request: AlterClientQuotasRequestData) -> AlterClientQuotasResponseData:
    unresolvable = await unresolvable_hosts(host_names(request))
    return await context.services.writer.write(
        lambda ctx: alter_client_quotas(ctx, request, unresolvable), name="alterClientQuotas"
    )
