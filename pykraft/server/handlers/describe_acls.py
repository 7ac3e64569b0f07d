"""DescribeAcls (29): v0–3. Returns the ACLs that match a filter, from the committed image.

- As in Kafka, a request with unknown enum codes closes the connection.
- A request-level error sets the top-level code and message.
- Needs DESCRIBE on the cluster.
"""

from functools import partial

from pykraft.core.controller.acls import acls_to_describe, check_describe_acls_body, describe_acls
from pykraft.core.controller.authorizer import AclOperation
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.describe_acls_request import DescribeAclsRequestData
from pykraft.protocol.messages.describe_acls_response import DescribeAclsResponseData
from pykraft.server.registry import handles, top_level_error
from pykraft.server.services import RequestContext
from pykraft.server.worker_threads import LARGE_REQUESTS


@handles(
    ApiKey.DESCRIBE_ACLS, place_error=top_level_error, check_body=check_describe_acls_body, needs=AclOperation.DESCRIBE
)
async def handle(context: RequestContext, request: DescribeAclsRequestData) -> DescribeAclsResponseData:
    acls = await context.services.writer.read(lambda image: acls_to_describe(image, request))
    return await LARGE_REQUESTS.run(partial(describe_acls, acls, context.services.config, request))
