"""DescribeUserScramCredentials (50): users' mechanisms and iterations. Needs DESCRIBE on the cluster.

Source: ScramImage.java.
"""

from collections import Counter

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.scram import ScramMechanism
from pykraft.core.image.model import ScramKey
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.describe_user_scram_credentials_request import DescribeUserScramCredentialsRequestData
from pykraft.protocol.messages.describe_user_scram_credentials_response import (
    CredentialInfo,
    DescribeUserScramCredentialsResponseData,
)
from pykraft.protocol.messages.describe_user_scram_credentials_response import (
    DescribeUserScramCredentialsResult as Result,
)
from pykraft.server.handlers.not_handled import place_scram_error


@handles(ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS, place_error=place_scram_error, needs=AclOperation.DESCRIBE)
async def handle(
    context: ClientContext, request: DescribeUserScramCredentialsRequestData
) -> DescribeUserScramCredentialsResponseData:
    credentials: dict[str, list[CredentialInfo]] = {}
    scram = context.image.scram
    named = {ScramKey(mechanism, each.name) for each in request.users or () for mechanism in ScramMechanism}
    for key in sorted(filter(scram.__contains__, named) if named else scram):
        credentials.setdefault(key.user, []).append(CredentialInfo(key.mechanism, scram[key].iterations))
    response = DescribeUserScramCredentialsResponseData()
    for user, count in Counter([each.name for each in request.users or ()] or [*credentials]).items():
        if count > 1:
            message = f"Cannot describe SCRAM credentials for the same user twice in a single request: {user}"
            response.results.append(Result(user, ErrorCode.DUPLICATE_RESOURCE, message))
        elif user not in credentials:
            message = f"Attempt to describe a user credential that does not exist: {user}"
            response.results.append(Result(user, ErrorCode.RESOURCE_NOT_FOUND, message))
        else:
            response.results.append(Result(user, credential_infos=credentials[user]))
    return response
