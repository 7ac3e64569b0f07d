"""An in-memory ZooKeeper with fault injection. Its clients implement `ZooKeeperPort`, as the real client does.

It passes the tests that the adapter to a real ZooKeeper passes: versions, transactions with ZooKeeper's own
result codes, counters of sequential znodes, ephemeral znodes, access lists, sessions. In addition it has
faults: a lost connection before or after a request was applied, an expired session, NO_AUTH for a znode, delays.
"""

from __future__ import annotations  # noqa: TID251 - reading the annotations would run the lazy imports

import enum
import threading
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial

import trio
from msgspec import structs

from pykraft.common import real_time
from pykraft.common.polling import is_true, poll
from pykraft.common.znode_edits import check_path, exists_error, not_empty_error, znode_data
from pykraft.zookeeper.acls import ZkAcls, default_acls
from pykraft.zookeeper.errors import (
    ConnectionLossError,
    NotConnectedError,
    RequestTooLargeError,
    SessionExpiredError,
    ZkCode,
    ZooKeeperError,
)
from pykraft.zookeeper.fake.tree import Tree
from pykraft.zookeeper.paths import ancestors
from pykraft.zookeeper.port import (
    ANY_VERSION,
    JUTE_MAXBUFFER_BYTES,
    MAX_IN_FLIGHT_REQUESTS,
    Create,
    Delete,
    Op,
    OpResult,
    ReadError,
    ReadRequest,
    ReadResult,
    Session,
    SessionState,
    SessionStatus,
    SetData,
    failed_index,
    largest_path,
    request_bytes,
)
lazy from pykraft.zookeeper.fake.listener import Listener


class FaultKind(enum.Enum):
    """What goes wrong with a request."""

    LOSE_BEFORE_APPLY = "the connection is lost, the request was not applied"
    LOSE_AFTER_APPLY = "the connection is lost, the request was applied"
    EXPIRE = "the session expires, the request was not applied"
    NO_AUTH = "the znode rejects the operation"
    SLOW = "the response is delayed"


class On(enum.Enum):
    """Which requests a fault hits."""

    ANY = "any"
    READ = "read"
    WRITE = "write"


@dataclass
class Fault:
    """A fault that the fake ZooKeeper injects into a request.

    It matches requests of kind `on` for paths that start with `path`. The first `skip` matches pass, and the next
    `times` get the fault. `delay_s` is the delay of a SLOW fault, in seconds.
    """

    kind: FaultKind
    on: On = On.ANY
    path: str = "/"
    skip: int = 0
    times: int = 1
    delay_s: float = 0.0

    def takes(self, on: On, touched: Iterable[str]) -> bool:
        """Return whether this fault applies to a request, and count down `skip` or `times` if the request matches."""
        if self.times == 0 or (self.on is not On.ANY and self.on is not on):
            return False
        if not any(path.startswith(self.path) for path in touched):
            return False
        if self.skip:
            self.skip -= 1
            return False
        self.times -= 1
        return True


