"""SaslHandshake (17) and SaslAuthenticate (36): authenticates clients, reusing the controller's SASL handlers."""

from typing import Any

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.common import real_time
from pykraft.protocol.api import ApiKey
from pykraft.protocol.message import Message
from pykraft.server.network.sasl_requests import authenticate, handshake
from pykraft.server.registry import top_level_error


@handles(ApiKey.SASL_HANDSHAKE)
async def handle_handshake(context: ClientContext, request: Any) -> Message:
    return handshake(context.login, request, context.api_version)


@handles(ApiKey.SASL_AUTHENTICATE, place_error=top_level_error)
async def handle_authenticate(context: ClientContext, request: Any) -> Message:
    return await authenticate(context.login, request, context.services.config, real_time.time_ms())
