"""Channels to ZooKeeper-mode brokers: one connection and one bounded queue for each unfenced one.

Source: core/src/main/scala/kafka/controller/ControllerChannelManager.scala (Kafka 3.9). Requests of one broker are
sent in order, one in flight, and again until the broker responds or its registration changes. A broker that falls
behind by more than QUEUED_REQUESTS_MAX loses its queue and gets all metadata once instead.

Brokers before 3.6.1 do not detect deleted topics in a FULL request: the old log would stay, and a new topic of the same
name could not be served. So a deletion is kept for each broker until it has responded, and is sent first when its
channel is back. The kept deletions are lost when the controller stops; Kafka does not keep any.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from functools import partial
from typing import Final, Protocol, TypeAlias, TypeVar

import trio

from pykraft.controller.migration_differences import Difference
from pykraft.gate import Gate
from pykraft.image.delta import MetadataDelta, TopicDelta
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import BrokerRegistration, Endpoint
from pykraft.migration.avoided_problems import Replica
from pykraft.migration.propagator import (
    LEADER_AND_ISR_VERSION,
    STOP_REPLICA_VERSION,
    UPDATE_METADATA_VERSION,
    ControlRequest,
    Propagator,
)
from pykraft.protocol.errors import ProtocolError, error_name
from pykraft.protocol.message import Message
from pykraft.protocol.messages.leader_and_isr_request import LeaderAndIsrRequestData
from pykraft.protocol.messages.leader_and_isr_response import LeaderAndIsrResponseData
from pykraft.protocol.messages.stop_replica_request import StopReplicaRequestData
from pykraft.protocol.messages.stop_replica_response import StopReplicaResponseData
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataRequestData
from pykraft.protocol.messages.update_metadata_response import UpdateMetadataResponseData
from pykraft.protocol.uuids import Uuid
from pykraft.security.client import ClientSecurity
from pykraft.security.settings import SecurityProtocol
from pykraft.server.scheduler import Scheduling
from pykraft.server.services import MetadataWriter
from pykraft.transport import FrameError, connect

log = logging.getLogger(__name__)

QUEUED_REQUESTS_MAX = 1_000
UNSENT_PARTS_MAX = 1_000
"""Parts of changes for which requests are not built yet; beyond that, every broker gets all metadata instead."""

PARTITIONS_PER_STEP_MAX = 1_000
"""Changed partitions for which requests are built at once."""
MISSED_DELETIONS_MAX = 10_000
"""Deleted topics that are kept for one broker; beyond that the oldest are dropped."""

RETRY_PAUSE_MS = 100

ControlResponse: TypeAlias = LeaderAndIsrResponseData | UpdateMetadataResponseData | StopReplicaResponseData


ResponseT = TypeVar("ResponseT", bound=Message)


class BrokerConnection(Protocol):
    """A connection to a broker."""

    async def ask(self, request: Message, version: int, response: type[ResponseT]) -> ResponseT:
        """Send a request and return its response, like `pykraft.transport.Connection.ask`."""


Connect: TypeAlias = Callable[..., AbstractAsyncContextManager[BrokerConnection]]
"""Opens a connection, as `pykraft.transport.connect`."""


@dataclass(eq=False)
class _Channel:
    broker_id: int
    epoch: int
    endpoint: Endpoint
    queue: deque[ControlRequest] = field(default_factory=deque)
    needs_full: bool = True
    wake: trio.Event = field(default_factory=trio.Event)
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)

    def put(self, requests: list[ControlRequest]) -> None:
        if self.needs_full:
            return
        if len(self.queue) + len(requests) > QUEUED_REQUESTS_MAX:
            self.resend_everything()
            log.info("Broker %d is too far behind: it gets all metadata instead of its queued requests", self.broker_id)
            return
        self.queue.extend(requests)
        self.wake.set()

    def resend_everything(self) -> None:
        self.queue.clear()
        self.needs_full = True
        self.wake.set()


class BrokerChannels:
    """Keeps a channel for each registered, unfenced ZooKeeper-mode broker and feeds it from the image's changes."""

    def __init__(
        self,
        propagator: Propagator,
        writer: MetadataWriter,
        request_timeout_ms: int = 30_000,
        gate: Gate | None = None,
        security: ClientSecurity | None = None,
        connect: Connect = connect,
    ) -> None:
        self._security = security
        self._protocol = SecurityProtocol.PLAINTEXT if security is None else security.protocol
        self._propagator = propagator
        self._writer = writer
        self._request_timeout_ms = request_timeout_ms
        self._client_id = str(propagator.controller_id)
        self._gate = gate
        self._connect = connect
        self._channels: dict[int, _Channel] = {}
        self._zk_controller_epoch = -1
        self._pending_deletions: dict[int, dict[Uuid, TopicDelta]] = {}
        self._unsent: deque[MetadataDelta] = deque()
        self._held: deque[dict[_Channel, list[ControlRequest]]] = deque()
        self._more = trio.Event()
        self._nursery: trio.Nursery | None = None

    def undeleted_replicas(self, image: MetadataImage, broker_id: int) -> Iterator[Replica]:
        """Yield the replicas whose deletion a broker has not acknowledged: of deleted topics, then moved ones."""
        for topic_id, change in self._pending_deletions.get(broker_id, {}).items():
            for number, before in change.partitions_before().items():
                if broker_id in before.replicas:
                    yield change.name, number, topic_id
        if broker_id not in self._channels:
            return
        for request in self._channels[broker_id].queue:
            if isinstance(request, StopReplicaRequestData):
                for stopped in request.topic_states:
                    if topic := image.topics_by_name.get(stopped.topic_name):
                        yield from ((topic.name, each.partition_index, topic.id) for each in stopped.partition_states)

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run the channels until cancelled."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            task_status.started()
            await self._send_rest()

    def publish_full(self, image: MetadataImage, zk_controller_epoch: int) -> None:
        """Send all metadata to every broker (after a claim); this replaces the queued requests."""
        self._zk_controller_epoch = zk_controller_epoch
        self._unsent.clear()
        self._held.clear()
        self._sync(image)
        for channel in self._channels.values():
            channel.resend_everything()
            if self._propagator.differences.as_kafka(Difference.ZOOKEEPER_FIRST):  # A later image may be unwritten.
                self._queue_everything(channel, image)

    def publish_delta(self, image: MetadataImage, delta: MetadataDelta, zk_controller_epoch: int) -> None:
        """Send a change to the brokers; a broker that appeared with this change gets all metadata."""
        self._zk_controller_epoch = zk_controller_epoch
        self._sync(image)
        self._keep_deletions(image, delta)
        self._unsent.extend(delta.parts(PARTITIONS_PER_STEP_MAX))
        if len(self._unsent) > UNSENT_PARTS_MAX:
            self.publish_full(image, zk_controller_epoch)
        if self._unsent:
            self._more.set()

    def hold_delta(self, image: MetadataImage, delta: MetadataDelta, zk_controller_epoch: int) -> None:
        """Build the requests for a change, and keep them until `release_held`."""
        self._sync(image)
        self._keep_deletions(image, delta)
        requests = self._propagator.delta(image, delta, self._channels, zk_controller_epoch)
        self._held.append({self._channels[broker_id]: each for broker_id, each in requests.items()})

    def release_held(self, *, is_lost: bool) -> None:
        """Send the requests of the oldest held change, or drop them if the change `is_lost`."""
        for channel, requests in self._held.popleft().items():
            if not is_lost:
                channel.put(requests)

    def _send_next(self, image: MetadataImage) -> None:
        """Queue the requests for the oldest part of the unsent changes."""
        if not self._unsent:
            return
        part = self._unsent.popleft()
        known = [broker_id for broker_id, channel in self._channels.items() if not channel.needs_full]
        for broker_id, requests in self._propagator.delta(image, part, known, self._zk_controller_epoch).items():
            self._channels[broker_id].put(requests)

    async def _send_rest(self) -> None:
        """Build the requests for large changes in steps, so that other work is done in between."""
        while True:
            await self._more.wait()
            self._more = trio.Event()
            while self._unsent:
                await self._writer.read(self._send_next, Scheduling.LOW_PRIORITY)

    def stop_all(self) -> None:
        """Close every channel: this node is not the controller any more."""
        self._unsent.clear()
        self._held.clear()
        for broker_id in list(self._channels):
            self._remove(broker_id)
        self._pending_deletions.clear()

    def _keep_deletions(self, image: MetadataImage, delta: MetadataDelta) -> None:
        deleted = {topic_id: change for topic_id, change in delta.topics.items() if change.removed is not None}
        if not deleted or self._propagator.differences.as_kafka(Difference.RECREATED_TOPIC):
            return
        for broker in image.brokers.values():
            if broker.is_migrating_zk_broker:
                kept = self._pending_deletions.setdefault(broker.id, {})
                kept.update(deleted)
                for topic_id in list(kept)[: max(0, len(kept) - MISSED_DELETIONS_MAX)]:
                    del kept[topic_id]

    def _forget_deletions(self, broker_id: int, request: ControlRequest) -> None:
        """Drop the deletions that the broker has acknowledged. A StopReplica has no topic id: sent again, it could
        delete a newer topic of the same name. So an acknowledged one drops all deletions of its topic names."""
        kept = self._pending_deletions.get(broker_id)
        if not kept:
            return
        if isinstance(request, StopReplicaRequestData):
            names = {topic.topic_name for topic in request.topic_states}
            done = [topic_id for topic_id, change in kept.items() if change.name in names]
        elif isinstance(request, UpdateMetadataRequestData):
            done = [topic.topic_id for topic in request.topic_states]
        else:
            return
        for topic_id in done:
            kept.pop(topic_id, None)

    def _sync(self, image: MetadataImage) -> None:
        zk_brokers = {broker.id: broker for broker in image.brokers.values() if broker.is_migrating_zk_broker}
        wanted = {id_: broker for id_, broker in zk_brokers.items() if not broker.fenced}
        for broker_id in self._pending_deletions.keys() - zk_brokers.keys():
            del self._pending_deletions[broker_id]  # In KRaft mode a broker reads deletions from the log.
        for broker_id, channel in list(self._channels.items()):
            broker = wanted.get(broker_id)
            if broker is None or broker.epoch != channel.epoch or self._endpoint(broker) != channel.endpoint:
                self._remove(broker_id)
        for broker_id, broker in wanted.items():
            if broker_id not in self._channels:
                self._add(broker)

    def _add(self, broker: BrokerRegistration) -> None:
        endpoint = self._endpoint(broker)
        if endpoint is None:
            log.error(
                "Broker %d has no listener %s with %s: its metadata cannot be sent; set inter.broker.listener.name and"
                " listener.security.protocol.map as the brokers have them",
                broker.id,
                self._propagator.listener,
                self._protocol.name,
            )
            return
        channel = self._channels[broker.id] = _Channel(broker.id, broker.epoch, endpoint)
        channel.needs_full = not self._propagator.differences.as_kafka(Difference.STRAY_REPLICA)
        assert self._nursery is not None, "run() comes before publish"
        self._nursery.start_soon(self._run_channel, channel, name=f"channel to broker {broker.id}")

    def _remove(self, broker_id: int) -> None:
        self._channels.pop(broker_id).scope.cancel()

    def _endpoint(self, broker: BrokerRegistration) -> Endpoint | None:
        endpoint = broker.listener(self._propagator.listener)
        return endpoint if endpoint is not None and endpoint.security_protocol == self._protocol else None

    async def _run_channel(self, channel: _Channel) -> None:
        with channel.scope:
            while True:
                try:
                    endpoint = channel.endpoint
                    async with self._connect(
                        endpoint.host, endpoint.port, self._client_id, self._gate, channel.broker_id, self._security
                    ) as connection:
                        await self._serve(channel, connection)
                except (OSError, trio.BrokenResourceError, trio.TooSlowError, FrameError, ProtocolError) as error:
                    log.info(
                        "Channel to broker %d at %s:%d: %s; trying again in %d ms",
                        channel.broker_id,
                        channel.endpoint.host,
                        channel.endpoint.port,
                        str(error) or type(error).__name__,
                        RETRY_PAUSE_MS,
                    )
                await trio.sleep(RETRY_PAUSE_MS / 1000)

    async def _serve(self, channel: _Channel, connection: BrokerConnection) -> None:
        """Send the queued requests, one at a time; a request leaves the queue only with its response."""
        while True:
            if channel.needs_full:
                await self._fill(channel)
            while channel.queue:
                request = channel.queue[0]
                version, response_class = _FORMS[type(request)]
                with trio.fail_after(self._request_timeout_ms / 1000):
                    response = await connection.ask(request, version, response_class)
                _log_errors(channel.broker_id, request, response)
                self._forget_deletions(channel.broker_id, request)
                if channel.queue and channel.queue[0] is request:
                    channel.queue.popleft()
            if not channel.needs_full:
                await channel.wake.wait()
                channel.wake = trio.Event()

    async def _fill(self, channel: _Channel) -> None:
        # The requests are queued in the same step that reads the image. After the await, `resend_everything` may have
        # cleared the queue again, and they would then overwrite newer metadata at the broker.
        await self._writer.read(partial(self._queue_everything, channel), Scheduling.LOW_PRIORITY)
        if channel.needs_full:
            await trio.sleep(RETRY_PAUSE_MS / 1000)

    def _queue_everything(self, channel: _Channel, image: MetadataImage) -> None:
        broker_id, epoch = channel.broker_id, self._zk_controller_epoch
        broker = image.brokers.get(broker_id)
        if broker is None or broker.epoch != channel.epoch:
            return
        channel.needs_full = False
        missed = MetadataDelta(topics=self._pending_deletions.get(broker_id, {}))
        deletions = self._propagator.delta(image, missed, [broker_id], epoch).get(broker_id, [])
        full = self._propagator.full(image, [broker_id], epoch)[broker_id]
        channel.queue.extend([*deletions, *full])


_FORMS: Final[dict[type[ControlRequest], tuple[int, type[ControlResponse]]]] = {
    LeaderAndIsrRequestData: (LEADER_AND_ISR_VERSION, LeaderAndIsrResponseData),
    UpdateMetadataRequestData: (UPDATE_METADATA_VERSION, UpdateMetadataResponseData),
    StopReplicaRequestData: (STOP_REPLICA_VERSION, StopReplicaResponseData),
}
"""The version in which each request is sent, and its response."""


def _log_errors(broker_id: int, request: ControlRequest, body: ControlResponse) -> None:
    api = type(body).__name__.removesuffix("ResponseData")
    if body.error_code:
        log.warning("Broker %d rejected %s: %s", broker_id, api, error_name(body.error_code))
    if isinstance(request, LeaderAndIsrRequestData) and isinstance(body, LeaderAndIsrResponseData):
        names = {each.topic_id: each.topic_name for each in request.topic_states}
        for topic in body.topics:
            for each in topic.partition_errors:
                if each.error_code:
                    name = f"{names.get(topic.topic_id, 'an unknown topic')}-{each.partition_index}"
                    log.warning("Broker %d: %s of partition %s: %s", broker_id, api, name, error_name(each.error_code))