@dataclass
class FakeZooKeeper:
    """An in-memory ZooKeeper server: one tree and any number of sessions, also from several threads.

    Pass it to `pykraft.testing.controller(zookeeper=...)`; `small_zookeeper()` creates one with a cluster in it.
    `now_ms` is the server's wall clock. `latency_s` is added to each request and to each response.
    """

    now_ms: Callable[[], int] = real_time.time_ms
    latency_s: float = 0.0
    faults: list[Fault] = field(default_factory=list)
    host: str = field(default="127.0.0.1", init=False, repr=False)
    port: int = field(default=0, init=False, repr=False)
    tree: Tree = field(init=False)
    running: bool = field(default=True, init=False)
    lock: threading.RLock = field(default_factory=threading.RLock, init=False, repr=False)
    """Held while a request, the end of a session, or a method such as `get` or `create` uses the tree."""
    _listener: Listener | None = field(default=None, init=False, repr=False)
    _may_listen: bool = field(default=True, init=False, repr=False)
    _ports: list[FakeZooKeeperPort] = field(default_factory=list, init=False)
    _last_session_id: int = field(default=0x1000, init=False)

    def __post_init__(self) -> None:
        self.tree = Tree(self.now_ms)

    @property
    def address(self) -> str:
        """The connect string for any ZooKeeper client. Its first use opens `port`, or a free one, on `host`."""
        with self.lock:
            if not self._may_listen:
                raise NotConnectedError("this ZooKeeper has no address any more, since its cluster has ended")
            self._listener = self._listener or Listener(
                self.tree, self.lock, self.new_session_id, lambda: self.running, self.host, self.port
            )
            (listener := self._listener).update_port()
            return listener.address

    def stop_listening(self) -> None:
        """Close the port of `address` for good, and end the sessions of its clients."""
        with self.lock:
            listener, self._listener, self._may_listen = self._listener, None, False
        if listener is not None:
            listener.close()

    def new_session_id(self) -> int:
        """Return an id that no session has had."""
        with self.lock:
            self._last_session_id += 1
            return self._last_session_id

    def connect(
        self,
        *,
        set_acl: bool = False,
        identities: Iterable[tuple[str, str]] = (),
        request_bytes_max: int = JUTE_MAXBUFFER_BYTES,
        in_flight_max: int = MAX_IN_FLIGHT_REQUESTS,
    ) -> FakeZooKeeperPort:
        """Open a session. `identities` are the (scheme, id) pairs the connection authenticated as."""
        port = FakeZooKeeperPort(self, set_acl, frozenset(identities), request_bytes_max, in_flight_max)
        self.open(port)
        return port

    def client(self) -> FakeZooKeeperClient:
        """Open a session with default settings, and return a client that a controller can use like a `KazooPort`."""
        port = FakeZooKeeperClient(self, False, frozenset(), JUTE_MAXBUFFER_BYTES, MAX_IN_FLIGHT_REQUESTS)
        self.open(port)
        return port

    def open(self, port: FakeZooKeeperPort) -> None:
        """Register a client with this server, and open its session if the server is running."""
        self._ports.append(port)
        if self.running:
            self._open_session(port)

    def get(self, path: str) -> bytes | None:
        """Return the data of a znode, from any thread. Raises KeyError if the znode does not exist."""
        with self.lock:
            return self.tree.nodes[path].data

    def get_children(self, path: str) -> list[str]:
        """Return the sorted names of a znode's children, from any thread. Raises KeyError if it does not exist."""
        with self.lock:
            return sorted(self.tree.nodes[path].children)

    def create(self, path: str, data: bytes | str | None = None) -> None:
        """Create a znode, and its missing parents. Raises ValueError if the znode exists, and ZooKeeperError."""
        check_path(path)
        with self.lock:
            parents = [Create(parent, b"") for parent in ancestors(path) if parent not in self.tree.nodes]
            self._edit(path, [*parents, Create(path, znode_data(data))])

    def set(self, path: str, data: bytes | str | None) -> None:
        """Replace the data of a znode. Raises KeyError if the znode does not exist, and ZooKeeperError."""
        check_path(path)
        with self.lock:
            self._edit(path, [SetData(path, znode_data(data), ANY_VERSION)])

    def delete(self, path: str, *, recursive: bool = False) -> None:
        """Delete a znode, and with `recursive` its children. Raises KeyError if the znode does not exist, ValueError
        if children would remain, and ZooKeeperError."""
        check_path(path)
        with self.lock:
            below = [other for other in self.tree.nodes if recursive and other.startswith(f"{path}/")]
            self._edit(path, [Delete(deleted, ANY_VERSION) for deleted in sorted([path, *below], reverse=True)])

    def _edit(self, path: str, ops: Sequence[Op]) -> None:
        if not self.running:
            raise NotConnectedError(f"ZooKeeper is stopped, so {path} cannot be written: call start() first")
        results = self.tree.multi(ops, 0, ())
        if (failed := failed_index(results)) is None:
            return
        match results[failed].code:
            case ZkCode.NO_NODE:
                raise KeyError(path)
            case ZkCode.NODE_EXISTS:
                raise exists_error(path)
            case ZkCode.NOT_EMPTY:
                raise not_empty_error(path)
            case code:
                raise ZooKeeperError(f"ZooKeeper rejects the write of {path} with {code.name}")

    def wait(self, condition: Callable[[FakeZooKeeper], object], timeout_s: float = 10.0) -> None:
        """Block until `condition(zookeeper)` is true, for example to await a dual write. Raises TimeoutError."""
        if not poll(lambda: is_true(condition(self)), timeout_s):
            raise TimeoutError(f"timed out after {timeout_s} s waiting for a change in ZooKeeper")

    def inject(self, fault: Fault) -> Fault:
        """Inject a fault into later requests, and return the fault. See also `unused_faults`."""
        self.faults.append(fault)
        return fault

    @property
    def unused_faults(self) -> list[Fault]:
        """The injected faults that have not fired the requested number of times. A test should end with none."""
        return [fault for fault in self.faults if fault.times]

    @property
    def is_running(self) -> bool:
        """Whether the server runs."""
        return self.running

    def kill(self) -> None:
        """Stop the server as `stop` does, since ZooKeeper loses nothing when it is killed."""
        self.stop()

    def stop(self) -> None:
        """Stop the server: every connection is lost, sessions stay."""
        self.running = False
        if (listener := self._listener) is not None:
            listener.disconnect()
            listener.update_port()
        for port in self._ports.copy():
            port.session.update(SessionState.SUSPENDED)

    def start(self, *, expire_sessions: bool = False) -> None:
        """Restart the server and reconnect its clients. With `expire_sessions`, they get new sessions."""
        if (listener := self._listener) is not None and expire_sessions:
            listener.disconnect(expire_sessions=True)
        self.running = True
        if (listener := self._listener) is not None:
            listener.update_port()
        for port in self._ports.copy():
            if expire_sessions:
                self.expire(port)
            elif not port.session_id:
                self._open_session(port)
            else:
                port.session.update(SessionState.CONNECTED)

    def expire(self, port: FakeZooKeeperPort) -> None:
        """Expire a client's session and delete its ephemeral znodes. It gets a new session if the server is running."""
        with self.lock:
            self.tree.delete_ephemerals(port.session_id)
        port.session_id = 0
        port.session.update(SessionState.EXPIRED)
        if self.running:
            self._open_session(port)

    def lose_connection(self, port: FakeZooKeeperPort) -> None:
        """Drop a client's connection. Its requests in flight are lost, and it reconnects."""
        port.session.update(SessionState.SUSPENDED)
        port.session.update(SessionState.CONNECTED)

    def close(self, port: FakeZooKeeperPort) -> None:
        """Close a client's session permanently, and delete its ephemeral znodes."""
        self._ports.remove(port)
        with self.lock:
            self.tree.delete_ephemerals(port.session_id)
        port.session.update(SessionState.CLOSED)

    def _open_session(self, port: FakeZooKeeperPort) -> None:
        port.session_id = self.new_session_id()
        port.session.update(SessionState.CONNECTED)

    def take_faults(self, on: On, touched: Sequence[str]) -> list[Fault]:
        """Return the faults that hit a request for these paths, and count the hits."""
        return [fault for fault in self.faults if fault.takes(on, touched)]


