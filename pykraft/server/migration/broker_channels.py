"""Channels to ZooKeeper-mode brokers: one connection and one bounded queue for each unfenced one.

Source: core/src/main/scala/kafka/controller/ControllerChannelManager.scala (Kafka 3.9). The invariants:

1. A broker gets its requests one at a time, in the order of the metadata changes. Each request has the state as of its
   change. The driver can pause the requests at a change that waits for ZooKeeper, and later changes then wait too.
2. A broker that loses a replica gets a StopReplica. An unconfirmed StopReplica is resent before the next full metadata,
   unless the broker has been assigned the replica again. This is kept in memory only, and is lost in a failover.
3. A pending StopReplica is forgotten once a later LeaderAndIsr for that name and partition has been sent, even without
   a response. StopReplica has no topic id, and would delete the newer log. When in doubt, a log is kept.
4. No older change is sent after the full metadata. A broker gets the full metadata when this node claims the controller
   role in ZooKeeper, when the broker rejoins, and when its queue exceeds QUEUED_REQUESTS_MAX. The full metadata is
   built and encoded once for all brokers that need it at the time. Only a new claim discards it from a queue, so a
   broker makes progress however many changes arrive meanwhile.
5. An accepted FULL UpdateMetadata is sent once more as INCREMENTAL, because the FULL one can erase a recreated topic.
6. A request without a response is retried until the broker responds or its registration changes. Retries pause while
   the controller cannot reach ZooKeeper: the broker may be blocked on ZooKeeper too, and each retry would occupy one of
   its threads. They do not pause if a fault rule closed the connection, since the broker is then not handling the
   request.
7. A rejected request is not retried. The exception is a FULL LeaderAndIsr that fails with the error that a log without
   a topic id causes: it is sent once more, as INCREMENTAL.
8. A fenced broker's unanswered requests are kept, up to and including those of its fencing (see `kept_requests`). If it
   returns with the same epoch while its full metadata would wait, it gets them first, each when the others do. They
   are dropped when its full metadata is queued, and are lost in a failover or an overflow.

`like_kafka` turns off the resending in 2 and 5, the pause in 6, the exception in 7, and 8.
`tests/with_kafka/oracle/test_broker_requests.py` sends the requests for generated changes to Kafka's own broker code.
"""

import logging
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from typing import Final, Protocol

import trio

from pykraft.config.listeners import SecurityProtocol
from pykraft.core.controller.migration_differences import Difference
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import BrokerRegistration, Endpoint
from pykraft.core.migration.avoided_problems import Replica
from pykraft.core.migration.image_excerpt import ImageExcerpt
from pykraft.core.migration.missed_deletions import MissedDeletions
from pykraft.core.migration.propagator import (
    LEADER_AND_ISR_VERSION,
    STOP_REPLICA_VERSION,
    UPDATE_METADATA_VERSION,
    Propagator,
    repeatable,
)
from pykraft.gate import Gate, NoResponseError, is_sequel
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.message import Message
from pykraft.protocol.messages.leader_and_isr_response import LeaderAndIsrResponseData
from pykraft.protocol.messages.stop_replica_response import StopReplicaResponseData
from pykraft.protocol.messages.update_metadata_response import UpdateMetadataResponseData
from pykraft.security.client import ClientSecurity
from pykraft.server.migration.broker_errors import BrokerErrors, ControlResponse, is_rejected_full
from pykraft.server.migration.kept_requests import KeptRequests
from pykraft.server.migration.request_batches import Batch, Queued
from pykraft.server.scheduler import Scheduling
from pykraft.server.services import MetadataWriter
from pykraft.transport import FrameError, connect
from pykraft.zookeeper.port import Session, SessionState

log = logging.getLogger(__name__)

QUEUED_REQUESTS_MAX = 1_000
UNSENT_PARTS_MAX = 1_000
"""The maximum number of metadata updates that wait to be turned into requests to brokers.

Beyond that, the incremental updates are dropped, and every broker gets the full metadata instead.
"""

PARTITIONS_PER_STEP_MAX = 1_000
"""The number of changed partitions for which requests are built before other tasks run."""
BATCHES_PER_STEP_MAX: Final = 20
MISSED_DELETIONS_MAX = 10_000
"""The most topics with unconfirmed replica deletions remembered per broker; beyond that the oldest are dropped."""

