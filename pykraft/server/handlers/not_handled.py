"""The APIs that a KRaft controller advertises but does not serve.

- They are ControlledShutdown (7) v0–3, DescribeDelegationToken (41) v0–3 and DescribeUserScramCredentials (50) v0.
- As in Kafka, they get UNKNOWN_SERVER_ERROR (−1). Brokers serve the two Describe APIs from their own image.
Source: ControllerApis.scala (the "Unsupported ApiKey" branch).
"""

from typing import Any

from pykraft.core.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.describe_user_scram_credentials_request import DescribeUserScramCredentialsRequestData
from pykraft.protocol.messages.describe_user_scram_credentials_response import (
    DescribeUserScramCredentialsResponseData,
    DescribeUserScramCredentialsResult,
)
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext, RequestError


def place_scram_error(
    context: object, request: DescribeUserScramCredentialsRequestData, error: RequestError
) -> DescribeUserScramCredentialsResponseData:
    results = [
        DescribeUserScramCredentialsResult(error_code=error.code, error_message=error.message)
        for _ in request.users or ()
    ]
    return DescribeUserScramCredentialsResponseData(error_code=error.code, error_message=error.message, results=results)


@handles(ApiKey.CONTROLLED_SHUTDOWN, ApiKey.DESCRIBE_DELEGATION_TOKEN)
@handles(ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS, place_error=place_scram_error)
async def handle(context: RequestContext, request: Any) -> Any:
    raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, f"Unsupported ApiKey {context.api_key.name}")
