"""Reports the progress of a command that reads all of a large ZooKeeper."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

import trio

from pykraft.zookeeper.acls import ZkAcls
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.port import Op, OpResult, ReadError, ReadRequest, ReadResult, Session, ZooKeeperPort

REPORT_INTERVAL_S: Final = 5.0
READS_PER_STEP: Final = 5_000


class ReportingPort:
    """Wraps a ZooKeeper client to report the progress of its reads, at most once every REPORT_INTERVAL_S."""

    def __init__(self, port: ZooKeeperPort, report: Callable[[str], None]) -> None:
        self._port, self._report = port, report
        self._reads = 0
        self._reported_s = trio.current_time()

    @property
    def session(self) -> Session:
        return self._port.session

    @property
    def request_bytes_max(self) -> int:
        return self._port.request_bytes_max

    async def read_many(self, requests: Sequence[ReadRequest]) -> list[ReadResult]:
        return await self._in_steps(self._port.read_many, requests, "znodes")

    async def read_acls(self, paths: Sequence[str]) -> list[ZkAcls | ReadError]:
        return await self._in_steps(self._port.read_acls, paths, "ACLs of znodes")

    async def multi(self, ops: Sequence[Op]) -> list[OpResult]:
        return await self._port.multi(ops)

    async def multi_pipelined(self, multis: Sequence[Sequence[Op]]) -> list[list[OpResult] | ZooKeeperError]:
        return await self._port.multi_pipelined(multis)

    async def _in_steps[Request, Result](
        self, read: Callable[[Sequence[Request]], Awaitable[list[Result]]], requests: Sequence[Request], noun: str
    ) -> list[Result]:
        results: list[Result] = []
        for start in range(0, len(requests), READS_PER_STEP):
            results += await read(step := requests[start : start + READS_PER_STEP])
            self._reads += len(step)
            if trio.current_time() - self._reported_s >= REPORT_INTERVAL_S:
                self._reported_s = trio.current_time()
                self._report(f"Reading {noun}: {self._reads:,} requests to ZooKeeper so far")
        return results
