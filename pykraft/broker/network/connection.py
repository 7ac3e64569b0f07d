"""A connection to a broker's listener, and the record of one request on it for an observer."""

from __future__ import annotations

import math
import select
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Final, NamedTuple, TypeAlias

import trio

from pykraft.broker.state import BrokerState

_PEER_HAS_CLOSED: Final = getattr(select, "POLLRDHUP", 0) | select.POLLHUP | select.POLLERR
"""With Linux's POLLRDHUP, the end of a connection also shows behind requests that are not read yet."""


class Exchange(NamedTuple):
    """A request that has ended. `response` is None unless a whole response goes to a client that is still there.

    `was_abandoned` says that the client had closed the connection before the broker read the request.
    """

    broker: BrokerState
    peer: str
    arrived_s: float
    request: bytes
    response: bytes | None
    was_abandoned: bool


Observer: TypeAlias = Callable[[Exchange], None]


class ClientConnection:
    """An accepted connection. Cancelling `scope` closes it. `idle_since_s` is infinite during a request."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self.scope = trio.CancelScope()
        self.idle_since_s = math.inf
        self._socket = stream.socket

    @property
    def is_closed(self) -> bool:
        """Whether the client has closed the connection."""
        polled = select.poll()
        polled.register(self._socket.fileno(), _PEER_HAS_CLOSED)
        return bool(polled.poll(0))

    async def wait_closed(self) -> None:
        """Return when the client closes the connection; never, if it sends another request first."""
        with suppress(OSError):
            await trio.lowlevel.wait_readable(self._socket)
            if await self._socket.recv(1, socket.MSG_PEEK):
                await trio.sleep_forever()
