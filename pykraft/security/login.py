"""Server-side SASL authentication of a connection: the peer chooses a mechanism, and then proves its identity.

Source: clients/.../security/authenticator/SaslServerAuthenticator.java (KIP-43, KIP-152, KIP-368).
"""

import math
from collections.abc import Callable, Mapping
from typing import NamedTuple

from pykraft.security.sasl import Identity, LoginError, RetriableLoginError, SaslServer


class Mechanism(NamedTuple):
    """An enabled SASL mechanism: a factory for its `SaslServer`, and its `connections.max.reauth.ms`."""

    new_server: Callable[[], SaslServer]
    session_ms_max: int


type Mechanisms = Mapping[str, Mechanism]


class SaslServerAuthenticator:
    """The SASL authentication state of one connection.

    The peer has to re-authenticate before its token expires, and within its mechanism's `session_ms_max` if that is
    above 0. The principal and the mechanism must stay the same.
    """

    def __init__(self, mechanisms: Mechanisms) -> None:
        self.mechanisms = mechanisms
        self.identity: Identity | None = None
        """The authenticated peer; None until authentication succeeds."""
        self.expires_ms: int | None = None
        """The time by which the peer must re-authenticate; None if the session does not expire."""
        self.session_ms = 0
        """The lifetime of the session just established; 0 if it is unlimited or authentication is still in progress."""
        self.failure: str | None = None
        """The reason why authentication failed, if it did. No further request is served after that."""
        self.is_retriable = False
        """Whether the failure is temporary.

        The connection then closes without a response, so that the client retries.
        """
        self.has_bare_messages = False
        """Whether the next frame is a raw SASL message without a Kafka request header, as after SaslHandshake v0."""
        self.session_ms_max = math.inf
        """A limit on the lifetime of new sessions, in addition to the mechanism's own."""
        self._mechanism = ""
        self._server: SaslServer | None = None

    @property
    def is_open(self) -> bool:
        """Whether SASL requests are allowed: before authentication, or to renew a session that can expire."""
        return self.identity is None or self.expires_ms is not None

    @property
    def is_under_way(self) -> bool:
        """Whether the peer has chosen a mechanism, but has not completed its exchange."""
        return self._server is not None

    @property
    def rejection(self) -> str:
        """Kafka's error message for a failed authentication. It does not reveal whether the user exists."""
        if self._mechanism == "PLAIN":
            return "Authentication failed: Invalid username or password"
        return (
            f"Authentication failed during {'' if self.identity is None else 're-'}authentication due to invalid"
            f" credentials with SASL mechanism {self._mechanism}"
        )

    def choose(self, mechanism: str, *, has_bare_messages: bool = False) -> bool:
        """Start authenticating with a mechanism. Return False if it is not enabled or changes on re-authentication."""
        if mechanism not in self.mechanisms:
            self.failure = (
                f"the client requested the SASL mechanism {mechanism}, and sasl.enabled.mechanisms has only"
                f" {', '.join(self.mechanisms)}"
            )
        elif self.identity is not None and mechanism != self._mechanism:
            self.failure = f"re-authentication cannot change the mechanism from {self._mechanism} to {mechanism}"
        else:
            self._mechanism, self._server = mechanism, self.mechanisms[mechanism].new_server()
            self.has_bare_messages = has_bare_messages
        return self.failure is None

    def answer(self, message: bytes, now_ms: int) -> bytes | None:
        """Process the peer's next SASL message, and return the response, or None if authentication fails."""
        try:
            if self._server is None:
                raise LoginError("the client sent SaslAuthenticate before SaslHandshake")
            response = self._server.answer(message)
            self.session_ms = 0
            if self._server.identity is not None:
                self._admit(self._server.identity, now_ms)
        except LoginError as error:
            self.failure = f"authentication with {self._mechanism or 'SASL'} failed: {error}"
            self.is_retriable = isinstance(error, RetriableLoginError)
            return None
        return response

    def _admit(self, identity: Identity, now_ms: int) -> None:
        """Complete the authentication and set the session's expiry.

        Raises LoginError if the principal has changed or its token has expired.
        """
        if self.identity is not None and self.identity.principal != identity.principal:
            raise LoginError(
                f"re-authentication cannot change the principal from {self.identity.principal} to {identity.principal}"
            )
        ends_ms = [] if identity.expires_ms is None else [identity.expires_ms]
        if (session_ms_max := self.mechanisms[self._mechanism].session_ms_max) > 0:
            ends_ms.append(now_ms + session_ms_max)
        if self.session_ms_max < math.inf:
            ends_ms.append(now_ms + math.ceil(self.session_ms_max))
        self.identity, self._server, self.has_bare_messages = identity, None, False
        self.expires_ms = min(ends_ms, default=None)
        if self.expires_ms is not None:
            if self.expires_ms <= now_ms:
                raise LoginError(f"the token of {identity.principal} has expired")
            self.session_ms = self.expires_ms - now_ms
