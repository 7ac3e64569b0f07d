"""Replication on a fake broker: its followers fetch from their leaders. Source: ReplicaFetcherThread.scala."""

from __future__ import annotations

import math
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

import trio

from pykraft.broker.controller_client.channel import (
    BACKOFF_S_MIN,
    CONNECTION_ERRORS,
    REQUEST_TIMEOUT_S,
    NoCommonVersionError,
)
from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.replication.replica_manager import ReplicaManager
from pykraft.broker.settings import number
from pykraft.broker.state import BrokerState
from pykraft.client.api_versions import NodeApiVersions, request_api_versions
from pykraft.client.metadata_log import set_replica
from pykraft.controller.configs.controller_config import ControllerConfig
from pykraft.image.model import Endpoint, TopicPartition
from pykraft.protocol.api import ApiKey, api_name, release_apis, response_class
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages import list_offsets_request as offsets
from pykraft.protocol.messages.fetch_request import FetchRequestData, FetchTopic
from pykraft.transport import Connection, connect

IDLE_WAIT_MS: Final = 10_000
"""The wait of a follower that has nothing to learn from an empty response, unless replica.fetch.wait.max.ms is set.
A fake leader counts a waiting follower as caught up, and responds as soon as it has news."""
_WAIT: Final = "replica.fetch.wait.max.ms"
_EARLIEST_TIMESTAMP: Final = -2

_NEIGHBOURS: Final[trio.lowlevel.RunVar[dict[tuple[str, int], BrokerState]]] = trio.lowlevel.RunVar("neighbours")
"""The brokers of this event loop, by cluster id and broker id."""


class _Assignment(NamedTuple):
    """A leader's address, and the leader epoch of each partition that is fetched from it."""

    endpoint: Endpoint
    epochs: Mapping[TopicPartition, int]


class _Backoff(NamedTuple):
    duration_s: float
    until_s: float


