"""DescribeAcls (29): the entries of this broker's image that a filter matches. Needs DESCRIBE on the cluster."""

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.core.controller.acls import acls_to_describe, check_describe_acls_body, describe_acls
from pykraft.core.controller.authorizer import AclOperation
from pykraft.gate import NoResponseError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.messages.describe_acls_request import DescribeAclsRequestData
from pykraft.protocol.messages.describe_acls_response import DescribeAclsResponseData
from pykraft.server.registry import top_level_error


@handles(ApiKey.DESCRIBE_ACLS, place_error=top_level_error, needs=AclOperation.DESCRIBE)
async def handle(context: ClientContext, request: DescribeAclsRequestData) -> DescribeAclsResponseData:
    try:
        check_describe_acls_body(request, context.api_version)
    except ProtocolError as error:  # Kafka cannot parse a filter with unknown codes.
        raise NoResponseError(closes=True) from error
    return describe_acls(acls_to_describe(context.image, request), context.services.config, request)
