"""Replication on a broker: its followers fetch from their leaders. Source: ReplicaFetcherThread.scala."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Any, Final

import trio

from pykraft.broker.controller_client.channel import CONNECTION_ERRORS, REQUEST_TIMEOUT_S, NoCommonVersionError
from pykraft.broker.replication.follower_session import FollowerSession
from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.replication.replica_manager import ReplicaManager
from pykraft.broker.socket_stream import LeanSocketStream
from pykraft.broker.state import BrokerState
from pykraft.client.api_versions import NodeApiVersions, request_api_versions
from pykraft.client.metadata_log import set_replica
from pykraft.image.model import TopicPartition
from pykraft.protocol.api import ApiKey, api_name, release_apis, response_class
from pykraft.protocol.message import Message
from pykraft.protocol.messages import list_offsets_request as offsets
from pykraft.protocol.messages.fetch_response import FetchResponseData
from pykraft.transport import Connection, open_stream

INTERRUPTED_WAIT_S: Final = 1.0
"""How long a follower with a new partition still waits for its Fetch, which a fault rule may hold."""
METADATA_WAIT_S: Final = 0.5
"""While more of the metadata log is on its way, new partitions wait up to this long, to be fetched together."""
_EARLIEST_TIMESTAMP: Final = -2

_NEIGHBOURS: Final[trio.lowlevel.RunVar[dict[tuple[str, int], ReplicaFetcher]]] = trio.lowlevel.RunVar("neighbours")
"""The brokers of this event loop, by cluster id and broker id."""


class ReplicaFetcher:
    """Fetches from each leader on a connection of its own."""

    def __init__(self, broker: BrokerState, replicas: ReplicaManager) -> None:
        self._broker, self._replicas = broker, replicas
        self._links: dict[int, _Link] = {}

    @property
    def is_enabled(self) -> bool:
        """Whether the broker replicates. From the moment that it does not, it appends no fetched record."""
        return not self._broker.is_replication_paused

    @is_enabled.setter
    def is_enabled(self, value: bool) -> None:
        self._broker.is_replication_paused = not value
        self._end_links()

    async def run(self) -> None:
        """Replicate until cancelled."""
        broker, replicas, self._links = self._broker, self._replicas, {}
        neighbours = _NEIGHBOURS.get({})
        _NEIGHBOURS.set(neighbours)
        neighbours[broker.cluster_id, broker.broker_id] = self
        async with trio.open_nursery() as nursery:
            while True:
                self._end_links()
                if broker.metadata_log.end_offset < broker.metadata_log.high_watermark:
                    with trio.move_on_after(METADATA_WAIT_S):
                        await replicas.changed.wait()
                        continue
                for leader, session in replicas.sessions.items():
                    if leader in self._links:
                        self._links[leader].pass_on_news()
                    elif (address := self._address(leader)) is not None:
                        if neighbour := neighbours.get((broker.cluster_id, leader)):
                            session.leaders_replicas = neighbour._replicas.partitions
                        link = self._links[leader] = _Link(broker, session, address)
                        nursery.start_soon(link.run)
                await replicas.changed.wait()

    def _address(self, leader: int) -> tuple[str, int] | None:
        """Return the address of a leader to fetch from; None if there is nothing to fetch."""
        broker, session = self._broker, self._replicas.sessions.get(leader)
        known = broker.metadata_log.image.brokers.get(leader)
        if not (self.is_enabled and session and session.replicas and known and known.listeners):
            return None
        endpoint = known.listener(broker.listener_name) or known.listeners[0]
        neighbour = _NEIGHBOURS.get().get((broker.cluster_id, leader))
        port = neighbour._broker.port if neighbour and neighbour._broker.advertised_port else endpoint.port
        return broker.peer_host or endpoint.host, port

    def _end_links(self) -> None:
        for leader, link in list(self._links.items()):
            if self._address(leader) != link.address:
                self._links.pop(leader).scope.cancel()
        self._replicas.changed.notify()


class _Link:
    """Runs a session with the leader at one address, until `scope` is cancelled."""

    def __init__(self, broker: BrokerState, session: FollowerSession, address: tuple[str, int]) -> None:
        self.address, self.scope = address, trio.CancelScope()
        self._broker, self._session = broker, session
        self._versions: NodeApiVersions | None = None
        self._backoff_s = 0.0
        self._timeout = trio.CancelScope()
        self._waiting: trio.SocketStream | None = None
        """The stream on which a Fetch waits for its response."""
        self._has_news, self._woken = False, trio.Event()
        session.reset()
        session.on_news = partial(setattr, self, "_has_news", True)

    async def run(self) -> None:
        """Fetch, and reconnect after errors."""
        session = self._session
        with self.scope:
            while True:
                with suppress(*CONNECTION_ERRORS), trio.CancelScope() as self._timeout:
                    async with await open_stream(*self.address) as stream:
                        assert isinstance(stream, trio.SocketStream)
                        if await self._fetch(stream):
                            continue
                await trio.lowlevel.checkpoint_if_cancelled()  # The session may belong to the next link by now.
                session.reset()
                self._versions, self._backoff_s = None, session.settings.next_backoff_s(self._backoff_s)
                await trio.sleep(self._backoff_s)

    def pass_on_news(self) -> None:
        """End the wait of the current Fetch if the session has new partitions.

        A leader responds when a connection is half-closed. Closing all of it could lose a response, and the session.
        """
        if not self._has_news:
            return
        self._has_news = False
        self._woken.set()
        if (stream := self._waiting) is not None:
            self._waiting = None
            self._timeout.deadline = trio.current_time() + INTERRUPTED_WAIT_S
            with suppress(OSError):
                stream.socket.shutdown(trio.socket.SHUT_WR)

    async def _fetch(self, stream: trio.SocketStream) -> bool:
        """Fetch on one connection. Returns whether the session goes on. Raises CONNECTION_ERRORS."""
        broker, session = self._broker, self._session
        connection = Connection(
            LeanSocketStream(stream), "{}:{}".format(*self.address), f"broker-{broker.broker_id}-fetcher-0"
        )
        if self._versions is None:
            self._versions = NodeApiVersions.of(await request_api_versions(partial(self._send, connection), 0))
        version = self._version(ApiKey.FETCH)
        while not self.scope.cancel_called:
            self._has_news = False
            if (request := session.next_request()) is None:
                self._timeout.deadline, self._woken = float("inf"), trio.Event()
                with trio.move_on_at(session.retry_s):
                    await self._woken.wait()
                continue
            set_replica(request, version, broker.broker_id, broker.epoch)
            self._timeout.deadline = trio.current_time() + request.max_wait_ms / 1000 + REQUEST_TIMEOUT_S
            self._waiting = stream
            try:
                response = await connection.ask(request, version, FetchResponseData)
            finally:
                is_interrupted, self._waiting = self._waiting is None, None
            if response.error_code or self.scope.cancel_called:
                break
            out_of_range, self._backoff_s = session.on_response(response), 0.0
            if is_interrupted:
                return True
            if out_of_range:
                await self._find_start_offsets(connection, {key: session.replicas[key] for key in out_of_range})
        return False

    async def _find_start_offsets(
        self, connection: Connection, replicas: dict[TopicPartition, SimulatedPartition]
    ) -> None:
        topics: dict[str, offsets.ListOffsetsTopic] = {}
        asked: dict[tuple[str, int], tuple[TopicPartition, int]] = {}
        for key, replica in replicas.items():
            wanted = offsets.ListOffsetsPartition(replica.index, replica.state.leader_epoch, _EARLIEST_TIMESTAMP)
            topics.setdefault(replica.topic, offsets.ListOffsetsTopic(replica.topic)).partitions.append(wanted)
            asked[replica.topic, replica.index] = key, replica.state.leader_epoch
        request = offsets.ListOffsetsRequestData(self._broker.broker_id, topics=list(topics.values()))
        response = await self._send(connection, request, self._version(ApiKey.LIST_OFFSETS))
        for topic in () if self.scope.cancel_called else response.topics:
            for each in topic.partitions:
                if not each.error_code and each.offset >= 0 and (topic.name, each.partition_index) in asked:
                    self._session.on_start_offset(*asked[topic.name, each.partition_index], each.offset)

    async def _send(self, connection: Connection, request: Message, version: int) -> Any:
        self._timeout.deadline = trio.current_time() + REQUEST_TIMEOUT_S
        return await connection.ask(request, version, response_class(request.API_KEY))

    def _version(self, key: ApiKey) -> int:
        assert self._versions is not None
        version = self._versions.latest_usable(key, release_apis(self._broker.release)[key].max_version)
        if version is None:
            raise NoCommonVersionError(f"the leader has no usable version of {api_name(key)}")
        return version
