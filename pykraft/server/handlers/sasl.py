"""SaslHandshake (17) v0–1 and SaslAuthenticate (36) v0–2: a peer authenticates, if the listener has SASL.

- Elsewhere, and once authenticated, both get ILLEGAL_SASL_STATE (34). With connections.max.reauth.ms a peer can
  re-authenticate.
- A mechanism that is not enabled gets UNSUPPORTED_SASL_MECHANISM (33), failed authentication SASL_AUTHENTICATION_FAILED
  (58) after connection.failed.authentication.delay.ms; the connection closes after both.
Left out: SaslHandshake v0, after which messages have no header; clients before 1.0 use it.
Source: SaslServerAuthenticator.java, ControllerApis.scala (handleSaslHandshakeRequest, handleSaslAuthenticateRequest).
"""

from __future__ import annotations

import trio

from pykraft.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.sasl_authenticate_request import SaslAuthenticateRequestData
from pykraft.protocol.messages.sasl_authenticate_response import SaslAuthenticateResponseData
from pykraft.protocol.messages.sasl_handshake_request import SaslHandshakeRequestData
from pykraft.protocol.messages.sasl_handshake_response import SaslHandshakeResponseData
from pykraft.server.dispatch import BadRequestError
from pykraft.server.registry import handles, top_level_error
from pykraft.server.services import RequestContext


@handles(ApiKey.SASL_HANDSHAKE)
async def handle_handshake(context: RequestContext, request: SaslHandshakeRequestData) -> SaslHandshakeResponseData:
    login = context.login
    if login is None or not login.is_open:
        return SaslHandshakeResponseData(error_code=ErrorCode.ILLEGAL_SASL_STATE)
    if context.api_version == 0:
        raise BadRequestError(
            "SaslHandshake version 0, after which messages have no header: use a client of 1.0 or later"
        )
    code = ErrorCode.NONE if login.choose(request.mechanism) else ErrorCode.UNSUPPORTED_SASL_MECHANISM
    return SaslHandshakeResponseData(error_code=code, mechanisms=list(login.mechanisms))


@handles(ApiKey.SASL_AUTHENTICATE, place_error=top_level_error)
async def handle_authenticate(
    context: RequestContext, request: SaslAuthenticateRequestData
) -> SaslAuthenticateResponseData:
    login = context.login
    if login is None or not login.is_open:
        raise ApiError(
            ErrorCode.ILLEGAL_SASL_STATE, "SaslAuthenticate request received after successful authentication"
        )
    challenge = login.answer(request.auth_bytes, context.services.now_ms())
    if challenge is None:
        await trio.sleep(context.services.config.connection_failed_authentication_delay_ms / 1000)
        # Whether there is such a user is for the log, not for strangers.
        raise ApiError(ErrorCode.SASL_AUTHENTICATION_FAILED, "Authentication failed: invalid credentials")
    return SaslAuthenticateResponseData(auth_bytes=challenge, session_lifetime_ms=login.session_ms)
