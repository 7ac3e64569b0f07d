"""RenewDelegationToken (39): v0–2. Extends a token's expiry, up to its maximum lifetime.

- Not allowed over a token-authenticated or a direct PLAINTEXT connection; brokers forward it in an Envelope.
- A request-level error sets the top-level code.
"""

from pykraft.core.controller.tokens import renew_delegation_token
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.renew_delegation_token_request import RenewDelegationTokenRequestData
from pykraft.protocol.messages.renew_delegation_token_response import RenewDelegationTokenResponseData
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext


@handles(ApiKey.RENEW_DELEGATION_TOKEN, forwardable=True)
async def handle(context: RequestContext, request: RenewDelegationTokenRequestData) -> RenewDelegationTokenResponseData:
    return await context.services.writer.write(
        lambda ctx: renew_delegation_token(ctx, request, context.requester), name="renewDelegationToken"
    )
