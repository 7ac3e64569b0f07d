"""Lets the UI process read the active controller and its ZooKeeper as a command does, but through the process's pipe.

The reads pass neither fault rules nor the journal, so an open page does not change a test. They need no login, and
they also reach a ZooKeeper in memory. The controller only passes data on: the UI process decodes and compares it.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Final, cast

import trio

from pykraft.client.quorum import LeaderSearch, NodeClient, NodeRequestError, QuorumFacts, described_quorum
from pykraft.core.controller.result import Requester
from pykraft.protocol.api import ApiKey
from pykraft.protocol.frame import decode_response
from pykraft.protocol.message import Message
from pykraft.server.dispatch import handle_decoded
from pykraft.server.node import Node
from pykraft.server.services import SuperUserContext
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.toolkit.ui.live_state import QueryRunner, UnansweredError
from pykraft.transport import Connection, KafkaRequest
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.port import ReadRequest, ReadResult, ZooKeeperPort

ZOOKEEPER_TIMEOUT_S: Final = 10.0
READS_MAX: Final = 200
"""The most znodes that one query reads, so that the controller's event loop is soon free again."""


class RelayedLog(LeadersLog):
    """The committed metadata log of the active controller, which listens at `address`."""

    def __init__(self, ask: QueryRunner, address: str) -> None:
        super().__init__([address])
        self.search = _Search(ask, address)

    async def prove_leader(self) -> None:
        """Do nothing: each query goes to the active controller with the highest epoch."""


class _Search(LeaderSearch):
    def __init__(self, ask: QueryRunner, address: str) -> None:
        super().__init__([address])
        self._ask = ask

    @asynccontextmanager
    async def connected(self, timeout_s: float) -> AsyncIterator[tuple[NodeClient, QuorumFacts]]:
        node = NodeClient(cast("Connection", self), self.addresses[0])
        await node.read_versions()
        if (quorum := await described_quorum(node)) is None:
            raise NodeRequestError("this controller is not the active one")
        yield node, quorum

    async def ask(self, request: Message, version: int, response: type[Message]) -> Message:
        """Stand in for `Connection.ask`."""
        frame = await _relayed(self._ask, partial(_respond, request, version), NodeRequestError)
        return decode_response(frame, request.API_KEY, version).body


async def _respond(request: Message, version: int, node: Node) -> bytes:
    context = SuperUserContext(node.services, ApiKey(request.API_KEY), version, Requester(client_id="pykraft"), "UI")
    return (await handle_decoded(context, 0, request, KafkaRequest(b"", "UI", True))).frame


class RelayedZooKeeper:
    """The active controller's ZooKeeper session. `reads` counts the znodes that were read."""

    def __init__(self, ask: QueryRunner) -> None:
        self._ask = ask
        self.reads = 0
        self.port = cast("ZooKeeperPort", self)
        """This object, typed as a ZooKeeperPort. It supports only reads."""

    async def read_many(self, requests: Sequence[ReadRequest]) -> list[ReadResult]:
        return await self._read("read_many", requests)

    async def read_acls(self, paths: Sequence[str]) -> list[Any]:
        return await self._read("read_acls", paths)

    async def _read(self, method: str, items: Sequence[object]) -> list[Any]:
        results: list[Any] = []
        self.reads += len(items)
        for first in range(0, len(items), READS_MAX):
            results += await _relayed(
                self._ask, partial(_read, method, items[first : first + READS_MAX]), ZooKeeperError
            )
        return results


async def _read(method: str, items: Sequence[object], node: Node) -> Any:
    if node.migration is None:
        raise ZooKeeperError("the active controller has no connection to ZooKeeper")
    with trio.move_on_after(ZOOKEEPER_TIMEOUT_S):
        return await getattr(node.migration.port, method)(items)
    raise ZooKeeperError(f"ZooKeeper did not respond within {ZOOKEEPER_TIMEOUT_S:g} s")


async def _relayed(ask: QueryRunner, query: Callable[[Node], Awaitable[Any]], error_class: type[Exception]) -> Any:
    try:
        return await trio.to_thread.run_sync(ask, query)
    except UnansweredError as error:
        raise error_class(str(error)) from None
