"""`ZooKeeperPort`, the narrow client interface through which the controller and migration tools use ZooKeeper.

Three calls carry almost all the traffic: `read_many` (reads, in transactions where the server can),
`multi` (one write transaction) and `multi_pipelined` (many of them, in order, several in flight).
`Session` is the state of the connection. `pykraft.zookeeper.kazoo_port` speaks to a real ZooKeeper,
`pykraft.zookeeper.fake.server` keeps one in memory; both pass the same tests.
"""

import enum
import threading
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple, Protocol, Self

import msgspec
import trio

from pykraft.zookeeper.acls import ZkAcls
from pykraft.zookeeper.errors import ZkCode, ZooKeeperError

ANY_VERSION: Final = -1
"""Matches every znode version. Always pass it explicitly; no default in this package is ANY_VERSION."""

UNKNOWN_VERSION: Final = -2
"""An unknown znode version. A conditional write with it fails with BAD_VERSION."""

JUTE_MAXBUFFER_BYTES: Final = 0xFFFFF
"""ZooKeeper's own default of `jute.maxbuffer`: the server closes the connection on a larger request."""

MAX_IN_FLIGHT_REQUESTS: Final = 10
"""Default of Kafka's `zookeeper.max.in.flight.requests`."""


class Stat(msgspec.Struct, frozen=True, gc=False):
    """The metadata of a znode, such as its versions.

    `version` counts changes of the data, `czxid` and `mzxid` are the transactions that created and last
    changed it, `mtime_ms` is the server's wall clock at the last change, `ephemeral_owner` the session id
    or 0, `num_children` the number of direct children. `acl_version` counts changes of the access list, and
    `child_version` the creations and deletions of children.
    """

    czxid: int
    mzxid: int
    mtime_ms: int
    version: int
    child_version: int = 0
    acl_version: int = 0
    ephemeral_owner: int = 0
    num_children: int = 0


class GetData(msgspec.Struct, frozen=True, gc=False):
    """Read one znode's data and stat."""

    path: str


class GetChildren(msgspec.Struct, frozen=True, gc=False):
    """Read the names of a znode's children (not their paths; in no particular order)."""

    path: str


class DataResult(msgspec.Struct, frozen=True, gc=False):
    """Data of a znode; None when it was created without data, which is not the same as b""."""

    data: bytes | None
    stat: Stat


class ChildrenResult(msgspec.Struct, frozen=True, gc=False):
    """Names of a znode's children. ZooKeeper's multiRead gives no stat with them."""

    children: list[str]


class ReadError(msgspec.Struct, frozen=True, gc=False):
    """The error of one read: NO_NODE, NO_AUTH."""

    code: ZkCode


ReadRequest = GetData | GetChildren
ReadResult = DataResult | ChildrenResult | ReadError


class Create(msgspec.Struct, frozen=True, gc=False):
    """Create one znode; its parent must exist.

    With `acls=None` it gets the access list that Kafka sets on this path (`acls.default_acls`, depending on
    `zookeeper.set.acl`). With `sequential` ZooKeeper appends the parent's 10-digit counter to `path`; the
    result has the whole path.
    """

    path: str
    data: bytes | None = None
    ephemeral: bool = False
    sequential: bool = False
    acls: ZkAcls | None = None


class SetData(msgspec.Struct, frozen=True, gc=False):
    """Replace a znode's data if its version is `version` (ANY_VERSION: whatever it is)."""

    path: str
    data: bytes | None
    version: int


class Delete(msgspec.Struct, frozen=True, gc=False):
    """Delete a znode without children if its version is `version` (ANY_VERSION: whatever it is)."""

    path: str
    version: int


class Check(msgspec.Struct, frozen=True, gc=False):
    """Fail the transaction unless the znode's version is `version`."""

    path: str
    version: int


Op = Create | SetData | Delete | Check


class OpResult(msgspec.Struct, frozen=True, gc=False):
    """The result of one operation of a multi.

    If the multi was applied, every code is OK, SetData has a `stat` and Create a `path`. If not, the
    operations before the failed one have OK as well, the failed one has its code, and those after it have
    RUNTIME_INCONSISTENCY; `failed_index` finds it.
    """

    code: ZkCode
    stat: Stat | None = None
    path: str | None = None


OK_RESULT: Final = OpResult(ZkCode.OK)


def failed_index(results: Sequence[OpResult]) -> int | None:
    """Index of the operation that made a multi fail; None when the multi was applied."""
    for index, result in enumerate(results):
        if result.code is not ZkCode.OK:
            return index
    return None


class SessionState(enum.Enum):
    """The states of a ZooKeeper client's session."""

    CONNECTING = "connecting"
    CONNECTED = "connected"
    SUSPENDED = "suspended"
    EXPIRED = "expired"
    AUTH_FAILED = "auth failed"
    CLOSED = "closed"


class SessionStatus(NamedTuple):
    """State of the session.

    `sessions` counts the sessions opened so far, `connections` the connections made. Comparing them reveals an
    expiry or a reconnect even if the states in between were missed.
    """

    state: SessionState
    sessions: int
    connections: int


