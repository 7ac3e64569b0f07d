"""SaslHandshake (17) and SaslAuthenticate (36): a peer authenticates, as `network.sasl_requests` describes."""

from pykraft.protocol.api import ApiKey
from pykraft.protocol.message import Message
from pykraft.protocol.messages.sasl_authenticate_request import SaslAuthenticateRequestData
from pykraft.protocol.messages.sasl_handshake_request import SaslHandshakeRequestData
from pykraft.server.network.sasl_requests import authenticate, handshake
from pykraft.server.registry import handles, top_level_error
from pykraft.server.services import RequestContext


@handles(ApiKey.SASL_HANDSHAKE)
async def handle_handshake(context: RequestContext, request: SaslHandshakeRequestData) -> Message:
    return handshake(context.login, request, context.api_version)


@handles(ApiKey.SASL_AUTHENTICATE, place_error=top_level_error)
async def handle_authenticate(context: RequestContext, request: SaslAuthenticateRequestData) -> Message:
    return await authenticate(context.login, request, context.services.config, context.services.now_ms())
