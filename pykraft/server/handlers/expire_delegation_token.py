"""ExpireDelegationToken (40): v0–2. Sets a token's expiry to a period from now, or removes the token.

- Not allowed over a token-authenticated or a direct PLAINTEXT connection; brokers forward it in an Envelope.
- A request-level error sets the top-level code.
"""

from pykraft.core.controller.tokens import expire_delegation_token
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.expire_delegation_token_request import ExpireDelegationTokenRequestData
from pykraft.protocol.messages.expire_delegation_token_response import ExpireDelegationTokenResponseData
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext


@handles(ApiKey.EXPIRE_DELEGATION_TOKEN, forwardable=True)
async def handle(
    context: RequestContext, request: ExpireDelegationTokenRequestData
) -> ExpireDelegationTokenResponseData:
    return await context.services.writer.write(
        lambda ctx: expire_delegation_token(ctx, request, context.requester), name="expireDelegationToken"
    )
