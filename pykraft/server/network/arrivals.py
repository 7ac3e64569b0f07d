"""Throttles the connections whose next request can wait, so that a few are read at a time: new ones, and replicas."""

from __future__ import annotations

from selectors import EVENT_READ, DefaultSelector
from typing import Final

import trio

ARRIVALS_AT_ONCE: Final = 8
"""How many connections go on before others are served: each takes some 0.2 ms until it has read a request or is
closed."""
HANDSHAKES_AT_ONCE: Final = 1
"""The same where each begins with a handshake of TLS, which takes some 3 ms."""


class Arrivals:
    """Lets connections go on once their peers have sent something, or closed them.

    If each waited for its own socket, thousands that are closed together would all go on in one turn of the event loop,
    and so would hundreds of replicas, which all fetch again when they have got a record. Heartbeats would wait for
    them.
    """

    def __init__(self, at_once: int = ARRIVALS_AT_ONCE) -> None:
        self._at_once = at_once
        self._selector = DefaultSelector()

    async def wait_readable(self, connection: trio.socket.SocketType) -> None:
        """Return when there is something to read, or the end of it. Needs `run`."""
        readable = trio.Event()
        self._selector.register(connection, EVENT_READ, readable)
        try:
            await readable.wait()
        finally:
            self._selector.unregister(connection)

    async def run(self) -> None:
        """Serve `wait_readable` until cancelled."""
        while True:
            await trio.lowlevel.wait_readable(self._selector.fileno())
            for number, (key, _) in enumerate(self._selector.select(0), 1):
                key.data.set()
                if number % self._at_once == 0:
                    await trio.lowlevel.checkpoint()
            # Those that go on have left the selector after that.
            await trio.lowlevel.checkpoint()

    def close(self) -> None:
        """Give the descriptor back, once nobody waits in `wait_readable` any more."""
        self._selector.close()
