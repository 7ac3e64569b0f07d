"""AlterUserScramCredentials (51): v0. Sets and deletes SCRAM credentials, one result per user.

- A request-level error is repeated in each user's result, by name.
- Needs ALTER on the cluster.
"""

from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.scram import alter_user_scram_credentials
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.alter_user_scram_credentials_request import AlterUserScramCredentialsRequestData
from pykraft.protocol.messages.alter_user_scram_credentials_response import (
    AlterUserScramCredentialsResponseData,
    AlterUserScramCredentialsResult,
)
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext, RequestError


def _place_error(
    context: RequestContext, request: AlterUserScramCredentialsRequestData, error: RequestError
) -> AlterUserScramCredentialsResponseData:
    users = {deletion.name for deletion in request.deletions} | {each.name for each in request.upsertions}
    return AlterUserScramCredentialsResponseData(
        results=[
            AlterUserScramCredentialsResult(user=user, error_code=error.code, error_message=error.message)
            for user in sorted(users)
        ]
    )


@handles(ApiKey.ALTER_USER_SCRAM_CREDENTIALS, place_error=_place_error, needs=AclOperation.ALTER, forwardable=True)
async def handle(
    context: RequestContext, request: AlterUserScramCredentialsRequestData
) -> AlterUserScramCredentialsResponseData:
    return await context.services.writer.write(
        lambda ctx: alter_user_scram_credentials(ctx, request), name="alterUserScramCredentials"
    )
