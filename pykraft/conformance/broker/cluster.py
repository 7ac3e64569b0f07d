"""The cluster around the broker under test: a peer broker, and more ways to reach the controller."""

from __future__ import annotations

from contextlib import AsyncExitStack
from typing import Any, Final

import trio

from pykraft.broker.broker import SimulatedBroker
from pykraft.broker.clients import ClientService
from pykraft.common.address import HostPort
from pykraft.conformance.wire import CLIENT_ID
from pykraft.controller.releases import Release
from pykraft.gate import Gate
from pykraft.journal.journal import Journal
from pykraft.protocol.api import ApiKey, response_class
from pykraft.protocol.message import Message
from pykraft.server.proxy.relay import Route, run_proxy
from pykraft.testing.async_handle import AsyncController
from pykraft.transport import connect

PEER_ID: Final = 102
PEER_HEARTBEAT_INTERVAL_S: Final = 0.1
PEER_SETTINGS: Final = {"replica.fetch.wait.max.ms": "50", "replica.fetch.backoff.ms": "50"}
"""Far below the replica.lag.time.max.ms of the broker under test."""


class BrokerCluster:
    """Tasks in `nursery` run until the suite ends; `exits` undoes the changes of each case."""

    def __init__(
        self, controller: AsyncController, release: Release, nursery: trio.Nursery, exits: AsyncExitStack
    ) -> None:
        self.nursery = nursery
        self.peer_journal = Journal()
        """The requests that the peer has received."""
        self._controller = controller
        self._address = HostPort.parse(controller.address)
        self._release = release
        self._exits = exits
        self._peer: ClientService | None = None
        self._is_peer_fenced = False

    async def peer(self) -> ClientService:
        """Return the client side of a second, simulated broker, once that broker is unfenced."""
        if self._peer is None:
            peer = SimulatedBroker(
                PEER_ID, self._controller.cluster_id, self._address,
                release=str(self._release), heartbeat_interval_s=PEER_HEARTBEAT_INTERVAL_S,
            )  # fmt: skip
            self._peer = peer.serve_clients(PEER_SETTINGS)
            self._peer.listener.gate = Gate(self.peer_journal)
            await self.nursery.start(peer.serve)
        await self._controller.wait(lambda image: PEER_ID in image.brokers and not image.brokers[PEER_ID].fenced)
        self._exits.callback(setattr, self._peer.replica_fetcher, "is_enabled", True)
        return self._peer

    async def fence_peer(self) -> None:
        """Fence the peer until `unfence_peer` or the end of the case. The peer keeps fetching."""
        await self._controller.fence(PEER_ID, hold=True)
        self._is_peer_fenced = True
        self._exits.push_async_callback(self.unfence_peer)

    async def unfence_peer(self) -> None:
        """Unfence the peer, if `fence_peer` has fenced it."""
        if self._is_peer_fenced:
            self._is_peer_fenced = False
            await self._controller.unfence(PEER_ID)

    async def second_address(self) -> tuple[HostPort, Journal]:
        """Start a proxy to the controller, and return its address and the journal of its requests."""
        journal, route = Journal(), Route((self._address.host, 0), self._address)
        (address,) = await self.nursery.start(run_proxy, [route], Gate(journal))
        return HostPort(*address), journal

    async def send(self, request: Message) -> Any:
        """Send a request to the controller, as an admin client, and return the response."""
        key = ApiKey(request.API_KEY)
        async with connect(self._address.host, self._address.port, CLIENT_ID) as connection:
            return await connection.ask(request, self._release.apis[key][1], response_class(key))
