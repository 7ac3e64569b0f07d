"""The `ZooKeeperPort` client for a real ZooKeeper, built on kazoo's connection.

kazoo runs the connection in a thread of its own: it connects, pings, reconnects, renews an expired session.
Requests are encoded and decoded here (`pykraft.zookeeper.jute`), put in kazoo's queue, and their answers passed
to trio; kazoo's retries and its own handling of transactions are not used.
"""

import logging
import ssl
import threading
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any, Final

import msgspec
import trio
from kazoo.client import KazooClient
from kazoo.exceptions import AuthFailedError, KazooException, SessionClosedRequireSaslError
from kazoo.handlers.threading import SequentialThreadingHandler
from kazoo.protocol.connection import _CONNECTION_DROP, _SESSION_EXPIRED

from pykraft.common.forks import not_inherited
from pykraft.security.zookeeper import IN_PLAINTEXT, ZooKeeperKerberos, ZooKeeperLogin, ZooKeeperSecurity
from pykraft.zookeeper import jute
from pykraft.zookeeper.acls import ZkAcls, acls_like, default_acls
from pykraft.zookeeper.errors import (
    AuthError,
    ConnectionLossError,
    ConnectTimeoutError,
    NotConnectedError,
    RequestFailedError,
    RequestTooLargeError,
    SessionExpiredError,
    ZkCode,
    ZooKeeperError,
)
from pykraft.zookeeper.kazoo_kerberos import use_kerberos
from pykraft.zookeeper.kazoo_log import OutageLog
from pykraft.zookeeper.kazoo_requests import ReadBatch, Request, single_read, translated
from pykraft.zookeeper.ops import ensure_paths, protection_of_brokers
from pykraft.zookeeper.port import (
    JUTE_MAXBUFFER_BYTES,
    MAX_IN_FLIGHT_REQUESTS,
    Create,
    GetData,
    Op,
    OpResult,
    ReadError,
    ReadRequest,
    ReadResult,
    Session,
    SessionState,
    largest_path,
)
from pykraft.zookeeper.settings import parse_connect

log = logging.getLogger(__name__)

READS_PER_REQUEST_MAX: Final = 1000
"""The maximum number of reads in one multiRead request."""

SINGLE_READS_PER_BATCH_MAX: Final = 100
"""The number of single reads that are sent together to a ZooKeeper without multiRead."""

SINGLE_READ_BATCHES_MAX: Final = 2
"""The maximum number of batches of single reads in flight.

Each request wakes kazoo by writing a byte to a socket, which blocks after a few hundred.
"""

REQUEST_OVERHEAD_BYTES: Final = 64
"""The bytes reserved in a ZooKeeper request for its header and the end marker of its operations."""

RECONNECT_BACKOFF_MAX_S: Final = 1.0
"""Longest pause between two attempts to reach an unavailable ZooKeeper."""

CONNECT_ATTEMPTS_MIN: Final = 3
"""The minimum number of connection attempts within one session timeout when servers do not respond."""

SLOW_CONNECTION_S: Final = 2.0
"""The seconds without a connection after which `open_zookeeper` calls its `on_slow` callback."""

RESTART_INTERVAL_S: Final = 1.0
"""The delay before replacing a kazoo client that has stopped or failed to authenticate. Kafka uses the same delay."""

CLOSE_TIMEOUT_S: Final = 5.0
"""How long closing waits for a ZooKeeper that does not answer."""


class ZooKeeperConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The settings for connecting to ZooKeeper, named after Kafka's `zookeeper.*` configs.

    `connect` is `host:port,host:port/chroot`; a missing chroot is created unless `create_chroot` is False.
    `credentials` are (scheme, credential) pairs, such as ("digest", "user:password"). The servers must support the TLS
    and SASL settings in `security`. If `set_acl` is None, new znodes are as well protected as /brokers.
    """

    connect: str
    session_timeout_ms: int = 18_000
    connection_timeout_ms: int = 18_000
    max_in_flight_requests: int = MAX_IN_FLIGHT_REQUESTS
    set_acl: bool | None = False
    request_bytes_max: int = JUTE_MAXBUFFER_BYTES
    credentials: tuple[tuple[str, str], ...] = ()
    create_chroot: bool = True
    security: ZooKeeperSecurity = IN_PLAINTEXT


@asynccontextmanager
async def open_zookeeper(
    config: ZooKeeperConfig, on_slow: Callable[[], None] | None = None
) -> AsyncIterator[KazooPort]:
    """Connect to ZooKeeper and yield the client, whose session ends with the block.

    `on_slow` is called if connecting takes SLOW_CONNECTION_S. Raises ConnectTimeoutError after `connection_timeout_ms`,
    AuthError if ZooKeeper rejects the credentials, and ZooKeeperSettingError for a malformed connect string.
    """
    port = KazooPort(config)
    failure: Exception | None = None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(port.run)
        waiting = trio.CancelScope()
        if on_slow is not None:
            nursery.start_soon(_call_late, on_slow, waiting)
        try:
            await port.first_connect()
            waiting.cancel()
            yield port
        except Exception as error:
            failure = error  # raised outside of the nursery, which would wrap it in a group
        nursery.cancel_scope.cancel()
    if failure is not None:
        raise failure


async def _call_late(on_slow: Callable[[], None], waiting: trio.CancelScope) -> None:
    with waiting:
        await trio.sleep(SLOW_CONNECTION_S)
        on_slow()


class KazooPort:
    """A ZooKeeperPort on a real ZooKeeper. Use `open_zookeeper`, or start `run` and then await `first_connect`."""

    def __init__(self, config: ZooKeeperConfig) -> None:
        servers, root = parse_connect(config.connect)
        self.session = Session(root)
        self.request_bytes_max = config.request_bytes_max
        self._config = config
        self._hosts = ",".join(map(str, servers))
        self._outage = OutageLog(log, self._hosts)
        self._chroot = jute.Chroot("")
        self._must_create_chroot = bool(root) and config.create_chroot
        self._multi_read = True
        self._protection: tuple[int, ZkAcls | None] = (-1, None)
        """The number of the connection on which the access list of /brokers was last read, and the result."""
        self._token = trio.lowlevel.current_trio_token()
        self._in_flight = trio.Semaphore(config.max_in_flight_requests)
        self._outstanding: set[Request[Any]] = set()
        self._first_connect = trio.CancelScope()
        self._login_failure: str | None = None
        # Guards the next three; kazoo's thread takes it when the connection changes, trio's when it sends.
        self._lock = threading.Lock()
        self._client: Any = None
        self._connection = 0
        self._connected = False
        self._is_abandoned = False
        self._granted_ms = config.session_timeout_ms

    async def run(self) -> None:
        """Run a kazoo client until cancelled, and replace it when it ends."""
        try:
            while True:
                client = await trio.to_thread.run_sync(
                    _new_client, self._hosts, self._config, self._outage, self._on_login_failure
                )
                with self._lock:
                    self._client = client
                self._note_granted_timeout(client._connection)
                client.add_listener(partial(self._on_kazoo_state, client))
                client.start_async()
                thread: threading.Thread = client._connection._connection_routine
                await trio.to_thread.run_sync(thread.join, abandon_on_cancel=True)
                log.debug("ZooKeeper client for %s ended, starting another", self._hosts)
                self._fail_outstanding(ConnectionLossError("the ZooKeeper client ended"))
                await trio.to_thread.run_sync(_stop, client)
                await trio.sleep(RESTART_INTERVAL_S)
        finally:
            await self._close()

    async def first_connect(self) -> None:
        """Wait for the first connection, detect whether the server has multiRead, create the chroot."""
        self._first_connect = trio.move_on_after(self._config.connection_timeout_ms / 1000)
        with self._first_connect as scope:
            while True:
                status = await self.session.wait_connected()
                try:
                    await self._probe_multi_read(status.connections)
                    if self._must_create_chroot:
                        await ensure_paths(self, [self.session.chroot])
                        self._must_create_chroot = False  # A later call would create it again, inside itself.
                    break
                except ConnectionLossError, NotConnectedError, SessionExpiredError:
                    continue
                except AuthError:
                    await trio.lowlevel.checkpoint()  # A known reason has cancelled the scope.
                    raise
        if scope.cancelled_caught:
            if self._login_failure is not None:
                raise AuthError(self._login_failure)
            if self._outage.tls_failure:
                raise ConnectTimeoutError(
                    f"no TLS connection to ZooKeeper at {self._hosts}: {self._outage.tls_failure}"
                )
            raise ConnectTimeoutError(
                f"no ZooKeeper at {self._hosts} within {self._config.connection_timeout_ms} ms "
                f"({self._outage.reason or 'no response'}): check zookeeper.connect, that ZooKeeper runs, and whether"
                " that port needs zookeeper.ssl.client.enable"
            )
        self._chroot = jute.Chroot(self.session.chroot)

    async def granted_session_ms(self, requested_ms: int) -> int:
        """Open a second session with the timeout `requested_ms`, and return the timeout that ZooKeeper grants.

        Raises ZooKeeperError.
        """
        # A silent server would get its share of the requested timeout, which may be more than the time to connect.
        server = self._outage.server
        config = msgspec.structs.replace(
            self._config, connect=server, session_timeout_ms=requested_ms, create_chroot=False
        )
        async with open_zookeeper(config) as other:
            return other._granted_ms

    def _note_granted_timeout(self, connection: Any) -> None:
        """Patch a kazoo connection to record the negotiated session timeout, which kazoo itself does not keep."""
        invoke = connection._invoke

        def noting(*arguments: Any, **options: Any) -> Any:
            result = invoke(*arguments, **options)
            if isinstance(result, tuple) and hasattr(result[0], "time_out"):
                self._granted_ms = result[0].time_out
            return result

        connection._invoke = noting

    async def break_connection(self, *, expires: bool) -> None:
        """Inject a connection loss or, with `expires`, a session expiry, and wait until `session` reflects it.

        This is for tests. Requests in flight are lost, and the client reconnects.
        """
        before = await self.session.wait_connected()
        with self._lock:
            client = self._client
            client._call(_SESSION_EXPIRED if expires else _CONNECTION_DROP, client.handler.async_result())
        async for status in self.session.changes():
            is_new = status.sessions != before.sessions if expires else status.connections != before.connections
            if is_new or status.state is (SessionState.EXPIRED if expires else SessionState.SUSPENDED):
                return

    def abandon(self) -> None:
        """Let `run` end as if the process were killed: ZooKeeper is not informed, and keeps the session for a while."""
        self._is_abandoned = True

    async def read_many(self, requests: Sequence[ReadRequest]) -> list[ReadResult]:
        if not self._multi_read or len(requests) == 1:
            return await self._read_singly(requests)
        sent: list[Request[list[ReadResult]]] = []
        for count, body in self._multi_read_bodies(requests):
            decode = partial(jute.decode_multi_read, count=count)
            sent.append(await self._send(Request(jute.MULTI_READ, body, decode)))
        results: list[ReadResult] = []
        for request in sent:
            try:
                results += await request.answer()
            except RequestFailedError as error:
                if error.code is ZkCode.BAD_ARGUMENTS:  # ZooKeeper 3.9.7 limits a multiRead's operations and bytes.
                    return results + await self._read_singly(requests[len(results) :])
                if error.code is not ZkCode.UNIMPLEMENTED:
                    raise
                self._multi_read = False
                raise ConnectionLossError("a ZooKeeper before 3.6 closed the connection on a multiRead") from error
        return results

    async def _read_singly(self, requests: Sequence[ReadRequest]) -> list[ReadResult]:
        return await self._read_in_batches([single_read(read, self._chroot) for read in requests])

    async def read_acls(self, paths: Sequence[str]) -> list[ZkAcls | ReadError]:
        reads = [Request(jute.GET_ACL, jute.encode_get_acl(path, self._chroot), jute.decode_acls) for path in paths]
        return await self._read_in_batches(reads)

    async def multi(self, ops: Sequence[Op]) -> list[OpResult]:
        request = self._multi_request(ops, await self._default_acls([ops]))
        return await (await self._send(request)).answer()

    @property
    def protects_znodes(self) -> bool:
        """Whether this client protects its znodes in a secured ZooKeeper."""
        return self._config.set_acl is not False

    async def set_acls(self, path: str, acls: ZkAcls) -> None:
        """Replace the access list of a znode, unless the znode is gone. Raises ZooKeeperError."""
        request = Request(jute.SET_ACL, jute.encode_set_acl(path, acls, self._chroot), lambda _body, _offset: None)
        (result,) = await self._read_in_batches([request])
        if isinstance(result, ReadError) and result.code is not ZkCode.NO_NODE:
            raise RequestFailedError(result.code, "protecting", path)

    async def multi_pipelined(self, multis: Sequence[Sequence[Op]]) -> list[list[OpResult] | ZooKeeperError]:
        try:
            acls_of = await self._default_acls(multis)
        except (ConnectionLossError, NotConnectedError, SessionExpiredError) as error:
            return [NotConnectedError(f"no transaction was sent: {error}")] * len(multis)
        requests = [self._multi_request(ops, acls_of) for ops in multis]
        results: list[list[OpResult] | ZooKeeperError] = []
        sent = 0
        unsent: ZooKeeperError | None = None
        for request in requests:
            try:
                await self._send(request, requests[0].connection if sent else None)
            except NotConnectedError as error:
                unsent = error
                break
            sent += 1
        for request in requests[:sent]:
            try:
                results.append(await request.answer())
            except ZooKeeperError as error:
                results.append(error)
        if unsent is not None:
            results.extend([unsent] * (len(multis) - sent))
        return results

    async def _default_acls(self, multis: Sequence[Sequence[Op]]) -> Callable[[str], ZkAcls]:
        """Return the function that gives each znode which these transactions create its access list."""
        is_in_chroot = self._chroot.root == self.session.chroot
        if (
            self._config.set_acl is None
            and is_in_chroot
            and any(isinstance(op, Create) for ops in multis for op in ops)
        ):
            if self._protection[0] != (connection := self._connection):
                self._protection = connection, await protection_of_brokers(self)
            if (model := self._protection[1]) is not None:
                return partial(acls_like, model)
        return partial(default_acls, set_acl=bool(self._config.set_acl))

    def _multi_request(self, ops: Sequence[Op], acls_of: Callable[[str], ZkAcls]) -> Request[list[OpResult]]:
        body = jute.encode_multi(ops, self._chroot, acls_of)
        if len(body) + REQUEST_OVERHEAD_BYTES > self.request_bytes_max:
            raise RequestTooLargeError(len(body), self.request_bytes_max, largest_path(ops))
        return Request(jute.MULTI, body, partial(jute.decode_multi, chroot=self._chroot))

    def _multi_read_bodies(self, requests: Sequence[ReadRequest]) -> Iterator[tuple[int, bytes]]:
        """Encode reads as multiRead requests within the size limit, and yield the read count and body of each."""
        for begin in range(0, len(requests), READS_PER_REQUEST_MAX):
            chunks = [requests[begin : begin + READS_PER_REQUEST_MAX]]
            while chunks:
                chunk = chunks.pop()
                body = jute.encode_multi_read(chunk, self._chroot)
                if len(body) + REQUEST_OVERHEAD_BYTES <= self.request_bytes_max:
                    yield len(chunk), body
                elif len(chunk) == 1:
                    raise RequestTooLargeError(len(body), self.request_bytes_max, chunk[0].path)
                else:
                    half = len(chunk) // 2
                    chunks += (chunk[half:], chunk[:half])

    async def _read_in_batches[T](self, reads: Sequence[Request[T]]) -> list[T | ReadError]:
        """Send individual read requests in pipelined batches, and return their results in order."""
        results: list[T | ReadError] = []
        sent: deque[ReadBatch[T]] = deque()
        for begin in range(0, len(reads), SINGLE_READS_PER_BATCH_MAX):
            if len(sent) == SINGLE_READ_BATCHES_MAX:
                results += await sent.popleft().answer()
            batch = ReadBatch(reads[begin : begin + SINGLE_READS_PER_BATCH_MAX])
            await self._send(batch)
            sent.append(batch)
        while sent:
            results += await sent.popleft().answer()
        return results

    async def _probe_multi_read(self, connections: int) -> None:
        """Detect whether the server supports multiRead. An older server returns UNIMPLEMENTED and disconnects."""
        probe: list[ReadRequest] = [GetData("/")]
        body = jute.encode_multi_read(probe, self._chroot)
        decode = partial(jute.decode_multi_read, count=1)
        try:
            await (await self._send(Request(jute.MULTI_READ, body, decode))).answer()
        except RequestFailedError as error:
            if error.code is not ZkCode.UNIMPLEMENTED:
                raise
            log.info("ZooKeeper at %s is older than 3.6: reading without multiRead", self._hosts)
            self._multi_read = False
            await self.session.wait_connected(after_connection=connections)

    async def _send[T](self, request: Request[T], connection: int | None = None) -> Request[T]:
        """Send a request on the current connection.

        Raises NotConnectedError if nothing was sent, as when `connection` is given and is not the current one's number.
        """
        await self._in_flight.acquire()
        with self._lock:
            # The session is suspended as soon as one request is known to be lost, before kazoo reports it.
            connected = self._connected and self.session.connected
            sendable = connected and connection in (None, self._connection)
            if sendable:
                request.prepare(self._delivered, self._connection)
                self._outstanding.add(request)
                for part in request.parts():
                    self._client._call(part, part)
        if not sendable:
            self._in_flight.release()
            if connection is None:
                self._connection_is_down()
                reason = self._outage.tls_failure or self._outage.reason or "it was lost"
                raise NotConnectedError(f"no connection to ZooKeeper at {self._hosts} ({reason}): nothing was sent")
            raise NotConnectedError("an earlier transaction was lost, so this transaction was not sent")
        return request

    def _delivered(self, request: Request[Any], value: Any, error: Exception | None) -> None:
        """Pass a response or error from one of kazoo's threads to trio's thread."""
        with suppress(trio.RunFinishedError):
            self._token.run_sync_soon(self._settle, request, value, error)

    def _settle(self, request: Request[Any], value: Any, error: Exception | None) -> None:
        if request.settled:
            return
        request.settled = True
        self._outstanding.discard(request)
        self._in_flight.release()
        request.value = value
        if error is not None:
            request.error = translated(error, request)
            if isinstance(request.error, ConnectionLossError):
                self._connection_is_down()
        request.done.set()

    def _connection_is_down(self) -> None:
        """Mark the session SUSPENDED before kazoo reports the disconnect, so that `wait_connected` blocks."""
        if self.session.connected:
            self.session.update(SessionState.SUSPENDED)

    def _fail_outstanding(self, error: ZooKeeperError) -> None:
        for request in list(self._outstanding):
            self._settle(request, None, error)

    def _on_login_failure(self, reason: str) -> None:
        """Pass the reason for an authentication failure from kazoo's thread to trio's.

        This happens before the requests in flight fail, whose errors lack the reason.
        """
        with suppress(trio.RunFinishedError):
            self._token.run_sync_soon(self._login_failed, reason)

    def _login_failed(self, reason: str) -> None:
        if reason != self._login_failure:
            log.error("%s", reason)
        self._login_failure = reason
        self._first_connect.cancel()

    def _on_kazoo_state(self, client: Any, state: str) -> None:
        """Handle a change of kazoo's connection state, and fail the unsent requests after a disconnect.

        This runs in kazoo's connection thread, which is the only consumer of its request queue.
        """
        with self._lock:
            if client is not self._client:
                return
            self._connected = state == "CONNECTED"
            if self._connected:
                self._connection += 1
            else:
                # kazoo emptied its queue before this call. Requests added since then would be sent on the next
                # connection, after requests that were lost.
                while client._queue:
                    _, waiting = client._queue.popleft()
                    if waiting is not None:
                        waiting.set_exception(NotConnectedError("the connection was lost before sending"))
        with suppress(trio.RunFinishedError):
            self._token.run_sync_soon(self._update_session, _session_state(state, client.client_state))

    def _update_session(self, state: SessionState) -> None:
        """Publish a new session state.

        As in Kafka, rejected credentials abort the first connection attempt, even if no request was in flight.
        """
        if state is SessionState.EXPIRED and self.session.status.state is SessionState.SUSPENDED:
            log.warning("The session with ZooKeeper at %s has expired", self._hosts)
        self.session.update(state)
        if state is SessionState.AUTH_FAILED:
            rejection = f"ZooKeeper at {self._hosts} rejected pykraft's credentials: check the JAAS file"
            self._login_failure = self._login_failure or rejection
            self._first_connect.cancel()

    async def _close(self) -> None:
        self.session.update(SessionState.CLOSED)
        with self._lock:
            client, self._client, self._connected = self._client, None, False
        self._fail_outstanding(ConnectionLossError("the ZooKeeper client was closed with requests in flight"))
        if client is not None:
            with trio.move_on_after(CLOSE_TIMEOUT_S, shield=True):
                await trio.to_thread.run_sync(_stop, client, self._is_abandoned, abandon_on_cancel=True)


def _new_client(hosts: str, config: ZooKeeperConfig, outage: OutageLog, on_login_failure: Callable[[str], None]) -> Any:
    """A kazoo client, not yet started."""
    # kazoo waits the session timeout divided by the number of hosts for the answer to a connection attempt.
    # A ZooKeeper 3.8 that is just starting may accept one and never answer it (a null pointer in its removeCnxn).
    # So the hosts are repeated: with a single host there would be no second attempt in time.
    servers = hosts.split(",")
    servers *= -(-CONNECT_ATTEMPTS_MIN // len(servers))
    retry = {"max_tries": -1, "delay": 0.1, "backoff": 2, "max_delay": RECONNECT_BACKOFF_MAX_S}
    tls, login = config.security.tls, config.security.login
    client = KazooClient(
        ",".join(servers),
        handler=_handler(tls, len(servers)),
        timeout=config.session_timeout_ms / 1000,
        auth_data=set(config.credentials),
        sasl_options={"mechanism": "DIGEST-MD5", **login._asdict()} if isinstance(login, ZooKeeperLogin) else None,
        connection_retry=retry,
        logger=outage,
    )
    outage.watch(client._connection)
    if isinstance(login, ZooKeeperKerberos):
        use_kerberos(client._connection, login, on_login_failure)
    elif login is not None:
        _report_refused_logins(client._connection)
    return client


def _report_refused_logins(connection: Any) -> None:
    """Patch a kazoo connection to raise AuthFailedError when a server that requires SASL rejects the login. kazoo would
    treat that error code as an internal error.
    """
    log_in = connection._authenticate_with_sasl

    def authenticate(host: str, timeout_s: float) -> None:
        try:
            log_in(host, timeout_s)
        except SessionClosedRequireSaslError:
            raise AuthFailedError("authentication failed") from None

    connection._authenticate_with_sasl = authenticate


def _handler(context: ssl.SSLContext | None, servers: int) -> Any:
    """Create a kazoo handler that uses TLS if `context` is given. kazoo's own TLS accepts only PEM files.

    kazoo would wait the whole session timeout for a host that is switched off. As in ZooKeeper's ClientCnxn, each of
    the `servers` gets its share of that time.
    """

    class Handler(SequentialThreadingHandler):  # type: ignore[misc]  # kazoo has no types
        def create_connection(self, *args: Any, timeout: float, **kwargs: Any) -> Any:
            connection = super().create_connection(*args, timeout=timeout / servers, **kwargs)
            if context is not None:
                connection = context.wrap_socket(connection, server_hostname=kwargs["hostname"])
            return not_inherited(connection)

    return Handler()


def _stop(client: Any, abandons_session: bool = False) -> None:
    """Stop a kazoo client and wait for its threads. With `abandons_session`, its session is left to expire."""
    try:
        if abandons_session:
            client._stopped.set()
            client._call(_CONNECTION_DROP, client.handler.async_result())
            client._safe_close()
        client.stop()
        client.close()
    except (KazooException, OSError) as error:
        log.warning("closing the ZooKeeper client: %r", error)


def _session_state(kazoo_state: str, keeper_state: str) -> SessionState:
    if kazoo_state == "CONNECTED":
        return SessionState.CONNECTED
    if kazoo_state == "SUSPENDED":
        return SessionState.SUSPENDED
    return SessionState.AUTH_FAILED if keeper_state == "AUTH_FAILED" else SessionState.EXPIRED
