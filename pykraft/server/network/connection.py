"""A connection that a listener has accepted, with its authentication state."""

import math
import select
import socket
from contextlib import suppress
from itertools import count
from typing import Final

import trio

from pykraft.common.address import HostPort
from pykraft.core.controller.result import Requester
from pykraft.errors import PykraftError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.server.network.own_connections import OwnConnections
lazy from pykraft.security.login import SaslServerAuthenticator

_PEER_HAS_CLOSED: Final = getattr(select, "POLLRDHUP", 0) | select.POLLHUP | select.POLLERR
"""The poll events that mean that the peer has closed. Linux's POLLRDHUP reports that even with unread requests."""


class BadRequestError(PykraftError):
    """A request for which Kafka closes the connection. The message names the request and says what to do."""


class SessionExpiredError(BadRequestError):
    """A request after the end of the connection's SASL session (KIP-368)."""


_numbers: Final = count()


class Connection:
    """An accepted connection. `peer` is `host:port`, `listener` is the listener's name; cancelling `scope` closes it.

    A peer without SASL is `principal`, unless the connection is among `own`. Raises OSError if the peer has reset the
    connection already.
    """

    def __init__(
        self, stream: trio.SocketStream, listener: str, principal: str, own: OwnConnections | None = None
    ) -> None:
        self.socket, self.listener = stream.socket, listener
        self.host, port = stream.socket.getpeername()[:2]
        self._own, self._ends = own, (HostPort(self.host, port), HostPort(*stream.socket.getsockname()[:2]))
        self.peer = str(self._ends[0])
        self.number = next(_numbers)
        self.principal = principal
        """The peer's principal if there is no SASL: from its TLS certificate, or else the listener's default."""
        self.login: SaslServerAuthenticator | None = None
        """The connection's SASL authenticator, or None if the listener does not use SASL."""
        self.scope = trio.CancelScope()
        self.idle_since_s = math.inf
        """The time at which the connection became idle; infinite while a request is being handled."""
        self.throttle_s = 0.0
        """How long the connection is not read after the current response."""

    def requester(self, client_id: str | None) -> Requester:
        """Return the sender of a request with this client id."""
        if self._own is not None and self._own.has(*self._ends):
            return Requester(self._own.principal, self.host, client_id, listener=self.listener)
        if self.login is None or (identity := self.login.identity) is None:
            return Requester(self.principal, self.host, client_id, listener=self.listener)
        return Requester(
            identity.principal, self.host, client_id, token_authenticated=identity.by_token, listener=self.listener
        )

    @property
    def must_authenticate(self) -> bool:
        """Whether the peer still has to authenticate."""
        return self.login is not None and self.login.identity is None

    def check_authenticated(self, key: ApiKey, now_ms: int) -> ErrorCode:
        """Return the error for a request that is out of place in the SASL exchange, or NONE.

        Raises BadRequestError for a peer that has not authenticated, or not re-authenticated in time.
        """
        login = self.login
        if (
            login is None
            or key is ApiKey.SASL_AUTHENTICATE
            or (key is ApiKey.SASL_HANDSHAKE and not login.is_under_way)
        ):
            return ErrorCode.NONE
        if login.is_under_way:
            login.failure = f"the client sent {key.name} between SaslHandshake and the end of its authentication"
            if key in (ApiKey.API_VERSIONS, ApiKey.SASL_HANDSHAKE):
                return ErrorCode.ILLEGAL_SASL_STATE
        if login.identity is None:
            if key is not ApiKey.API_VERSIONS:
                raise BadRequestError(
                    f"{key.name} before authentication, which this listener requires: give the client"
                    " security.protocol=SASL_PLAINTEXT, or SASL_SSL where the listener has TLS"
                )
        elif login.failure is not None:
            raise BadRequestError(login.failure)
        elif login.expires_ms is not None and login.expires_ms < now_ms:
            raise SessionExpiredError(
                f"{login.identity.principal} has not re-authenticated in time (connections.max.reauth.ms, or when its"
                " token expires)"
            )
        return ErrorCode.NONE

    @property
    def is_closed(self) -> bool:
        """Whether the peer has closed the connection."""
        polled = select.poll()
        polled.register(self.socket.fileno(), _PEER_HAS_CLOSED)
        return bool(polled.poll(0))

    async def wait_closed(self) -> None:
        """Wait until the peer closes the connection. If it sends more data first, wait until cancelled."""
        with suppress(OSError):
            await trio.lowlevel.wait_readable(self.socket)
            if await self.socket.recv(1, socket.MSG_PEEK):
                await trio.sleep_forever()
