"""SaslHandshake (17) v0–1 and SaslAuthenticate (36) v0–2, at controllers and brokers.

- Without SASL, and once authenticated, both get ILLEGAL_SASL_STATE (34). A peer whose session expires can
  re-authenticate.
- A mechanism that is not enabled gets UNSUPPORTED_SASL_MECHANISM (33), failed authentication SASL_AUTHENTICATION_FAILED
  (58) after connection.failed.authentication.delay.ms; the connection closes after both.
- After SaslHandshake v0 the mechanism's messages are frames without a header, which the listener passes to the login.
Source: SaslServerAuthenticator.java, ControllerApis.scala (handleSaslHandshakeRequest, handleSaslAuthenticateRequest).
"""

import trio

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.errors import ApiError
from pykraft.gate import NoResponseError
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.sasl_authenticate_request import SaslAuthenticateRequestData
from pykraft.protocol.messages.sasl_authenticate_response import SaslAuthenticateResponseData
from pykraft.protocol.messages.sasl_handshake_request import SaslHandshakeRequestData
from pykraft.protocol.messages.sasl_handshake_response import SaslHandshakeResponseData
lazy from pykraft.security.login import SaslServerAuthenticator


def handshake(
    login: SaslServerAuthenticator | None, request: SaslHandshakeRequestData, version: int
) -> SaslHandshakeResponseData:
    """Begin an authentication with the requested mechanism."""
    if login is None or not login.is_open:
        return SaslHandshakeResponseData(error_code=ErrorCode.ILLEGAL_SASL_STATE)
    is_chosen = login.choose(request.mechanism, has_bare_messages=version == 0)
    code = ErrorCode.NONE if is_chosen else ErrorCode.UNSUPPORTED_SASL_MECHANISM
    return SaslHandshakeResponseData(error_code=code, mechanisms=list(login.mechanisms))


async def authenticate(
    login: SaslServerAuthenticator | None, request: SaslAuthenticateRequestData, config: ControllerConfig, now_ms: int
) -> SaslAuthenticateResponseData:
    """Handle a SaslAuthenticate request. Raises ApiError, NoResponseError."""
    if login is None or (login.identity is not None and not login.is_under_way):
        raise ApiError(
            ErrorCode.ILLEGAL_SASL_STATE, "SaslAuthenticate request received after successful authentication"
        )
    challenge = login.answer(request.auth_bytes, now_ms)
    if login.is_retriable:
        raise NoResponseError(closes=True)
    if challenge is None:
        await trio.sleep(config.connection_failed_authentication_delay_ms / 1000)
        raise ApiError(ErrorCode.SASL_AUTHENTICATION_FAILED, login.rejection)
    return SaslAuthenticateResponseData(auth_bytes=challenge, session_lifetime_ms=login.session_ms)