class FakeZooKeeperPort:
    """A client session on a FakeZooKeeper, which implements `ZooKeeperPort`."""

    def __init__(
        self,
        server: FakeZooKeeper,
        set_acl: bool,
        identities: frozenset[tuple[str, str]],
        request_bytes_max: int,
        in_flight_max: int,
    ) -> None:
        self.session = Session()
        self.session_id = 0
        self._server = server
        self._set_acl = set_acl
        self._identities = identities
        self.request_bytes_max = request_bytes_max
        self._in_flight_max = in_flight_max

    def close(self) -> None:
        """End the session."""
        self._server.close(self)

    async def break_connection(self, *, expires: bool) -> None:
        """Break the connection or, with `expires`, end the session."""
        await trio.lowlevel.checkpoint()
        if expires:
            self._server.expire(self)
        else:
            self._server.lose_connection(self)

    async def read_many(self, requests: Sequence[ReadRequest]) -> list[ReadResult]:
        def read(refused: tuple[str, ...]) -> list[ReadResult]:
            tree = self._server.tree
            return [
                ReadError(ZkCode.NO_AUTH) if request.path.startswith(refused) else tree.read(request, self._identities)
                for request in requests
            ]

        return _settled(await self._request(On.READ, [request.path for request in requests], read))

    async def read_acls(self, paths: Sequence[str]) -> list[ZkAcls | ReadError]:
        def read(refused: tuple[str, ...]) -> list[ZkAcls | ReadError]:
            tree = self._server.tree
            return [
                ReadError(ZkCode.NO_AUTH) if path.startswith(refused) else tree.read_acls(path, self._identities)
                for path in paths
            ]

        return _settled(await self._request(On.READ, paths, read))

    async def multi(self, ops: Sequence[Op]) -> list[OpResult]:
        (result,) = await self.multi_pipelined([ops])
        if isinstance(result, ZooKeeperError):
            raise result
        return result

    async def multi_pipelined(self, multis: Sequence[Sequence[Op]]) -> list[list[OpResult] | ZooKeeperError]:
        for ops in multis:
            size = request_bytes(ops)
            if ops and size > self.request_bytes_max:
                raise RequestTooLargeError(size, self.request_bytes_max, largest_path(ops))
        results: list[list[OpResult] | ZooKeeperError] = []
        for ops in multis:
            apply = partial(self._apply, ops)
            outcome = await self._request(On.WRITE, [op.path for op in ops], apply)
            if not isinstance(outcome, _Lost):
                results.append(outcome)
                continue
            results.append(outcome.error)
            if not isinstance(outcome.error, NotConnectedError):
                self._lose_in_flight(multis, results, outcome)
            break
        unsent = NotConnectedError("a transaction before this one was lost: this one was not sent")
        results.extend([unsent] * (len(multis) - len(results)))
        return results

    def _lose_in_flight(
        self,
        multis: Sequence[Sequence[Op]],
        results: list[list[OpResult] | ZooKeeperError],
        lost: _Lost,
    ) -> None:
        """Fail the transactions that were in flight behind the request `lost` when the connection broke.

        If the server applied that request, it applies these transactions too.
        """
        in_flight = multis[len(results) : len(results) + self._in_flight_max - 1]
        for ops in in_flight:
            if lost.applied:
                self._apply(ops, ())
            results.append(lost.error)

    def _apply(self, ops: Sequence[Op], refused: tuple[str, ...]) -> list[OpResult]:
        with_acls = [
            structs.replace(op, acls=default_acls(op.path, set_acl=self._set_acl))
            if isinstance(op, Create) and op.acls is None
            else op
            for op in ops
        ]
        return self._server.tree.multi(with_acls, self.session_id, self._identities, refused)

    async def _request[T](self, on: On, touched: Sequence[str], apply: Callable[[tuple[str, ...]], T]) -> T | _Lost:
        """Send the request, apply it, and respond; each step may fail."""
        server, status = self._server, self.session.status
        if status.state is not SessionState.CONNECTED:
            await trio.lowlevel.checkpoint()
            return _Lost(NotConnectedError("no connection to ZooKeeper: nothing was sent"), applied=False)
        faults = server.take_faults(on, touched)
        kinds = {fault.kind for fault in faults}
        await trio.sleep(server.latency_s + sum(fault.delay_s for fault in faults))
        if self.session.status != status:
            return self._lost(status, applied=False)
        if FaultKind.EXPIRE in kinds:
            server.expire(self)
            return self._lost(status, applied=False)
        if FaultKind.LOSE_BEFORE_APPLY in kinds:
            server.lose_connection(self)
            return self._lost(status, applied=False)
        with server.lock:
            result = apply(tuple(fault.path for fault in faults if fault.kind is FaultKind.NO_AUTH))
        await trio.sleep(server.latency_s)
        if FaultKind.LOSE_AFTER_APPLY in kinds:
            server.lose_connection(self)
        if self.session.status != status:
            return self._lost(status, applied=True)
        return result

    def _lost(self, sent_on: SessionStatus, *, applied: bool) -> _Lost:
        now = self.session.status
        if now.state is SessionState.EXPIRED or now.sessions != sent_on.sessions:
            return _Lost(SessionExpiredError("the ZooKeeper session expired with requests in flight"), applied)
        return _Lost(ConnectionLossError("the connection to ZooKeeper was lost with requests in flight"), applied)


class FakeZooKeeperClient(FakeZooKeeperPort):
    """A fake ZooKeeper client that also has the lifecycle methods of `KazooPort`, so that a controller can use it."""

    _is_abandoned = False

    async def run(self) -> None:
        """Keep the session until cancelled."""
        try:
            await trio.sleep_forever()
        finally:
            if not self._is_abandoned:
                self.close()

    async def first_connect(self) -> None:
        await self.session.wait_connected()

    def abandon(self) -> None:
        """Make `run` end without closing the session, as if the process were killed."""
        self._is_abandoned = True


@dataclass(frozen=True)
class _Lost:
    error: ZooKeeperError
    applied: bool


def _settled[T](outcome: T | _Lost) -> T:
    if isinstance(outcome, _Lost):
        raise outcome.error
    return outcome
