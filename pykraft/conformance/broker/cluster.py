"""The cluster around the broker under test: two peer brokers, and more ways to reach the controller."""

from collections.abc import Iterable
from contextlib import AsyncExitStack
from typing import Any, Final, NamedTuple

import trio

from pykraft.broker.broker import SimulatedBroker
from pykraft.broker.clients import ClientService
from pykraft.common.address import HostPort
from pykraft.common.polling import async_poll
from pykraft.conformance.wire import CLIENT_ID
from pykraft.core.controller.releases import Release
from pykraft.core.log.checkpoint import list_checkpoints
from pykraft.faults.requests import RequestFaults
from pykraft.faults.rule import Rules
from pykraft.gate import Gate
from pykraft.journal.journal import Journal
from pykraft.journal.request import Request
from pykraft.protocol.api import ApiKey, response_class
from pykraft.protocol.message import Message
from pykraft.protocol.messages.alter_client_quotas_request import (
    AlterClientQuotasRequestData,
    EntityData,
    EntryData,
    OpData,
)
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.uuids import Uuid
from pykraft.testing.controllers.async_handle import AsyncController
from pykraft.toolkit.proxy.relay import Route, run_proxy
from pykraft.transport import connect

TIMEOUT_MS: Final = 10_000
SNAPSHOT_EACH_BYTES: Final = 2_000
"""The bytes of metadata between snapshots. It is small, so that cases that need a snapshot get one soon."""
PEER_ID: Final = 102
SECOND_PEER_ID: Final = 103
PEER_HEARTBEAT_INTERVAL_S: Final = 0.1
PEER_SETTINGS: Final = {"replica.fetch.wait.max.ms": "50", "replica.fetch.backoff.ms": "50"}
"""The peer brokers' configs. Their fetch waits are far below replica.lag.time.max.ms of the broker under test."""


class OtherVoter(NamedTuple):
    """A proxy to the controller, with its own journal and fault rules."""

    address: HostPort
    journal: Journal
    rules: Rules

    def fetches(self) -> list[Request]:
        """Return the Fetch requests so far."""
        return [request for request in self.journal if request.api == "Fetch"]


class BrokerCluster:
    """The simulated peer brokers and controller proxies around the broker under test.

    Tasks in `nursery` run until the suite ends; `exits` undoes the changes of each case.
    """

    def __init__(
        self, controller: AsyncController, release: Release, nursery: trio.Nursery, exits: AsyncExitStack
    ) -> None:
        self.nursery = nursery
        self.peer_journals = {PEER_ID: Journal(), SECOND_PEER_ID: Journal()}
        """The requests that each peer has received."""
        self._controller = controller
        self._address = HostPort.parse(controller.address)
        self._release = release
        self._exits = exits
        self._peers: dict[int, ClientService] = {}
        self._running: dict[int, tuple[SimulatedBroker, trio.CancelScope, trio.Event]] = {}
        """For each peer broker's id: the broker, the cancel scope that kills it, and an event that is set when it
        stops.
        """
        self._is_peer_fenced = False

    def is_own(self, request: Request) -> bool:
        """Return whether a request in the controller's journal is the suite's own, or concerns one of its peers."""
        return request.is_readable and (request.client_id == CLIENT_ID or request.broker in self._peers)

    async def force_snapshot(self) -> None:
        """Make the controller write a snapshot, by setting and removing a quota whose name is large enough."""
        entity = [EntityData("client-id", "s" * SNAPSHOT_EACH_BYTES)]
        for remove in (False, True):
            change = EntryData(entity, [OpData("request_percentage", 100.0, remove)])
            await self.send(AlterClientQuotasRequestData([change]))
        offset = await self._controller.read(lambda image: image.offset)

        async def has_snapshot() -> bool:
            return any(each.offset >= offset for each in list_checkpoints(directory))

        directory = self._controller.data_directory / METADATA_DIRECTORY
        await async_poll(has_snapshot, TIMEOUT_MS / 1000)

    async def _serve(self, peer: SimulatedBroker, *, task_status: trio.TaskStatus[None]) -> None:
        _, scope, ended = self._running[peer.broker_id] = peer, trio.CancelScope(), trio.Event()
        with scope:
            await peer.serve(task_status=task_status)
        ended.set()

    async def restart_peer(self) -> None:
        """Kill the peer, and wait until its next incarnation, which has a new broker epoch, is unfenced."""
        peer, scope, ended = self._running[PEER_ID]
        await self.unfence_peer()
        scope.cancel()
        await ended.wait()
        await self._controller.fence(PEER_ID)
        await self.nursery.start(self._serve, peer)
        await self.peer()

    async def peer(self, peer_id: int = PEER_ID) -> ClientService:
        """Start a simulated peer broker if needed, and return its client service.

        Waits until the peer is unfenced, unless the case has fenced it.
        """
        if peer_id not in self._peers:
            peer = SimulatedBroker(
                peer_id,
                self._controller.cluster_id,
                self._address,
                release=str(self._release),
                heartbeat_interval_s=PEER_HEARTBEAT_INTERVAL_S,
            )
            self._peers[peer_id] = peer.serve_clients(PEER_SETTINGS)
            self._peers[peer_id].listener.gate = Gate(self.peer_journals[peer_id])
            await self.nursery.start(self._serve, peer)
        if not (peer_id == PEER_ID and self._is_peer_fenced):
            await self._controller.wait(lambda image: peer_id in image.brokers and not image.brokers[peer_id].fenced)
        self._exits.callback(setattr, self._peers[peer_id].replica_fetcher, "is_enabled", True)
        return self._peers[peer_id]

    def replicate(self, peer_id: int = PEER_ID, *, is_enabled: bool) -> None:
        """Stop or resume the replica fetches of a peer. They resume when the case ends."""
        self._peers[peer_id].replica_fetcher.is_enabled = is_enabled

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
            await self._controller.wait(lambda image: not image.brokers[PEER_ID].fenced)

    async def other_voter(self) -> OtherVoter:
        """Start a proxy to the controller, which a broker takes for another voter."""
        journal, rules, route = Journal(), Rules(seed=0), Route((self._address.host, 0), self._address)
        (address,) = await self.nursery.start(run_proxy, [route], Gate(journal, RequestFaults(rules)))
        return OtherVoter(HostPort(*address), journal, rules)

    async def delete_topics(self, ids: Iterable[Uuid]) -> None:
        """Delete topics in one batch, if they exist."""
        if topics := [DeleteTopicState(name=None, topic_id=topic_id) for topic_id in ids]:
            await self.send(DeleteTopicsRequestData(topics=topics, timeout_ms=TIMEOUT_MS))

    async def send(self, request: Message) -> Any:
        """Send a request to the controller, as an admin client, and return the response."""
        key = ApiKey(request.API_KEY)
        async with connect(self._address.host, self._address.port, CLIENT_ID) as connection:
            return await connection.ask(request, self._release.apis[key][1], response_class(key))