class ReplicaFetcher:
    """Fetches from each leader on a connection of its own."""

    def __init__(self, broker: BrokerState, config: ControllerConfig, replicas: ReplicaManager) -> None:
        self._broker, self._replicas = broker, replicas
        self._wait_ms = number(config, _WAIT)
        self._idle_wait_ms = self._wait_ms if _WAIT in config.properties else IDLE_WAIT_MS
        self._backoff_s_max = number(config, "replica.fetch.backoff.ms") / 1000
        self._partition_bytes = number(config, "replica.fetch.max.bytes")
        self._response_bytes = number(config, "replica.fetch.response.max.bytes")
        self._fetching: dict[int, tuple[_Assignment, trio.CancelScope]] = {}

    @property
    def is_enabled(self) -> bool:
        """Whether the broker replicates. From the moment that it does not, it appends no fetched record."""
        return not self._broker.is_replication_paused

    @is_enabled.setter
    def is_enabled(self, value: bool) -> None:
        self._broker.is_replication_paused = not value
        if value:
            self._replicas.held.clear()
        self._replicas.changed.notify()

    async def run(self) -> None:
        """Replicate until cancelled. A change of a leader's partitions interrupts the Fetch that waits there."""
        self._fetching = {}
        _NEIGHBOURS.set(_NEIGHBOURS.get({}) | {(self._broker.cluster_id, self._broker.broker_id): self._broker})
        async with trio.open_nursery() as nursery:
            while True:
                assignments = self._assignments()
                for leader, (assignment, scope) in list(self._fetching.items()):
                    if assignments.get(leader) != assignment:
                        scope.cancel()
                        del self._fetching[leader]
                for leader in assignments.keys() - self._fetching.keys():
                    self._fetching[leader] = assignments[leader], trio.CancelScope()
                    nursery.start_soon(self._keep_fetching, leader, *self._fetching[leader])
                await self._replicas.changed.wait()

    def _assignments(self) -> dict[int, _Assignment]:
        epochs: dict[int, dict[TopicPartition, int]] = {}
        for key, replica in self._replicas.partitions.items():
            if self.is_enabled and not replica.is_leader and key not in self._replicas.held:
                epochs.setdefault(replica.state.leader, {})[key] = replica.state.leader_epoch
        brokers = self._broker.metadata_log.image.brokers
        return {
            leader: _Assignment(known.listener(self._broker.listener_name) or known.listeners[0], epochs[leader])
            for leader in epochs
            if (known := brokers.get(leader)) and known.listeners
        }

    async def _keep_fetching(self, leader: int, assignment: _Assignment, scope: trio.CancelScope) -> None:
        endpoint, client_id = assignment.endpoint, f"broker-{self._broker.broker_id}-fetcher-0"
        backoff, neighbour = None, _NEIGHBOURS.get().get((self._broker.cluster_id, leader))
        port = neighbour.port if neighbour and neighbour.advertised_port else endpoint.port
        with scope:
            while True:
                with suppress(*CONNECTION_ERRORS):
                    async with connect(self._broker.peer_host or endpoint.host, port, client_id) as connection:
                        versions = NodeApiVersions.of(await request_api_versions(partial(_send, connection), 0))
                        await self._fetch(connection, versions, assignment.epochs)
                backoff = self._next_backoff(backoff)
                await trio.sleep_until(backoff.until_s)

    def _next_backoff(self, previous: _Backoff | None) -> _Backoff:
        """Begin with a short backoff: usually the leader is only a moment behind in the metadata log."""
        duration_s = BACKOFF_S_MIN if previous is None else min(2 * previous.duration_s, self._backoff_s_max)
        return _Backoff(duration_s, trio.current_time() + duration_s)

    def _version(self, versions: NodeApiVersions, key: ApiKey) -> int:
        version = versions.latest_usable(key, release_apis(self._broker.release)[key].max_version)
        if version is None:
            raise NoCommonVersionError(f"the leader has no usable version of {api_name(key)}")
        return version

    def _following(self, key: TopicPartition, leader_epoch: int) -> SimulatedPartition | None:
        """Return the replica if it still follows in that epoch: a response can arrive before its task is cancelled."""
        replica = self._replicas.partitions.get(key)
        return replica if self.is_enabled and replica and replica.state.leader_epoch == leader_epoch else None

    async def _fetch(
        self, connection: Connection, versions: NodeApiVersions, epochs: Mapping[TopicPartition, int]
    ) -> None:
        """Fetch until an error of the connection or of a whole request. A partition with an error is delayed."""
        version, order = self._version(versions, ApiKey.FETCH), list(epochs)
        delayed: dict[TopicPartition, _Backoff] = {}
        while True:
            now_s = trio.current_time()
            order.append(order.pop(0))  # A full response must not leave out the same partitions every time.
            waiting = {key: each.until_s for key, each in delayed.items() if each.until_s > now_s}
            due = {key: each for key in order if key not in waiting and (each := self._following(key, epochs[key]))}
            retry_s = min(waiting.values(), default=math.inf)
            if not due:
                await trio.sleep(min(retry_s - now_s, self._backoff_s_max))
                continue
            request = self._request(due, version, retry_s - now_s)
            response = await _send(connection, request, version, request.max_wait_ms / 1000)
            if response.error_code:
                return
            for topic in response.responses:
                topic_id = self._replicas.topic_ids.get(topic.topic, topic.topic_id)
                for result in topic.partitions:
                    key = TopicPartition(topic_id, result.partition_index)
                    if key not in due or (replica := self._following(key, epochs[key])) is None:
                        continue
                    if not result.error_code:
                        replica.append_fetched(result)
                        delayed.pop(key, None)
                        continue
                    if result.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
                        start_offset = await self._start_offset(connection, versions, replica)
                        if replica.log.end_offset != start_offset >= 0 and self._following(key, epochs[key]):
                            self._reset(replica, start_offset)
                    delayed[key] = self._next_backoff(delayed.get(key))

    @staticmethod
    def _reset(replica: SimulatedPartition, start_offset: int) -> None:
        """Continue at the leader's start offset, unless the log reaches into the leader's, and so is no cause."""
        if replica.log.end_offset < start_offset or replica.log.last_epoch < 0:
            replica.log.restart_at(start_offset)

    def _request(self, due: Mapping[TopicPartition, SimulatedPartition], version: int, wait_s_max: float) -> Any:
        broker = self._broker
        topics: dict[bytes, FetchTopic] = {}
        for key, replica in due.items():
            topic = topics.setdefault(key.topic_id, FetchTopic(replica.topic, key.topic_id))
            topic.partitions.append(replica.next_fetch(self._partition_bytes))
        is_idle = all(
            each.log.high_watermark == each.log.end_offset and broker.broker_id in each.state.isr
            for each in due.values()
        )
        wait_ms = math.ceil(min(self._idle_wait_ms if is_idle else self._wait_ms, wait_s_max * 1000))
        request = FetchRequestData(
            max_wait_ms=wait_ms, min_bytes=1, max_bytes=self._response_bytes, topics=list(topics.values())
        )
        set_replica(request, version, broker.broker_id, broker.epoch)
        return request

    async def _start_offset(
        self, connection: Connection, versions: NodeApiVersions, replica: SimulatedPartition
    ) -> int:
        """Return the leader's log start offset, or -1 after an error."""
        wanted = offsets.ListOffsetsPartition(replica.index, replica.state.leader_epoch, _EARLIEST_TIMESTAMP)
        topics = [offsets.ListOffsetsTopic(replica.topic, [wanted])]
        request = offsets.ListOffsetsRequestData(self._broker.broker_id, topics=topics)
        response = await _send(connection, request, self._version(versions, ApiKey.LIST_OFFSETS))
        found = (each.offset for topic in response.topics for each in topic.partitions if not each.error_code)
        return next(found, -1)


async def _send(connection: Connection, request: Message, version: int, wait_s: float = 0.0) -> Any:
    with trio.fail_after(wait_s + REQUEST_TIMEOUT_S):
        return await connection.ask(request, version, response_class(request.API_KEY))
