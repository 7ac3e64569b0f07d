"""Replication on a broker: its followers fetch from their leaders. Source: ReplicaFetcherThread.scala."""

import math
from contextlib import suppress
from functools import partial
from typing import Final

import trio

from pykraft.broker.controller_client.channel import CONNECTION_ERRORS, REQUEST_TIMEOUT_S
from pykraft.broker.replication.follower_session import FollowerSession
from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.replication.peers import Neighbour, PeerConnection, connect_to_broker, neighbours, peer_address
from pykraft.broker.replication.replica_manager import ReplicaManager
from pykraft.broker.state import BrokerState
from pykraft.client.api_versions import NodeApiVersions
from pykraft.client.metadata_log import set_replica
from pykraft.core.image.model import TopicPartition
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages import list_offsets_request as offsets
from pykraft.protocol.messages.fetch_response import FetchResponseData

INTERRUPTED_WAIT_S: Final = 1.0
"""How long a follower waits for the response to a Fetch that it has interrupted to add a partition.

The limit is needed because a fault rule may hold the response back.
"""
METADATA_WAIT_S: Final = 0.5
"""How long a broker that lags in the metadata log waits for more metadata before it replicates new partitions.

The wait lets the new partitions start replicating together.
"""
_EARLIEST_TIMESTAMP: Final = -2


class ReplicaFetcher:
    """Fetches from each leader on a connection of its own."""

    def __init__(self, broker: BrokerState, replicas: ReplicaManager) -> None:
        self._broker, self._replicas = broker, replicas
        self._links: dict[int, _Link] = {}

    @property
    def is_enabled(self) -> bool:
        """Whether the broker replicates. Once this is False, no fetched record is appended."""
        return not self._broker.is_replication_paused

    @is_enabled.setter
    def is_enabled(self, value: bool) -> None:
        self._broker.is_replication_paused = not value
        self._end_links()

    async def run(self) -> None:
        """Replicate until cancelled."""
        broker, replicas, self._links = self._broker, self._replicas, {}
        neighbours()[broker.cluster_id, broker.broker_id] = Neighbour(broker, replicas)
        async with trio.open_nursery() as nursery:
            while True:
                self._end_links()
                if broker.zk_image is None and broker.metadata_log.end_offset < broker.metadata_log.high_watermark:
                    with trio.move_on_after(METADATA_WAIT_S):
                        await replicas.changed.wait()
                        continue
                for leader, session in replicas.sessions.items():
                    if leader in self._links:
                        self._links[leader].pass_on_news()
                    elif (address := self._address(leader)) is not None:
                        if neighbour := neighbours().get((broker.cluster_id, leader)):
                            session.leaders_replicas = neighbour.replicas.partitions
                        link = self._links[leader] = _Link(broker, session, leader, address)
                        nursery.start_soon(link.run)
                await replicas.changed.wait()

    def _address(self, leader: int) -> tuple[str, int] | None:
        """Return the address of a leader to fetch from; None if there is nothing to fetch."""
        session = self._replicas.sessions.get(leader)
        return peer_address(self._broker, leader) if self.is_enabled and session and session.replicas else None

    def _end_links(self) -> None:
        for leader, link in list(self._links.items()):
            if self._address(leader) != link.address:
                self._links.pop(leader).end()
        self._replicas.changed.notify()


class _Link:
    """A follower's fetch loop for one leader at one address. It runs until `end` is called."""

    def __init__(self, broker: BrokerState, session: FollowerSession, leader: int, address: tuple[str, int]) -> None:
        self.address, self._scope, self._has_ended = address, trio.CancelScope(), False
        self._broker, self._session, self._leader = broker, session, leader
        self._versions: NodeApiVersions | None = None
        self._backoff_s = 0.0
        self._timeout = trio.CancelScope()
        self._waiting: PeerConnection | None = None
        """The connection of the Fetch in flight; None if there is no such Fetch or it has been interrupted."""
        self._has_news, self._woken = False, trio.Event()
        session.reset()
        session.on_news = partial(setattr, self, "_has_news", True)

    async def run(self) -> None:
        """Fetch, and reconnect after errors."""
        session = self._session
        with self._scope:
            while True:
                with suppress(*CONNECTION_ERRORS), trio.CancelScope() as self._timeout:
                    async with connect_to_broker(self._broker, self._leader, "fetcher-0", self._versions) as connection:
                        if await self._fetch(connection):
                            continue
                await trio.lowlevel.checkpoint_if_cancelled()  # The session may belong to the next link by now.
                session.reset()
                self._versions, self._backoff_s = None, session.settings.next_backoff_s(self._backoff_s)
                await trio.sleep(self._backoff_s)

    def end(self) -> None:
        """Stop fetching, and apply no further response."""
        self._has_ended = True
        self._scope.cancel()

    def pass_on_news(self) -> None:
        """Interrupt the waiting Fetch if partitions have been added to the session.

        This half-closes the connection, which makes the leader respond at once. A full close could lose the response,
        and with it the session.
        """
        if not self._has_news:
            return
        self._has_news = False
        self._woken.set()
        if (connection := self._waiting) is not None:
            self._waiting = None
            self._timeout.deadline = trio.current_time() + INTERRUPTED_WAIT_S
            connection.half_close()

    async def _fetch(self, connection: PeerConnection) -> bool:
        """Keep fetching on one connection, and return whether the next connection can reuse the fetch session.

        Raises CONNECTION_ERRORS.
        """
        broker, session = self._broker, self._session
        self._versions, version = connection.versions, connection.version(ApiKey.FETCH)
        while not self._has_ended:
            self._has_news = False
            if (request := session.next_request()) is None:
                self._timeout.deadline, self._woken = float("inf"), trio.Event()
                with trio.move_on_at(session.retry_s):
                    await self._woken.wait()
                continue
            set_replica(request, version, broker.broker_id, broker.epoch)
            deadline_s = math.ceil(trio.current_time() + request.max_wait_ms / 1000 + REQUEST_TIMEOUT_S)
            if deadline_s != self._timeout.deadline:  # Whole seconds spare most requests a new timer.
                self._timeout.deadline = deadline_s
            self._waiting = connection
            try:
                response = await connection.ask(request, version, FetchResponseData)
            finally:
                is_interrupted, self._waiting = self._waiting is None, None
            if response.error_code or self._has_ended:
                break
            out_of_range, self._backoff_s = session.on_response(response), 0.0
            if is_interrupted:
                return True
            if out_of_range:
                await self._find_start_offsets(connection, {key: session.replicas[key] for key in out_of_range})
        return False

    async def _find_start_offsets(
        self, connection: PeerConnection, replicas: dict[TopicPartition, SimulatedPartition]
    ) -> None:
        topics: dict[str, offsets.ListOffsetsTopic] = {}
        requested: dict[tuple[str, int], tuple[TopicPartition, int]] = {}
        for key, replica in replicas.items():
            wanted = offsets.ListOffsetsPartition(replica.index, replica.state.leader_epoch, _EARLIEST_TIMESTAMP)
            topics.setdefault(replica.topic, offsets.ListOffsetsTopic(replica.topic)).partitions.append(wanted)
            requested[replica.topic, replica.index] = key, replica.state.leader_epoch
        request = offsets.ListOffsetsRequestData(self._broker.broker_id, topics=list(topics.values()))
        self._timeout.deadline = float("inf")
        response = await connection.send(request)
        if not self._has_ended:
            for topic in response.topics:
                for each in topic.partitions:
                    if not each.error_code and each.offset >= 0 and (topic.name, each.partition_index) in requested:
                        self._session.on_start_offset(*requested[topic.name, each.partition_index], each.offset)
