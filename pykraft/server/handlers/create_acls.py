"""CreateAcls (30): v0–3. Creates ACLs, and returns a result for each.

- As in Kafka, a request with unknown enum codes closes the connection.
- A request-level error is repeated in each creation's result.
- Needs ALTER on the cluster.
"""

from pykraft.core.controller.acls import check_create_acls_body, create_acls
from pykraft.core.controller.authorizer import AclOperation
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.create_acls_request import CreateAclsRequestData
from pykraft.protocol.messages.create_acls_response import AclCreationResult, CreateAclsResponseData
from pykraft.server.registry import at_each, handles
from pykraft.server.services import RequestContext

_place_error = at_each("creations", "results", AclCreationResult)


def _check_body(request: CreateAclsRequestData, api_version: int) -> None:
    check_create_acls_body(request)


@handles(
    ApiKey.CREATE_ACLS, place_error=_place_error, check_body=_check_body, needs=AclOperation.ALTER, forwardable=True
)
async def handle(context: RequestContext, request: CreateAclsRequestData) -> CreateAclsResponseData:
    return await context.services.writer.write(lambda ctx: create_acls(ctx, request), name="createAcls")
