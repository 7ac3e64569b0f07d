"""Serves the in-memory ZooKeeper to network clients, on loopback and in a thread of its own."""

import logging
import math
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import AbstractContextManager, suppress
from functools import partial
from typing import Final

import trio

from pykraft.common import real_time
from pykraft.common.accept import serve_connections
from pykraft.common.node_thread import NodeThread
from pykraft.common.ports import open_listeners
from pykraft.zookeeper.fake.sessions import Connection, Sessions
from pykraft.zookeeper.fake.tree import Tree
from pykraft.zookeeper.fake.wire import INT
from pykraft.zookeeper.port import JUTE_MAXBUFFER_BYTES

log = logging.getLogger(__name__)

HOST: Final = "127.0.0.1"
CONNECTIONS_MAX: Final = 1_000
CONNECT_TIMEOUT_S: Final = 10.0
"""How long a new connection may take to ask for a session, and a closed one to take its last responses."""
TICK_S: Final = 0.1
_WORDS: Final = {
    b"ruok": b"imok",
    b"isro": b"rw",
    b"envi": b"Environment:\nzookeeper.version=3.8.4-pykraft\n",
}
"""The responses to four-letter commands. Clients choose their requests by the version."""


class Listener:
    """Listens at `address` until `close`. Raises OSError.

    Every use of `tree` holds `lock`. While `is_running` returns false, each connection is closed at once.
    """

    def __init__(
        self,
        tree: Tree,
        lock: AbstractContextManager[object],
        new_id: Callable[[], int],
        is_running: Callable[[], bool],
    ) -> None:
        self._tree, self._lock, self._is_running = tree, lock, is_running
        self._sessions, self._connections = Sessions(tree, new_id), 0
        self._scope, started = trio.CancelScope(), Future[tuple[int, trio.lowlevel.TrioToken]]()
        self._thread = NodeThread("zookeeper", partial(trio.run, self._run, started))
        self._thread.start()
        port, self._token = started.result()
        self.address = f"{HOST}:{port}"
        with lock:
            tree.on_commit.append(self._sessions.notify)

    def disconnect(self, *, expire_sessions: bool = False) -> None:
        """Close the connection of every session, and with `expire_sessions` end the session too."""
        with self._lock:
            self._sessions.suspend(real_time.monotonic())
            if expire_sessions:
                self._sessions.expire(math.inf)

    def close(self) -> None:
        """End all sessions, and free the port."""
        self._token.run_sync_soon(self._scope.cancel)
        self._thread.join()
        self.disconnect(expire_sessions=True)
        with self._lock:
            self._tree.on_commit.remove(self._sessions.notify)

    async def _run(self, started: Future[tuple[int, trio.lowlevel.TrioToken]]) -> None:
        try:
            listeners = await open_listeners(HOST, 0)
        except OSError as error:
            started.set_exception(error)
            return
        started.set_result((listeners[0].socket.getsockname()[1], trio.lowlevel.current_trio_token()))
        with self._scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(serve_connections, self._serve, listeners)
                while True:
                    await trio.sleep(TICK_S)
                    with self._lock:
                        (self._sessions.expire if self._is_running() else self._sessions.suspend)(real_time.monotonic())

    async def _serve(self, stream: trio.SocketStream) -> None:
        has_news, has_sent = trio.lowlevel.ParkingLot(), trio.lowlevel.ParkingLot()
        closing = trio.CancelScope()

        def wake() -> None:
            has_news.unpark()
            if connection.is_closed:
                closing.deadline = min(closing.deadline, trio.current_time() + CONNECT_TIMEOUT_S)

        connection = Connection(HOST, partial(self._token.run_sync_soon, wake, idempotent=True))
        self._connections += 1
        try:
            if self._connections > CONNECTIONS_MAX:
                log.warning("The in-memory ZooKeeper refuses a connection, since %d are open.", CONNECTIONS_MAX)
                return
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._receive, stream, connection, has_sent, nursery.cancel_scope)
                with closing:
                    await self._send(stream, connection, has_news, has_sent)
                nursery.cancel_scope.cancel()
        finally:
            self._connections -= 1
            with self._lock:
                connection.is_closed = True

    async def _send(
        self,
        stream: trio.SocketStream,
        connection: Connection,
        has_news: trio.lowlevel.ParkingLot,
        has_sent: trio.lowlevel.ParkingLot,
    ) -> None:
        with suppress(trio.BrokenResourceError):
            while True:
                with self._lock:
                    output, connection.output, is_closed = connection.output, [], connection.is_closed
                if output:
                    has_sent.unpark()
                    await stream.send_all(b"".join(output))
                elif is_closed:
                    return
                else:
                    await has_news.park()

    async def _receive(
        self,
        stream: trio.SocketStream,
        connection: Connection,
        has_sent: trio.lowlevel.ParkingLot,
        scope: trio.CancelScope,
    ) -> None:
        """Handle the frames of a connection. A client that reads no responses gets no further request handled."""
        received = bytearray()
        scope.relative_deadline = CONNECT_TIMEOUT_S
        try:
            async for data in stream:
                received += data
                if connection.session is None and (words := _WORDS.get(bytes(received[:4]))) and self._is_running():
                    connection.output.append(words)
                    break
                while (frame := _take_frame(received)) is not None and self._handle(connection, frame):
                    scope.deadline = math.inf
                    while connection.output:
                        await has_sent.park()
                if frame is not None:
                    break
        except ValueError as error:
            log.warning("The in-memory ZooKeeper closes a connection: %s.", error)
        except trio.BrokenResourceError:
            pass
        scope.relative_deadline = CONNECT_TIMEOUT_S
        with self._lock:
            self._sessions.close(connection)

    def _handle(self, connection: Connection, frame: bytes) -> bool:
        """Handle a frame, and return whether the connection stays open."""
        with self._lock:
            if connection.is_closed or not self._is_running():
                return False
            self._sessions.receive(connection, frame, real_time.monotonic())
            return not connection.is_closed


def _take_frame(received: bytearray) -> bytes | None:
    """Remove the first frame from the bytes and return it, if it is complete. Raises ValueError for its length."""
    if len(received) < INT.size:
        return None
    (size,) = INT.unpack_from(received)
    if not 0 <= size <= JUTE_MAXBUFFER_BYTES:
        raise ValueError(f"a frame has the length {size}, but may have at most {JUTE_MAXBUFFER_BYTES:,} bytes")
    if len(received) < INT.size + size:
        return None
    frame = bytes(received[INT.size : INT.size + size])
    del received[: INT.size + size]
    return frame