class Session:
    """The state of a ZooKeeper client's session, which tasks can read, await or iterate. Any thread may update it."""

    def __init__(self, chroot: str = "") -> None:
        self.chroot = chroot
        """The path that precedes every path of a request; empty if there is none."""
        self._status = SessionStatus(SessionState.CONNECTING, 0, 0)
        self._new_session = True
        self._waiters = trio.lowlevel.ParkingLot()
        self._loop: tuple[int, trio.lowlevel.TrioToken] | None = None
        """The thread id and trio token of the event loop whose tasks wait for a state change."""

    @property
    def status(self) -> SessionStatus:
        return self._status

    @property
    def connected(self) -> bool:
        return self._status.state is SessionState.CONNECTED

    def update(self, state: SessionState) -> None:
        """Set a new state and wake the waiting tasks. Only `ZooKeeperPort` implementations call this."""
        _, sessions, connections = self._status
        if state is self._status.state or self._status.state is SessionState.CLOSED:
            return
        if state is SessionState.CONNECTED:
            connections += 1
            sessions += self._new_session
            self._new_session = False
        elif state in (SessionState.EXPIRED, SessionState.AUTH_FAILED):
            self._new_session = True
        self._status = SessionStatus(state, sessions, connections)
        if self._loop is None or self._loop[0] == threading.get_ident():
            self._waiters.unpark_all()
        else:
            with suppress(trio.RunFinishedError):
                self._loop[1].run_sync_soon(self._waiters.unpark_all)

    def _note_loop(self) -> None:
        self._loop = threading.get_ident(), trio.lowlevel.current_trio_token()

    async def wait_connected(self, *, after_connection: int = 0) -> SessionStatus:
        """Wait until the session is connected and its connection count exceeds `after_connection`.

        There is no timeout. Raises ZooKeeperError if the client was closed.
        """
        self._note_loop()
        while not self.connected or self._status.connections <= after_connection:
            if self._status.state is SessionState.CLOSED:
                raise ZooKeeperError("the ZooKeeper client was closed: open a new one")
            await self._waiters.park()
        await trio.lowlevel.checkpoint()
        return self._status

    def changes(self) -> SessionChanges:
        """Iterate over the present status and each later one, until CLOSED.

        A slow consumer sees the newest status only, never a queue of old ones.
        """
        return SessionChanges(self)

    async def wait_change(self, seen: SessionStatus | None) -> SessionStatus:
        """Return the status as soon as it differs from `seen`."""
        self._note_loop()
        while self._status == seen:
            await self._waiters.park()
        await trio.lowlevel.checkpoint()
        return self._status


class SessionChanges:
    """Async iterator over the statuses of a session; needs no closing."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._seen: SessionStatus | None = None

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> SessionStatus:
        if self._seen is not None and self._seen.state is SessionState.CLOSED:
            raise StopAsyncIteration
        self._seen = await self._session.wait_change(self._seen)
        return self._seen


class ZooKeeperPort(Protocol):
    """A ZooKeeper client.

    It never retries: a request is sent once, on the current connection. All calls may raise
    NotConnectedError (nothing sent), ConnectionLossError and SessionExpiredError (outcome unknown),
    AuthError, RequestTooLargeError, RequestFailedError (the server refused the request as a whole).
    The port stays usable after any of them: it reconnects, and replaces an expired session.
    """

    @property
    def session(self) -> Session:
        """State of the connection and the session."""

    @property
    def request_bytes_max(self) -> int:
        """Maximum size of one request, the server's `jute.maxbuffer`; see `request_bytes`."""

    async def read_many(self, requests: Sequence[ReadRequest]) -> list[ReadResult]:
        """Run the reads, and return their results in order, with a ReadError for each that failed.

        The reads are not a snapshot: writes may happen between them.
        """

    async def read_acls(self, paths: Sequence[str]) -> list[ZkAcls | ReadError]:
        """ZooKeeper's access list of each znode, in order."""

    async def multi(self, ops: Sequence[Op]) -> list[OpResult]:
        """Run the operations as one transaction, all or none; one result for each.

        When ZooKeeper rejects the transaction, this returns the codes and raises nothing.
        """

    async def multi_pipelined(self, multis: Sequence[Sequence[Op]]) -> list[list[OpResult] | ZooKeeperError]:
        """Run transactions in order, with a bounded number in flight, and return each one's results or error.

        A rejected transaction does not stop later ones. If a response is lost, the transactions not yet sent get
        NotConnectedError, which preserves the order. The errors are those that `multi` raises. After any error other
        than NotConnectedError and RequestFailedError, the transaction may have been applied.

        RequestTooLargeError can also be raised for the whole call, before anything is sent.
        """


_OP_FIXED_BYTES: Final = 32
"""Upper bound of an operation's size without path, data and access list."""


def request_bytes(ops: Sequence[ReadRequest | Op], chroot: str = "") -> int:
    """Return an upper bound for the encoded size of a request with `ops`, to compare with `request_bytes_max`."""
    total = _OP_FIXED_BYTES + len(ops) * len(chroot.encode())
    for op in ops:
        path = op.path
        total += _OP_FIXED_BYTES + (len(path) if path.isascii() else len(path.encode()))
        if isinstance(op, Create | SetData):
            total += len(op.data or b"")
        if isinstance(op, Create):
            acls = op.acls
            total += 64 if acls is None else sum(12 + len(a.scheme) + 4 * len(a.id) for a in acls)
    return total


def largest_path(ops: Sequence[Op]) -> str:
    """Return the path of the operation that takes the most bytes."""
    return max(ops, key=lambda op: request_bytes([op])).path
