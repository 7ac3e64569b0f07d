"""A simulated broker that runs the real replica and fetch session code over a simulated network."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from pykraft.broker.controller_client.identity import BrokerIdentity
from pykraft.broker.replication.fetch_session import FetchSession, fetch_response
from pykraft.broker.replication.follower_session import FollowerSession
from pykraft.broker.replication.isr import alter_partition_request
from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.replication.partition_read import Fetcher
from pykraft.broker.replication.replica_manager import ReplicaManager
from pykraft.broker.replication.replica_reports import RETRY_BACKOFF_S, IsrChanges
from pykraft.broker.replication.session_cache import FetchSessionCache
from pykraft.broker.state import BrokerState
from pykraft.client.metadata_log import REPLICA_STATE_SINCE
from pykraft.core.controller.alter_partition import alter_partition
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import TopicPartition
from pykraft.protocol.api import ApiKey, release_apis
from pykraft.protocol.messages.broker_registration_request import Feature
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.protocol.messages.fetch_response import FetchResponseData
from pykraft.protocol.uuids import random_uuid
from pykraft.simulator.replication.controller import CLUSTER_ID, TOPIC, Controller
from pykraft.simulator.replication.invariants import PartitionInvariants
from pykraft.simulator.replication.world import Task, World

type Reply = Callable[[FetchResponseData | None], None]
"""Called with the response to a Fetch, or with None if its connection has broken."""

TIMEOUT_MS: Final = 200
"""How long a broker waits for an AlterPartition response before it treats the request as lost."""


class Broker:
    """A simulated broker that keeps its logs across restarts.

    To inject a fault, set an attribute and call `wake`: `is_paused` stops replication, `is_cut_off` disconnects the
    controller, `is_behind` stops metadata updates, and `unreachable` has the brokers that it cannot reach.
    """

    def __init__(
        self,
        broker_id: int,
        world: World,
        release: str,
        config: ControllerConfig,
        controller: Controller,
        peers: Mapping[int, Broker],
        invariants: Mapping[int, PartitionInvariants],
    ) -> None:
        self.id, self.world, self.peers = broker_id, world, peers
        self.is_running = self.is_paused = self.is_cut_off = self.is_behind = False
        self.unreachable: set[int] = set()
        self.state = BrokerState(broker_id, CLUSTER_ID, ("", 0), release=release)
        self.replicas = ReplicaManager(self.state, config, world.now_s)
        self.replicas.storage.wall_time_ms = world.wall_time_ms
        self.on_start: Callable[[], None] = lambda: None
        self.fetch_version = release_apis(release)[ApiKey.FETCH].max_version
        self._alter_version = release_apis(release)[ApiKey.ALTER_PARTITION].max_version
        self.controller, self._invariants = controller, invariants
        self._features = [Feature(each.name, each.min_version, each.max_version) for each in config.release.features]
        self._links: dict[int, _Link] = {}
        self._waiting: dict[FetchSession, None] = {}
        self.has_published = self._is_altering = False
        self.identity = self._new_identity()
        self._sessions = FetchSessionCache(self.replicas, 0, world.random)

    def _new_identity(self) -> BrokerIdentity:
        directory = self.id.to_bytes(8) * 2
        return BrokerIdentity(self.id, CLUSTER_ID, self._features, random_uuid(self.world.random), directory, ("b", 1))

    @property
    def image(self) -> MetadataImage:
        """The broker's metadata."""
        return self.state.metadata_log.image

    def replica(self, index: int) -> SimulatedPartition | None:
        """Return the broker's replica of a partition, if it has one."""
        return self.replicas.partitions.get(TopicPartition(self.replicas.topic_ids.get(TOPIC, b""), index))

    def check(self) -> None:
        """Check the invariants of all replicas."""
        for replica in self.replicas.partitions.values():
            self._invariants[replica.index].check(self.id, replica)

    # -- starting and stopping -----------------------------------------------------------------------------------

    def start(self, *, is_clean: bool = False) -> None:
        """Start the broker and register it as a new incarnation. It is unfenced once it has fetched the metadata."""
        previous_epoch, self.identity = self.identity.epoch if is_clean else -1, self._new_identity()
        self.controller.register(self.identity, previous_epoch)
        self.is_running, self.has_published, self._is_altering = True, False, False
        self._sessions = FetchSessionCache(self.replicas, self.world.random.choice((1, 100, 100)), self.world.random)
        self.replicas.on_earlier_isr_check = self._plan_isr_check
        self.on_start()
        self.fetch_metadata()

    def kill(self) -> None:
        """Stop the broker and close its connections, without a controlled shutdown."""
        self.is_running = False
        for session in list(self._waiting):
            session.stop_waiting()
        self.wake()
        self.replicas.stop()

    # -- the controller ------------------------------------------------------------------------------------------

    def fetch_metadata(self) -> None:
        """Schedule the replay of the controller's new metadata records after a network delay."""
        self.world.after(self.world.delay_ms(), partial(self._replay, len(self.controller.records)))

    def _replay(self, end_offset: int) -> None:
        image = self.image
        if not self.is_running or self.is_cut_off or self.is_behind or end_offset <= image.offset + 1:
            return
        for offset in range(image.offset + 1, end_offset):
            image.apply(self.controller.records[offset], offset, 1)
        delta = image.take_delta()
        if image.offset >= self.identity.epoch:
            had_published, self.has_published = self.has_published, True
            self.replicas.on_metadata(image, delta if had_published else None)
            self.check()
            self.wake()
            if not had_published:
                self.controller.heartbeat(self.identity)

    def _plan_isr_check(self) -> None:
        self.world.at(self.replicas.isr_check_s, self._check_isrs)

    def _check_isrs(self) -> None:
        if self.is_running and not self._is_altering and self.replicas.isr_check_s <= self.world.now_s():
            self._is_altering = True
            self.world.start(self._alter_isrs(self.identity))

    def _alter_isrs(self, identity: BrokerIdentity) -> Task:
        world, version = self.world, self._alter_version
        while (changes := IsrChanges(self.replicas)).sent:
            image, response = self.image, None
            request = alter_partition_request(self.id, identity.epoch, changes.sent, version, image)
            yield world.delay_ms()
            if not (self.is_cut_off or world.is_lost() or identity is not self.identity):
                response = self.controller.run(partial(alter_partition, request=request, api_version=version))
            yield world.delay_ms()
            if response is None or world.is_lost():
                yield TIMEOUT_MS
            elif self.is_running and identity is self.identity and not changes.complete(response):
                yield int(RETRY_BACKOFF_S * 1000)
            if not self.is_running or identity is not self.identity:
                return
            self.check()
        self._is_altering = False
        self.check()
        self._plan_isr_check()

    # -- Fetch ---------------------------------------------------------------------------------------------------

    def wake(self) -> None:
        """Open and close the connections to leaders, to match the broker's current replicas and faults."""
        sessions = self.replicas.sessions
        wanted = [
            leader
            for leader, session in sessions.items()
            if session.replicas and self.is_running and not self.is_paused and leader not in self.unreachable
        ]
        for leader in [each for each in self._links if each not in wanted]:
            self._links.pop(leader).close()
        for leader in wanted:
            if leader not in self._links:
                self._links[leader] = _Link(self, self.peers[leader], sessions[leader])

    def serve(self, request: FetchRequestData, fetcher: Fetcher, reply: Reply) -> Callable[[], None]:
        """Handle a Fetch request.

        Return a function that ends the request's wait early, as a closed connection would.
        """
        try:
            session = self._sessions.open(request, fetcher) if self.is_running and self.has_published else None
        except ApiError as error:
            reply(FetchResponseData(error_code=error.code))
            return lambda: None
        if session is None:
            reply(None)
            return lambda: None
        identity, session_id, epoch, is_done = self.identity, session.id, session.epoch, False

        def end_wait() -> None:
            if not is_done and session.epoch == epoch:
                session.stop_waiting()

        def finish() -> None:
            nonlocal is_done
            is_done = True
            self._waiting.pop(session, None)
            if (
                not self.is_running
                or identity is not self.identity
                or (session.id, session.epoch) != (session_id, epoch)
            ):
                reply(None)
                return
            reply(fetch_response(session.id, session.note_sent(session.finish(request.max_bytes))))
            if not session.id:
                session.close()

        session.begin(fetcher, request.min_bytes, lambda topic, index: None)
        self.check()
        if session.is_ready:
            finish()
        else:
            self._waiting[session] = None
            session.wait(partial(self.world.after, 0, finish))
            self.world.after(request.max_wait_ms, end_wait)
        return end_wait


