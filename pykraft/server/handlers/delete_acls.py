"""DeleteAcls (31): v0–3. Removes what the filters match, one result per filter.

- A body with codes that Kafka does not know closes the connection, as with Kafka.
- A request-level error is repeated in each filter's result.
- When the filters match more than MATCHES_MAX ACLs together it gets POLICY_VIOLATION (44); Kafka has no limit.
- Needs ALTER on the cluster.
"""

from __future__ import annotations

from pykraft.controller.acls import check_delete_acls_body, delete_acls
from pykraft.controller.authorizer import AclOperation
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.delete_acls_request import DeleteAclsRequestData
from pykraft.protocol.messages.delete_acls_response import DeleteAclsFilterResult, DeleteAclsResponseData
from pykraft.server.registry import at_each, handles
from pykraft.server.services import RequestContext

_place_error = at_each("filters", "filter_results", DeleteAclsFilterResult)


@handles(
    ApiKey.DELETE_ACLS,
    place_error=_place_error,
    check_body=check_delete_acls_body,
    needs=AclOperation.ALTER,
    forwardable=True,
)
async def handle(context: RequestContext, request: DeleteAclsRequestData) -> DeleteAclsResponseData:
    return await context.services.writer.write(lambda ctx: delete_acls(ctx, request), name="deleteAcls")
