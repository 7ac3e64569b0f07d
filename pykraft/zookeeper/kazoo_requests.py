"""Requests with the interface that kazoo's connection expects; their responses go to trio.

kazoo's connection thread reads `type` and `serialize()` of a request, passes the response to `deserialize()` and
then calls `set` or `set_exception`. Only `pykraft.zookeeper.kazoo_port` uses this module.
"""

from collections.abc import Callable, Sequence
from typing import Any

import trio

from pykraft.zookeeper import jute
from pykraft.zookeeper.errors import (
    AuthError,
    ConnectionLossError,
    RequestFailedError,
    SessionExpiredError,
    ZkCode,
    ZooKeeperError,
)
from pykraft.zookeeper.port import GetData, ReadError, ReadRequest


class Request[T]:
    """A request to ZooKeeper and its response.

    `connection` is the sequence number of the connection it was sent on. `KazooPort` sets `settled` once the request
    has a response or an error.
    """

    __slots__ = ("_body", "_decode", "_deliver", "connection", "done", "error", "settled", "type", "value")

    def __init__(self, kind: int, body: bytes, decode: Callable[[bytes, int], T]) -> None:
        self.type = kind
        self.done = trio.Event()
        self.value: T | None = None
        self.error: Exception | None = None
        self.connection = 0
        self.settled = False
        self._body = body
        self._decode = decode
        self._deliver: Callable[[Request[Any], Any, Exception | None], None] | None = None

    def prepare(self, deliver: Callable[[Request[Any], Any, Exception | None], None], connection: int) -> None:
        """Set the callback for the response, and the number of the connection that the request is sent on."""
        self._deliver = deliver
        self.connection = connection

    def parts(self) -> Sequence[Request[Any]]:
        """Return the individual requests to put into kazoo's queue: by default, just this one."""
        return (self,)

    def __repr__(self) -> str:
        return f"request type {self.type} of {len(self._body)} bytes"

    def serialize(self) -> bytes:
        return self._body

    def deserialize(self, body: bytes, offset: int) -> T:
        return self._decode(body, offset)

    def set(self, value: T) -> None:
        if self._deliver is not None:
            self._deliver(self, value, None)

    def set_exception(self, error: Exception) -> None:
        if self._deliver is not None:
            self._deliver(self, None, error)

    async def answer(self) -> T:
        """Return the decoded response, or raise the request's error."""
        await self.done.wait()
        if self.error is not None:
            raise self.error
        return self.value  # type: ignore[return-value]  # a settled request has a value or an error


class ReadBatch[T](Request[list[T | ReadError]]):
    """Several single reads that are sent together, and whose results are handed to trio all at once.

    Waking trio's thread for each result would cost more than the reads.
    """

    __slots__ = ("_reads", "_results")

    def __init__(self, reads: Sequence[Request[T]]) -> None:
        super().__init__(reads[0].type, b"", lambda _body, _offset: [])
        self._reads = reads
        self._results: dict[Request[Any], T | ReadError] = {}

    def prepare(self, deliver: Callable[[Request[Any], Any, Exception | None], None], connection: int) -> None:
        super().prepare(deliver, connection)
        for read in self._reads:
            read.prepare(self._collect, connection)

    def parts(self) -> Sequence[Request[Any]]:
        return self._reads

    def _collect(self, read: Request[Any], value: Any, error: Exception | None) -> None:
        if read in self._results:
            return
        if error is not None:
            failure = translated(error, read)
            if not isinstance(failure, RequestFailedError):
                self.set_exception(failure)
                return
            value = ReadError(failure.code)
        self._results[read] = value
        if len(self._results) == len(self._reads):
            self.set([self._results[read] for read in self._reads])


def single_read(read: ReadRequest, chroot: jute.Chroot) -> Request[Any]:
    """A request with a single getData or getChildren."""
    body = jute.encode_read(read.path, chroot)
    if isinstance(read, GetData):
        return Request(jute.GET_DATA, body, jute.decode_data)
    return Request(jute.GET_CHILDREN, body, jute.decode_children)


def translated(error: Exception, request: Request[Any]) -> ZooKeeperError:
    """Convert a kazoo exception to the matching ZooKeeperError, by its ZooKeeper result code."""
    if isinstance(error, ZooKeeperError):
        return error
    code = getattr(error, "code", None)
    if code is None:
        return ZooKeeperError(f"{request!r} failed in the client: {error!r}")
    match ZkCode(code):
        case ZkCode.CONNECTION_LOSS:
            return ConnectionLossError("the connection to ZooKeeper was lost with requests in flight")
        case ZkCode.SESSION_EXPIRED:
            return SessionExpiredError("the ZooKeeper session expired with requests in flight")
        case ZkCode.AUTH_FAILED:
            return AuthError("ZooKeeper rejected pykraft's credentials: check the JAAS file")
        case ZkCode.SESSION_CLOSED_REQUIRE_SASL_AUTH:
            return AuthError(
                "ZooKeeper requires SASL authentication: set java.security.auth.login.config to the JAAS file that"
                " the brokers have in KAFKA_OPTS"
            )
        case known:
            return RequestFailedError(known, repr(request))