LARGE_REQUESTS_MAX: Final = 8
"""A soft limit on the number of large requests in flight to brokers.

Their frames are slow to copy, and stay in memory until the response arrives. A request stops counting after
LARGE_REQUEST_TURN_MS, even without a response.
"""
LARGE_REQUEST_TURN_MS: Final = 250
"""How long a large request without a response counts towards LARGE_REQUESTS_MAX."""

RETRY_PAUSE_MS = 100
IDLE_CONNECTION_MS: Final = 1_000
"""The idle time after which a connection may have been closed by the broker."""


class BrokerConnection(Protocol):
    """A connection to a broker."""

    async def ask[ResponseT: Message](self, request: Message, version: int, response: type[ResponseT]) -> ResponseT:
        """Send a request and return its response, like `pykraft.transport.Connection.ask`."""


type Connect = Callable[..., AbstractAsyncContextManager[BrokerConnection]]
"""A function that opens a connection to a broker, such as `pykraft.transport.connect`."""


@dataclass(eq=False)
class _Channel:
    broker_id: int
    epoch: int
    endpoint: Endpoint
    errors: BrokerErrors
    queue: deque[Queued] = field(default_factory=deque)
    needs_full: bool = True
    is_waiting_for_full: bool = False
    """Whether the broker is connected and waiting for the full metadata, which is built only on demand."""
    full_position: int = -1
    """The sequence number of the last full metadata, which supersedes all changes up to that number."""
    dropped_position: int = -1
    """The sequence number of the last change dropped from the queue. The broker needs full metadata that
    includes it.
    """
    lacks_response: bool = False
    wake: trio.Event = field(default_factory=trio.Event)
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)

    def takes(self, batch: Batch) -> bool:
        return batch.is_full or (not self.needs_full and batch.position > self.full_position)

    def put(self, batch: Batch, requests: list[Queued]) -> None:
        if not self.takes(batch):
            return
        if batch.is_full:
            self.needs_full = batch.position < self.dropped_position
            self.is_waiting_for_full, self.full_position = False, batch.position
        elif len(self.queue) + len(requests) > QUEUED_REQUESTS_MAX:
            self.drop_changes(batch.position)
            log.info("Broker %d is too far behind: it gets all metadata instead of its queued requests", self.broker_id)
            return
        self.queue.extend(requests)
        self.wake.set()

    def put_before_full(self, requests: list[Queued]) -> None:
        """Queue requests that the broker must answer before its full metadata is built."""
        self.queue.extend(requests)
        self.is_waiting_for_full = False
        self.wake.set()

    def drop_changes(self, position: int) -> None:
        """Drop the queued incremental updates, and mark the broker as needing the full metadata.

        `position` is the sequence number of the latest change. Full metadata that is already queued is kept.
        """
        self.queue = deque(each for each in self.queue if each.position == self.full_position)
        self.needs_full, self.dropped_position = True, position
        self.wake.set()

    def resend_everything(self) -> None:
        self.queue.clear()
        self.needs_full = True
        self.wake.set()


type _Unbuilt = tuple[Batch, list[_Channel]]
"""A metadata update that still has to be turned into requests, with the broker channels that should receive it."""