class _Link:
    """A follower's connection to one leader, with one request at a time."""

    def __init__(self, follower: Broker, leader: Broker, session: FollowerSession) -> None:
        self._follower, self._leader, self._session, self._world = follower, leader, session, follower.world
        version = follower.fetch_version
        self._fetcher = Fetcher(version, follower.id, follower.identity.epoch if version >= REPLICA_STATE_SINCE else -1)
        self._is_closed = self._is_busy = self._is_interrupted = False
        self._end_wait: Callable[[], None] = lambda: None
        self._backoff_s = 0.0
        session.reset()
        session.on_news = self._interrupt
        self._world.after(0, self._send)

    def close(self) -> None:
        """Close the connection and drop any response in flight. The leader does not always notice."""
        self._is_closed = True
        if self._world.random.random() < 0.8:
            self._interrupt()

    def _interrupt(self) -> None:
        self._is_interrupted = True
        self._world.after(self._world.delay_ms(), self._end_wait if self._is_busy else self._send)

    def _send(self) -> None:
        if self._is_closed or self._is_busy:
            return
        if (request := self._session.next_request()) is None:
            self._world.at(self._session.retry_s, self._send)
        else:
            self._is_busy, self._is_interrupted = True, False
            self._world.after(self._world.delay_ms(), partial(self._arrive, request))

    def _arrive(self, request: FetchRequestData) -> None:
        if self._world.is_lost():
            self._reply(None)
        else:
            self._end_wait = self._leader.serve(request, self._fetcher, self._reply)
            if self._is_interrupted:
                self._end_wait()

    def _reply(self, response: FetchResponseData | None) -> None:
        self._world.after(self._world.delay_ms(), partial(self._receive, None if self._world.is_lost() else response))

    def _receive(self, response: FetchResponseData | None) -> None:
        session = self._session
        if self._is_closed:
            return
        if response is None or response.error_code:
            session.reset()
            self._backoff_s = session.settings.next_backoff_s(self._backoff_s)
            self._world.after(int(self._backoff_s * 1000), self._go_on)
            return
        self._backoff_s = 0
        for key in session.on_response(response):
            epoch, leader = session.replicas[key].state.leader_epoch, self._leader.replica(key.partition)
            if leader is not None and leader.is_leader and leader.state.leader_epoch == epoch:
                session.on_start_offset(key, epoch, leader.log.start_offset)
        self._follower.check()
        self._go_on()

    def _go_on(self) -> None:
        self._is_busy = False
        self._send()
