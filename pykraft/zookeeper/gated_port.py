"""A ZooKeeper client wrapper that lets tests intercept every request through a `Gate`."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

from pykraft.errors import PykraftError
from pykraft.gate import Gate
from pykraft.zookeeper.acls import ZkAcls
from pykraft.zookeeper.errors import (
    ConnectionLossError,
    NotConnectedError,
    RequestFailedError,
    SessionExpiredError,
    ZooKeeperError,
)
from pykraft.zookeeper.port import Op, OpResult, ReadError, ReadRequest, ReadResult, Session, ZooKeeperPort


@dataclass(frozen=True, slots=True)
class ZooKeeperReads:
    """Reads that are sent together; the response is that of `ZooKeeperPort.read_many`."""

    reads: Sequence[ReadRequest]


@dataclass(frozen=True, slots=True)
class ZooKeeperAclReads:
    """A request for the ACLs of znodes. Its response is the result of `ZooKeeperPort.read_acls`."""

    paths: Sequence[str]


@dataclass(frozen=True, slots=True)
class ZooKeeperTransaction:
    """Operations that are applied together or not at all; the response is that of `ZooKeeperPort.multi`."""

    ops: Sequence[Op]


class BrokenConnectionError(PykraftError):
    """Raised by an interceptor instead of a response: the connection breaks, and with `expires` the session ends, too.

    The sender of the request gets ConnectionLossError or SessionExpiredError.
    """

    def __init__(self, *, expires: bool = False) -> None:
        super().__init__("the session expires" if expires else "the connection breaks")
        self.expires = expires


class BreakablePort(ZooKeeperPort, Protocol):
    """A ZooKeeper client whose connection a test can break."""

    async def break_connection(self, *, expires: bool) -> None:
        """Inject a connection loss or, with `expires`, a session expiry, and wait until `session` reflects it.

        Requests in flight are lost, and the client reconnects.
        """


class GatedPort:
    """Wraps a ZooKeeper client so that each request passes through the interceptors of a `Gate`."""

    def __init__(self, port: BreakablePort, gate: Gate) -> None:
        self._port = port
        self._gate = gate

    @property
    def session(self) -> Session:
        return self._port.session

    @property
    def request_bytes_max(self) -> int:
        return self._port.request_bytes_max

    async def read_many(self, requests: Sequence[ReadRequest]) -> list[ReadResult]:
        return await self._pass(ZooKeeperReads(requests), self._read_many)

    async def read_acls(self, paths: Sequence[str]) -> list[ZkAcls | ReadError]:
        return await self._pass(ZooKeeperAclReads(paths), self._read_acls)

    async def multi(self, ops: Sequence[Op]) -> list[OpResult]:
        return await self._pass(ZooKeeperTransaction(ops), self._multi)

    async def multi_pipelined(self, multis: Sequence[Sequence[Op]]) -> list[list[OpResult] | ZooKeeperError]:
        """Run the transactions in order.

        While an interceptor is installed they are not pipelined, so it sees each one.
        """
        if not self._gate.interceptors:
            return await self._port.multi_pipelined(multis)
        results: list[list[OpResult] | ZooKeeperError] = []
        unsent: ZooKeeperError | None = None
        for ops in multis:
            if unsent is not None:
                results.append(unsent)
                continue
            try:
                results.append(await self.multi(ops))
            except ZooKeeperError as error:
                results.append(error)
                if not isinstance(error, RequestFailedError):
                    unsent = NotConnectedError("an earlier transaction got no response")
        return results

    async def _pass[RequestT, AnswerT](
        self, request: RequestT, deliver: Callable[[RequestT], Awaitable[AnswerT]]
    ) -> AnswerT:
        try:
            return await self._gate.pass_on(request, deliver)
        except BrokenConnectionError as fault:
            await self._port.break_connection(expires=fault.expires)
            if fault.expires:
                raise SessionExpiredError("the ZooKeeper session expired with requests in flight") from fault
            raise ConnectionLossError("the connection to ZooKeeper was lost with requests in flight") from fault

    async def _read_many(self, request: ZooKeeperReads) -> list[ReadResult]:
        return await self._port.read_many(request.reads)

    async def _read_acls(self, request: ZooKeeperAclReads) -> list[ZkAcls | ReadError]:
        return await self._port.read_acls(request.paths)

    async def _multi(self, request: ZooKeeperTransaction) -> list[OpResult]:
        return await self._port.multi(request.ops)
