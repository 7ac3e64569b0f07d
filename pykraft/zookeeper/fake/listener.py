"""Serves the in-memory ZooKeeper to network clients, in a thread of its own."""

import logging
import math
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Final

import trio

from pykraft.common import real_time
from pykraft.common.accept import serve_connections
from pykraft.common.address import HostPort
from pykraft.common.node_thread import NodeThread
from pykraft.common.ports import HeldPort, open_listeners, unused_port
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
_VERSION: Final = "3.8.4-pykraft"
_WORDS: Final = {b"ruok": "imok", b"isro": "rw", b"envi": f"Environment:\nzookeeper.version={_VERSION}\n"}
"""The fixed responses to four-letter commands. Clients choose their requests by the version."""

type _Wishes = trio.MemoryReceiveChannel[tuple[bool, Future[None]]]
"""Whether to accept connections from now on, each with the future that reports the change."""


class Listener:
    """Reserves `address` until `close`, and listens there after `update_port`. Raises OSError.

    Every use of `tree` holds `lock`. While `is_running` returns false, no request is handled and no session expires.
    """

    def __init__(
        self,
        tree: Tree,
        lock: threading.RLock,
        new_id: Callable[[], int],
        is_running: Callable[[], bool],
        host: str = HOST,
        port: int = 0,
    ) -> None:
        self._tree, self._lock, self._is_running = tree, threading.Condition(lock), is_running
        self._is_wanted = self._is_closed = False
        self._change: Future[None] | None = None
        self._sessions, self._connections = Sessions(tree, new_id), 0
        self._received = self._sent = 0
        self._host, self._held = host, HeldPort(host, port or unused_port(host))
        self.address = str(HostPort(host, self._held.port))
        self._wishes, wishes = trio.open_memory_channel[tuple[bool, Future[None]]](math.inf)
        self._scope, started = trio.CancelScope(), Future[trio.lowlevel.TrioToken]()
        self._thread = NodeThread("zookeeper", partial(trio.run, self._run, started, wishes))
        self._thread.start()
        self._token = started.result()
        with lock:
            tree.on_commit.append(self._sessions.notify)

    def update_port(self) -> None:
        """Accept connections if the server runs, else refuse them while the port stays reserved. Raises OSError.

        The listener's thread needs the lock, so the wait for that thread releases it, even if the caller holds it.
        """
        with self._lock:
            if self._is_closed or self._thread.is_of_parent:
                return
            if self._is_wanted != (is_wanted := self._is_running()):
                self._is_wanted, self._change = is_wanted, Future()
                self._change.add_done_callback(self._report)
                self._token.run_sync_soon(self._wishes.send_nowait, (is_wanted, self._change))
            if (change := self._change) is not None:
                self._lock.wait_for(lambda: change.done() or self._is_closed)
                if change.done() and (error := change.exception()):
                    if change is self._change:
                        self._is_wanted, self._change = False, None
                    raise error

    def _report(self, change: Future[None]) -> None:
        with self._lock:
            self._lock.notify_all()

    def disconnect(self, *, expire_sessions: bool = False) -> None:
        """Close the connection of every session, and with `expire_sessions` end the session too."""
        with self._lock:
            self._sessions.suspend(real_time.monotonic())
            if expire_sessions:
                self._sessions.expire(math.inf)

    def close(self) -> None:
        """End all sessions, and free the port."""
        with self._lock:
            self._is_closed = True
            self._lock.notify_all()
        self._token.run_sync_soon(self._scope.cancel)
        self._thread.join()
        self._held.close()
        self.disconnect(expire_sessions=True)
        with self._lock:
            self._tree.on_commit.remove(self._sessions.notify)

    async def _run(self, started: Future[trio.lowlevel.TrioToken], wishes: _Wishes) -> None:
        started.set_result(trio.lowlevel.current_trio_token())
        with self._scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._accept_on_demand, wishes)
                while True:
                    await trio.sleep(TICK_S)
                    with self._lock:
                        (self._sessions.expire if self._is_running() else self._sessions.suspend)(real_time.monotonic())

    async def _accept_on_demand(self, wishes: _Wishes) -> None:
        async for is_wanted, done in wishes:
            try:
                if is_wanted:
                    listeners = await open_listeners(self._host, self._held.port)
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(serve_connections, self._serve, listeners)
                        while is_wanted:
                            done.set_result(None)
                            is_wanted, done = await wishes.receive()
                        nursery.cancel_scope.cancel()
                done.set_result(None)
            except OSError as error:
                done.set_exception(error)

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
                self._sessions.close(connection)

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
                    self._sent += len(output)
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
                if connection.session is None and len(word := bytes(received[:4])) == 4 and word.isalpha():
                    connection.output.append(self._response_to(word).encode())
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

    def _response_to(self, word: bytes) -> str:
        """Respond to a four-letter command. No frame is so long that its length could read as letters."""
        if word == b"srvr":
            with self._lock:
                return (
                    f"Zookeeper version: {_VERSION}, built on 2024-02-12 22:16 UTC\nLatency min/avg/max: 0/0.0/0\n"
                    f"Received: {self._received}\nSent: {self._sent}\nConnections: {self._connections}\n"
                    f"Outstanding: 0\nZxid: {self._tree.zxid:#x}\nMode: standalone\n"
                    f"Node count: {len(self._tree.nodes)}\n"
                )
        if word not in _WORDS:
            log.warning("The in-memory ZooKeeper does not implement the command %s.", word.decode())
        return _WORDS.get(word, f"{word.decode()} is not executed because it is not in the whitelist.\n")

    def _handle(self, connection: Connection, frame: bytes) -> bool:
        """Handle a frame, and return whether the connection stays open."""
        with self._lock:
            if connection.is_closed or not self._is_running():
                return False
            self._received += 1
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
