"""DeleteAcls (31): v0–3. Deletes the ACLs that match the filters, with one result per filter.

- As in Kafka, a request with unknown enum codes closes the connection.
- A request-level error is repeated in each filter's result.
- A request that matches more than MATCHES_MAX ACLs in total gets POLICY_VIOLATION (44); Kafka has no limit.
- Needs ALTER on the cluster.
"""

from pykraft.core.controller.acls import check_delete_acls_body, delete_acls
from pykraft.core.controller.authorizer import AclOperation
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