class BrokerChannels:
    """Keeps a channel for each registered, unfenced ZooKeeper-mode broker and feeds it from the image's changes.

    Each change must be published before the writer's image changes again. `zookeeper` is the controller's session.
    """

    def __init__(
        self,
        propagator: Propagator,
        writer: MetadataWriter,
        request_timeout_ms: int = 30_000,
        gate: Gate | None = None,
        security: ClientSecurity | None = None,
        connect: Connect = connect,
        zookeeper: Session | None = None,
    ) -> None:
        self._security = security
        self._protocol = SecurityProtocol.PLAINTEXT if security is None else security.protocol
        self._propagator = propagator
        self._as_kafka = propagator.differences.as_kafka
        self._writer = writer
        self._request_timeout_ms = request_timeout_ms
        self._client_id = str(propagator.controller_id)
        self._gate = gate
        self._connect = connect
        self._zookeeper = None if self._as_kafka(Difference.ZOOKEEPER_FIRST) else zookeeper
        self._channels: dict[int, _Channel] = {}
        self._kept: dict[int, KeptRequests] = {}
        self._zk_controller_epoch = -1
        self._position = 0
        """The sequence number of the latest change; each part of a large change has its own."""
        self._missed = MissedDeletions(MISSED_DELETIONS_MAX)
        self._unsent: deque[_Unbuilt] = deque()
        self._paused_from_offset: int | None = None
        self._held: deque[_Unbuilt] = deque()
        self._more = trio.Event()
        self._large_requests = trio.Semaphore(LARGE_REQUESTS_MAX)
        self._nursery: trio.Nursery | None = None
        self._is_stopping = False

    def undeleted_replicas(self, image: MetadataImage, broker_id: int) -> Iterator[Replica]:
        """Yield the replicas whose deletion a broker has not acknowledged.

        Replicas of deleted topics come first, followed by replicas that were moved away.
        """
        return self._missed.unconfirmed(broker_id)

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run the channels until cancelled."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            task_status.started()
            try:
                await self._build_batches()
            finally:
                self._is_stopping = True

    # -- changes -------------------------------------------------------------------------------------------------

    def publish_full(self, image: MetadataImage, zk_controller_epoch: int) -> None:
        """Send the full metadata to every broker, replacing the queued requests.

        This is called after the node has claimed the controller role in ZooKeeper.
        """
        self._zk_controller_epoch = zk_controller_epoch
        self._unsent.clear()
        self._held.clear()
        self._kept.clear()
        self._sync(image)
        for channel in self._channels.values():
            channel.resend_everything()
        self._add_full(image)  # A later image might have to wait for ZooKeeper.

    def publish_delta(self, image: MetadataImage, delta: MetadataDelta, zk_controller_epoch: int) -> None:
        """Send a change to the brokers; a broker that appeared with this change gets all metadata."""
        changed = [self._channels[broker_id] for broker_id in delta.brokers if broker_id in self._channels]
        self._unsent.extend(self._batches(image, delta, delta.parts(PARTITIONS_PER_STEP_MAX), zk_controller_epoch))
        for channel in changed:
            if _is_registered(image, channel) and not self._is_open(channel):
                self._keep_requests(channel)
        if len(self._unsent) > UNSENT_PARTS_MAX:
            log.info("Too many changes wait to be sent: every broker gets all metadata instead")
            self._unsent = deque(each for each in self._unsent if each[0].is_full)
            self._kept.clear()
            for channel in self._channels.values():
                channel.drop_changes(self._position)
        self._more.set()

    def pause_from(self, offset: int | None) -> None:
        """Hold back the requests that include changes at or after this metadata offset. None resumes sending."""
        self._paused_from_offset = offset
        self._more.set()

    def hold_delta(self, image: MetadataImage, delta: MetadataDelta, zk_controller_epoch: int) -> None:
        """Keep a metadata change for the brokers, but do not send it until `release_held` is called."""
        self._held.extend(self._batches(image, delta, [delta], zk_controller_epoch))

    def release_held(self, *, is_lost: bool) -> None:
        """Queue the oldest metadata change that was held back from the brokers, or drop it if `is_lost` is set."""
        batch, channels = self._held.popleft()
        if not is_lost and not batch.is_empty:
            self._unsent.append((batch, channels))
            self._more.set()

    def stop_all(self) -> None:
        """Close every channel: this node is not the controller any more."""
        self._paused_from_offset = None
        self._unsent.clear()
        self._held.clear()
        self._kept.clear()
        for broker_id in list(self._channels):
            self._remove(broker_id)
        self._missed = MissedDeletions(MISSED_DELETIONS_MAX)

    def _batches(
        self, image: MetadataImage, delta: MetadataDelta, parts: Iterable[MetadataDelta], zk_controller_epoch: int
    ) -> Iterator[_Unbuilt]:
        """Record a metadata change, and yield a batch of broker requests for each of its `parts`.

        `image` is the metadata after the change.
        """
        self._zk_controller_epoch = zk_controller_epoch
        self._sync(image)
        channels = list(self._channels.values())
        for part in parts:
            self._position += 1
            if not self._as_kafka(Difference.RECREATED_TOPIC):
                self._missed.on_change(image, part, self._position)
            needs_all = self._propagator.needs_all_topics(image, part)
            excerpt = ImageExcerpt.with_all_topics(image) if needs_all else ImageExcerpt.of_change(image, part)
            yield Batch(self._position, zk_controller_epoch, excerpt, part), channels
        if returned := self._propagator.no_longer_offline(image, delta):
            excerpt = ImageExcerpt.unchanged_of_brokers(image, delta, returned)
            if excerpt.topics_by_id:
                yield Batch(self._position, zk_controller_epoch, excerpt, MetadataDelta(), is_refresh=True), channels

    def _add_full(self, image: MetadataImage) -> None:
        """Queue one batch with the full metadata of `image` for all brokers that need it, after the pending changes.

        Brokers with queued requests are left out for now, because a queued LeaderAndIsr can still cancel a pending
        StopReplica. So are the brokers that get their kept requests first.
        """
        needy = (each for each in self._channels.values() if each.needs_full and not each.queue)
        channels = [each for each in needy if _is_registered(image, each) and not self._gets_kept_first(each)]
        if not channels:
            return
        missed = {channel.broker_id: self._missed.of_broker(image, channel.broker_id) for channel in channels}
        excerpt = ImageExcerpt.with_all_topics(image)
        self._unsent.append((Batch(self._position, self._zk_controller_epoch, excerpt, None, missed), channels))
        self._more.set()

    # -- the requests of fenced brokers --------------------------------------------------------------------------

    def _keep_requests(self, channel: _Channel) -> None:
        """Keep the unanswered requests of a channel that the latest change has closed.

        A channel that lacked its full metadata has missed changes, so it only gives back what was kept earlier.
        """
        if not channel.needs_full:
            self._kept[channel.broker_id] = KeptRequests(channel.epoch, channel.full_position, self._position)
        if (kept := self._kept.get(channel.broker_id)) is not None:
            kept.put_first(channel.queue, is_first_sent=channel.lacks_response)

    def _add_to_kept(self, batch: Batch, built: Mapping[int, list[Queued]]) -> None:
        for broker_id, kept in list(self._kept.items()):
            if kept.takes(batch):
                kept.put(batch, built.get(broker_id, []))
                if len(kept.requests) > QUEUED_REQUESTS_MAX:
                    log.info("Broker %d is too far behind: the requests up to its fencing are dropped", broker_id)
                    del self._kept[broker_id]

    def _gets_kept_first(self, channel: _Channel) -> bool:
        """Return whether a returned broker has kept requests, and its full metadata would wait for ZooKeeper."""
        kept = self._kept.get(channel.broker_id)
        if kept is None or not kept.is_pending or self._paused_from_offset is None:
            return False
        has_full_from_before_pause = any(batch.is_full and channel in channels for batch, channels in self._unsent)
        return not has_full_from_before_pause

    def _queue_kept_requests(self) -> None:
        for broker_id, kept in self._kept.items():
            channel = self._channels.get(broker_id)
            if channel is not None and kept.requests and self._gets_kept_first(channel):
                channel.put_before_full(kept.take())

    # -- building ------------------------------------------------------------------------------------------------

    @property
    def _is_full_due(self) -> bool:
        is_wanted = any(
            each.is_waiting_for_full and not self._gets_kept_first(each) for each in self._channels.values()
        )
        return is_wanted and not any(batch.is_full for batch, _ in self._unsent)

    @property
    def _may_build_oldest(self) -> bool:
        if not self._unsent:
            return False
        batch, _ = self._unsent[0]
        return self._paused_from_offset is None or batch.image.offset < self._paused_from_offset

    async def _build_batches(self) -> None:
        """Build the requests batch by batch, in the order of the changes, so that other work is done in between."""
        while True:
            await self._more.wait()
            self._more = trio.Event()
            self._queue_kept_requests()
            while self._may_build_oldest or self._is_full_due:
                await self._writer.read(self._add_full_if_due, Scheduling.LOW_PRIORITY)
                if self._may_build_oldest:
                    await self._build_some()
                    self._queue_kept_requests()
                elif self._is_full_due:  # The image has another incarnation of the broker, or a claim has intervened.
                    await trio.sleep(RETRY_PAUSE_MS / 1000)

    def _add_full_if_due(self, image: MetadataImage) -> None:
        if self._is_full_due:
            self._add_full(image)

    async def _build_some(self) -> None:
        """Build the requests of several queued batches, up to BATCHES_PER_STEP_MAX and PARTITIONS_PER_STEP_MAX.

        Building one batch per step could not keep up with a busy writer.
        """
        partitions = 0
        for _ in range(BATCHES_PER_STEP_MAX):
            if not self._may_build_oldest or partitions >= PARTITIONS_PER_STEP_MAX:
                return
            partitions += self._unsent[0][0].partition_count
            await self._build_oldest()

    async def _build_oldest(self) -> None:
        batch, channels = oldest = self._unsent[0]
        targets = {each.broker_id: each for each in channels if self._is_open(each) and each.takes(batch)}
        broker_ids = [*targets, *(broker_id for broker_id, kept in self._kept.items() if kept.takes(batch))]
        built = await batch.build(self._propagator, broker_ids) if broker_ids else {}
        if self._unsent and self._unsent[0] is oldest:  # The batch may have been dropped meanwhile.
            self._unsent.popleft()
            self._add_to_kept(batch, built)
            for channel in filter(self._is_open, targets.values()):
                channel.put(batch, built.get(channel.broker_id, []))
                if batch.is_full:
                    self._kept.pop(channel.broker_id, None)

    # -- channels ------------------------------------------------------------------------------------------------

    def _sync(self, image: MetadataImage) -> None:
        zk_brokers = {broker.id: broker for broker in image.brokers.values() if broker.is_migrating_zk_broker}
        wanted = {id_: broker for id_, broker in zk_brokers.items() if not broker.fenced}
        self._missed.set_brokers(zk_brokers.values(), self._position)
        for broker_id, kept in list(self._kept.items()):
            if broker_id not in zk_brokers or zk_brokers[broker_id].epoch != kept.epoch:
                del self._kept[broker_id]
        for broker_id, channel in list(self._channels.items()):
            broker = wanted.get(broker_id)
            if broker is None or broker.epoch != channel.epoch or self._endpoint(broker) != channel.endpoint:
                self._remove(broker_id)
        for broker_id, broker in wanted.items():
            if broker_id not in self._channels:
                self._add(broker)

    def _add(self, broker: BrokerRegistration) -> None:
        if self._is_stopping:
            return  # A cancelled writer finishes its append, and can publish it after the nursery has closed.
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
        channel = self._channels[broker.id] = _Channel(broker.id, broker.epoch, endpoint, BrokerErrors(broker.id))
        channel.needs_full = not self._as_kafka(Difference.STRAY_REPLICA)
        assert self._nursery is not None, "run() comes before publish"
        self._nursery.start_soon(self._run_channel, channel, name=f"channel to broker {broker.id}")

    def _remove(self, broker_id: int) -> None:
        self._channels.pop(broker_id).scope.cancel()

    def _is_open(self, channel: _Channel) -> bool:
        return self._channels.get(channel.broker_id) is channel

    def _endpoint(self, broker: BrokerRegistration) -> Endpoint | None:
        endpoint = broker.listener(self._propagator.listener)
        return endpoint if endpoint is not None and endpoint.security_protocol == self._protocol else None

    # -- sending -------------------------------------------------------------------------------------------------

    @property
    def _lacks_zookeeper(self) -> bool:
        return self._zookeeper is not None and not self._zookeeper.connected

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
                    await self._pause(channel, error)

    async def _pause(self, channel: _Channel, error: Exception) -> None:
        """Log a connection error, and wait before reconnecting.

        If the broker may still be blocked on the last request, also wait until ZooKeeper is back.
        """
        is_closed_by_rule = isinstance(error.__cause__, NoResponseError) and error.__cause__.closes
        may_hold_a_thread = channel.lacks_response and not is_closed_by_rule
        awaits_zookeeper = may_hold_a_thread and self._lacks_zookeeper
        log.info(
            "Channel to broker %d at %s:%d: %s; trying again %s",
            channel.broker_id,
            channel.endpoint.host,
            channel.endpoint.port,
            str(error) or type(error).__name__,
            "when ZooKeeper is back" if awaits_zookeeper else f"in {RETRY_PAUSE_MS} ms",
        )
        await trio.sleep(RETRY_PAUSE_MS / 1000)
        if may_hold_a_thread and self._zookeeper is not None and self._lacks_zookeeper:
            async for status in self._zookeeper.changes():
                if status.state is SessionState.CONNECTED:
                    break

    async def _serve(self, channel: _Channel, connection: BrokerConnection) -> None:
        """Send a channel's queued requests, one at a time. Return when an idle connection should be replaced."""
        while True:
            while channel.queue:
                await self._send_oldest(channel, connection)
            if channel.needs_full:
                channel.is_waiting_for_full = True
                self._more.set()
            idle_since_s, channel.wake = trio.current_time(), trio.Event()
            await channel.wake.wait()
            was_idle = trio.current_time() - idle_since_s > IDLE_CONNECTION_MS / 1000
            if was_idle and self._lacks_zookeeper:
                return  # A request has only one attempt now, which a closed connection must not use up.

    async def _send_oldest(self, channel: _Channel, connection: BrokerConnection) -> None:
        """Send a channel's oldest request. It stays in the queue until the broker has responded."""
        oldest = channel.queue[0]
        has_ended = await self._begin_large_request() if oldest.is_large else trio.Event()
        try:
            if channel.queue and channel.queue[0] is oldest:
                await self._exchange(channel, connection, oldest)
        finally:
            has_ended.set()

    async def _exchange(self, channel: _Channel, connection: BrokerConnection, queued: Queued) -> None:
        request = queued.request
        if channel.lacks_response and not self._as_kafka(Difference.DELETION_REQUESTS):
            request = repeatable(request)
        version, response_class = _VERSIONS_AND_RESPONSES[request.API_KEY]
        await trio.lowlevel.checkpoint_if_cancelled()  # A task that was already woken outlives its closed channel.
        self._missed.on_sent(channel.broker_id, request, queued.position)
        channel.lacks_response = True
        token = is_sequel.set(queued.is_sequel)
        try:
            with trio.fail_after(self._request_timeout_ms / 1000):
                response = await connection.ask(request, version, response_class)
        finally:
            is_sequel.reset(token)
        await trio.lowlevel.checkpoint_if_cancelled()
        channel.lacks_response = False
        self._missed.on_response(channel.broker_id, request, response, queued.position)
        sequel = None if response.error_code else queued.sequel
        if is_rejected_full(request, response) and not self._as_kafka(Difference.STRAY_REPLICA):
            sequel = queued.as_sequel()
        else:
            channel.errors.log_response(request, response, replaces_full=queued.replaces_full)
        if channel.queue and channel.queue[0] is queued:
            channel.queue.popleft()
            if sequel is not None:
                channel.queue.appendleft(sequel)

    async def _begin_large_request(self) -> trio.Event:
        """Wait for one of the LARGE_REQUESTS_MAX slots, and return an event that releases the slot early."""

        async def end_turn() -> None:
            with trio.move_on_after(LARGE_REQUEST_TURN_MS / 1000):
                await has_ended.wait()
            self._large_requests.release()

        assert self._nursery is not None
        has_ended = trio.Event()
        await self._large_requests.acquire()
        self._nursery.start_soon(end_turn)
        return has_ended


def _is_registered(image: MetadataImage, channel: _Channel) -> bool:
    broker = image.brokers.get(channel.broker_id)
    return broker is not None and broker.epoch == channel.epoch


_VERSIONS_AND_RESPONSES: Final[dict[int, tuple[int, type[ControlResponse]]]] = {
    ApiKey.LEADER_AND_ISR: (LEADER_AND_ISR_VERSION, LeaderAndIsrResponseData),
    ApiKey.UPDATE_METADATA: (UPDATE_METADATA_VERSION, UpdateMetadataResponseData),
    ApiKey.STOP_REPLICA: (STOP_REPLICA_VERSION, StopReplicaResponseData),
}
"""Maps each control API to the version that is sent and to its response class."""
