"""The sessions of the in-memory ZooKeeper's network clients, without IO. The caller holds the tree's lock.

A session outlives its connection until its timeout, whereas logins and watches end with the connection. Source:
zookeeper-server ZooKeeperServer and SessionTrackerImpl (3.8.4).
"""

import os
import struct
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from pykraft.zookeeper.errors import ZkCode
from pykraft.zookeeper.fake import wire
from pykraft.zookeeper.fake.requests import Requests
from pykraft.zookeeper.fake.tree import Event, Tree
from pykraft.zookeeper.fake.wire import OpCode, Request

SESSIONS_MAX: Final = 10_000
TIMEOUT_MS_MIN: Final = 1_000
TIMEOUT_MS_MAX: Final = 60_000
_PASSWORD_BYTES: Final = 16
_CONNECTED: Final = struct.Struct("!iiq")


@dataclass(eq=False)
class Connection:
    """A client's connection from `host`. `wake` is called whenever `output` has grown or `is_closed` has been set."""

    host: str
    wake: Callable[[], None]
    output: list[bytes] = field(default_factory=list)
    is_closed: bool = False
    session: _Session | None = None
    requests: Requests | None = None

    def send(self, frame: bytes) -> None:
        self.output.append(wire.buffer(frame))
        self.wake()


@dataclass(eq=False)
class _Session:
    id: int
    password: bytes
    timeout_ms: int = 0
    heard_s: float = 0.0
    connection: Connection | None = None


class Sessions:
    """Opens, resumes and expires sessions, and passes their requests on. `new_id` returns an unused session id."""

    def __init__(self, tree: Tree, new_id: Callable[[], int]) -> None:
        self._tree, self._new_id = tree, new_id
        self._sessions: dict[int, _Session] = {}
        self._watching: dict[Connection, Requests] = {}
        """The open connections that have set a watch."""

    def receive(self, connection: Connection, frame: bytes, now_s: float) -> None:
        """Handle a frame. Raises ValueError if it is malformed or exceeds a limit."""
        request, session = Request(frame), connection.session
        if session is None or connection.requests is None:
            self._connect(connection, request, now_s)
            return
        session.heard_s = now_s
        xid, code = request.integer(), OpCode(request.integer())
        if code is OpCode.CLOSE_SESSION:
            self._end(session)
        result = connection.requests.answer(xid, code, request)
        if code is OpCode.CLOSE_SESSION or result is ZkCode.AUTH_FAILED:
            self.close(connection)
        elif connection.requests.has_watches and not connection.is_closed:
            self._watching[connection] = connection.requests

    def close(self, connection: Connection | None) -> None:
        """End a connection after the output that it already has. Its session stays."""
        if connection is not None and not connection.is_closed:
            self._watching.pop(connection, None)
            connection.is_closed = True
            connection.wake()

    def notify(self, events: Sequence[Event]) -> None:
        """Fire the watches that wait for the events of a transaction."""
        for requests in self._watching.values():
            requests.notify(events)

    def suspend(self, now_s: float) -> None:
        """Close all connections, and begin each session's timeout anew, as a server does that is down."""
        for session in self._sessions.values():
            session.heard_s = now_s
            self.close(session.connection)

    def expire(self, now_s: float) -> None:
        """End the sessions whose clients have been silent for their timeout."""
        for session in [each for each in self._sessions.values() if now_s > each.heard_s + each.timeout_ms / 1000]:
            self.close(session.connection)
            self._end(session)

    def _end(self, session: _Session) -> None:
        self._tree.delete_ephemerals(session.id)
        del self._sessions[session.id]

    def _connect(self, connection: Connection, request: Request, now_s: float) -> None:
        _, seen_zxid, timeout_ms, session_id = request.numbers("iqiq")
        password = request.buffer()
        if seen_zxid > self._tree.zxid:
            raise ValueError(f"the client has seen the zxid {seen_zxid:#x} of another ZooKeeper")
        session = self._sessions.get(session_id) if session_id else self._open()
        if session is None or (session_id and session.password != password):
            connection.send(_connected(_Session(0, bytes(_PASSWORD_BYTES))))  # The client takes this for an expiry.
            self.close(connection)
            return
        self.close(session.connection)
        session.timeout_ms = min(max(timeout_ms, TIMEOUT_MS_MIN), TIMEOUT_MS_MAX)
        session.heard_s, session.connection, connection.session = now_s, connection, session
        connection.requests = Requests(self._tree, session.id, connection.host, connection.send)
        connection.send(_connected(session))

    def _open(self) -> _Session:
        if len(self._sessions) >= SESSIONS_MAX:
            raise ValueError(f"{SESSIONS_MAX:,} sessions are open")
        self._tree.zxid += 1
        session = _Session(self._new_id(), os.urandom(_PASSWORD_BYTES))
        self._sessions[session.id] = session
        return session


def _connected(session: _Session) -> bytes:
    """Encode a ConnectResponse of a server that is not read-only."""
    return _CONNECTED.pack(0, session.timeout_ms, session.id) + wire.buffer(session.password) + b"\0"
