"""Staggers reads from new connections and fetching replicas, so that a burst of them does not delay heartbeats."""

from selectors import EVENT_READ, DefaultSelector
from typing import Final

import trio

ARRIVALS_AT_ONCE: Final = 8
"""The number of connections woken per turn of the event loop. Each takes about 0.2 ms to read a request or close."""
HANDSHAKES_AT_ONCE: Final = 1
"""The number of connections woken per turn on a secured listener, where a TLS handshake takes about 3 ms."""


class Arrivals:
    """Wakes the connections that have become readable, a few per turn of the event loop.

    If each waited on its own socket, thousands that close together would all run in one turn. So would hundreds of
    replicas, which all fetch again after each record. Heartbeats would have to wait for them.
    """

    def __init__(self, at_once: int = ARRIVALS_AT_ONCE) -> None:
        self._at_once = at_once
        self._selector = DefaultSelector()

    async def wait_readable(self, connection: trio.socket.SocketType) -> None:
        """Wait until the socket has data or is closed. `run` must be running, and wakes a few waiters at a time."""
        readable = trio.Event()
        self._selector.register(connection, EVENT_READ, readable)
        try:
            await readable.wait()
        finally:
            self._selector.unregister(connection)

    async def run(self) -> None:
        """Wake the callers of `wait_readable` whose sockets have data, a few at a time, until cancelled."""
        while True:
            await trio.lowlevel.wait_readable(self._selector.fileno())
            for number, (key, _) in enumerate(self._selector.select(0), 1):
                key.data.set()
                if number % self._at_once == 0:
                    await trio.lowlevel.checkpoint()
            # Let the woken connections unregister from the selector before it is polled again.
            await trio.lowlevel.checkpoint()

    def close(self) -> None:
        """Close the selector. Call this only when no task is waiting in `wait_readable`."""
        self._selector.close()
