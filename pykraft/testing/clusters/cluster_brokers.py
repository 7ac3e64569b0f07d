"""Access to the thread, metadata, replicas and groups of a cluster's brokers, for faults, waits and checks."""

from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import suppress
from typing import Any, Final

import trio

from pykraft.broker.broker import SimulatedBroker, clients_of, join, server_of
from pykraft.broker.context import BrokerServices
from pykraft.broker.groups.coordinator import GroupCoordinator
from pykraft.broker.groups.shard import AnyGroup
from pykraft.broker.network.connection import Observer
from pykraft.broker.network.listener import BrokerListener
from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.state import BrokerState
from pykraft.broker.transactions.coordinator import TransactionCoordinator
from pykraft.common import real_time
from pykraft.common.topic_names import INTERNAL_TOPICS
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import TopicImage, TopicPartition
from pykraft.faults.changes import check_timeout
from pykraft.faults.errors import FaultError
from pykraft.protocol.messages.offset_commit_value import OffsetCommitValue
from pykraft.testing.clusters.cluster_layout import BrokerSpec
from pykraft.testing.errors import ControllerError, WaitTimeoutError

POLL_S_MIN: Final = 0.001
POLL_S_MAX: Final = 0.02


class NotYetError(Exception):
    """The condition of a wait is not met yet. The message describes the current state."""


class ClusterBrokers:
    """The simulated brokers of a cluster, which share one thread.

    `by_id` is replaced, never mutated, so any thread may read it. `build` creates a broker of a Kafka release.
    """

    def __init__(self, build: Callable[[BrokerSpec, str], SimulatedBroker], places: list[BrokerSpec], release: str):
        self.release = release
        self.by_id = {each.broker_id: build(each, release) for each in places}
        self.last_groups: list[str] = []
        """The latest description of each consumer group, kept for a report after the cluster has stopped."""
        self.removed_groups: list[str] = []
        """A warning for each consumer group that still had members at the last `reset(data=True)`."""
        self._build = build
        self._observer: Observer | None = None

    def __iter__(self) -> Iterator[SimulatedBroker]:
        return iter(self.by_id.values())

    def __getitem__(self, broker_id: int) -> SimulatedBroker:
        """Return the broker with this id. Raises FaultError if there is none."""
        if isinstance(broker_id, bool) or broker_id not in self.by_id:
            raise FaultError(f"{broker_id!r} is not a broker of this cluster: it has {list(self.by_id)}")
        return self.by_id[broker_id]

    def call[T](self, function: Callable[..., T], *arguments: Any) -> T:
        """Call a function in the brokers' thread."""
        return server_of(next(iter(self))).in_thread().call(function, *arguments)

    def wait[T](self, awaited: str, look: Callable[[], T], timeout_s: float) -> T:
        """Call `look` in the brokers' thread until it does not raise NotYetError, and return its result.

        Raises WaitTimeoutError, and ControllerError if a broker has failed or the cluster has stopped.
        """
        check_timeout(timeout_s)
        deadline_s, pause_s = real_time.monotonic() + timeout_s, POLL_S_MIN
        while True:
            begun_s = real_time.monotonic()
            try:
                return self.call(look)
            except trio.RunFinishedError:
                raise ControllerError("the cluster has stopped; start() starts it again") from None
            except NotYetError as instead:
                if failures := [broker.failure for broker in self if broker.failure]:
                    raise ControllerError(failures[0]) from None
                if begun_s >= deadline_s:
                    raise WaitTimeoutError(
                        f"timed out after {timeout_s:g} s waiting for {awaited}: {instead}"
                    ) from None
            real_time.sleep(max(pause_s, real_time.monotonic() - begun_s))  # A slow `look` must not starve brokers.
            pause_s = min(2 * pause_s, POLL_S_MAX)
            with suppress(RuntimeError):  # Not a worker thread of trio.
                trio.from_thread.check_cancelled()

    def start(self, task: Callable[..., Awaitable[object]]) -> None:
        """Start a trio task in the brokers' thread, and block until it calls `task_status.started()`."""
        server_of(next(iter(self))).in_thread().start(task)

    def add(self, place: BrokerSpec, release: str | None) -> SimulatedBroker:
        """Start another broker, and return it once it listens."""
        broker = self._build(place, release or self.release)
        clients_of(broker).listener.observer = self._observer
        join(broker, next(iter(self)))
        self.by_id = {**self.by_id, broker.broker_id: broker}
        return broker

    def remove(self, broker_id: int) -> None:
        """Forget a broker that has stopped."""
        self.by_id = {key: each for key, each in self.by_id.items() if key != broker_id}

    def observe(self, observer: Observer | None) -> None:
        """Register `observer` to be called in the brokers' thread with each completed request. None unregisters it.

        Raises FaultError on an attempt to register a second observer.
        """
        if observer is not None and self._observer is not None:
            raise FaultError("the cluster is in a chaos run already: end that first")
        self._observer = observer
        for each in self:
            clients_of(each).listener.observer = observer

    # -- in the brokers' thread --------------------------------------------------------------------------------------

    def serving(self) -> list[BrokerListener]:
        """Return the listeners of the brokers that are running and unfenced."""
        return [clients_of(each).listener for each in self if server_of(each).state.is_serving]

    def image(self) -> MetadataImage:
        """Return the latest metadata that any broker has."""
        return self.newest().image

    def newest(self) -> BrokerState:
        """Return the broker with the latest metadata. Any thread may call this."""
        states = [server_of(each).state for each in self]
        if any(each.is_zk_broker for each in states):  # The others may have the log of a migration that is over.
            states = [each for each in states if each.is_serving] or states
        return max(states, key=_recency)

    def topic(self, name: str) -> TopicImage | None:
        """Return a topic from the latest metadata that any broker has, or None if it does not exist."""
        return self.image().topics_by_name.get(name)

    def is_frozen(self, broker_id: int) -> bool:
        """Return whether a broker handles no request because of the fault `freeze`."""
        return clients_of(self[broker_id]).listener.faults.current.is_frozen

    def leaders_of(self, name: str) -> list[SimulatedPartition]:
        """Return the leaders of a topic's partitions, or an empty list for an unknown topic. Raises NotYetError."""
        if (topic := self.topic(name)) is None:
            return []
        leaders = []
        for index in sorted(topic.partitions):
            if (leader := self.leader_of(TopicPartition(topic.id, index))) is None:
                raise NotYetError(f"{name}-{index} has no running leader")
            leaders.append(leader)
        return leaders

    def require_settled(self, name: str) -> None:
        """Raise NotYetError while a topic has unreplicated records, or lacks the marker of an ended transaction."""
        for leader in self.leaders_of(name):
            if leader.log.high_watermark < leader.log.end_offset:
                raise NotYetError(f"the last records of {leader} are not replicated")
        for services in self._running():
            for transactional_id, each in services.part(TransactionCoordinator).transactions():
                if each.is_prepared and any(topic == name for topic, _ in each.partitions):
                    raise NotYetError(f"the transaction of {transactional_id!r} has ended, and {name} lacks its marker")

    def empty_topics(self) -> dict[TopicPartition, int]:
        """Delete the records of all topics but Kafka's own, and return the new start offsets. Raises NotYetError."""
        topics = [topic for name, topic in self.image().topics_by_name.items() if name not in INTERNAL_TOPICS]
        for topic in topics:
            self.require_settled(topic.name)
        leaders = {TopicPartition(t.id, leader.index): leader for t in topics for leader in self.leaders_of(t.name)}
        for leader in leaders.values():
            leader.delete_before(leader.log.high_watermark)
        return {key: leader.log.start_offset for key, leader in leaders.items()}

    def require_deleted(self, start_offsets: Mapping[TopicPartition, int]) -> None:
        """Raise NotYetError if a replica still has records below its partition's offset in `start_offsets`.

        Such a replica would serve the deleted records if it became the leader.
        """
        for broker in self:
            for key, replica in _replicas(broker).items():
                if replica.log.start_offset < start_offsets.get(key, 0):
                    raise NotYetError(f"broker {broker.broker_id} still has the old records of {replica}")

    def _running(self) -> list[BrokerServices]:
        return [services for each in self if each.running and (services := clients_of(each).services)]

    def leader_of(self, key: TopicPartition) -> SimulatedPartition | None:
        """Return the running leader of a partition in the latest epoch that any broker knows."""
        found = [each for broker in self if broker.running and (each := _replicas(broker).get(key)) is not None]
        epoch = max((each.state.leader_epoch for each in found), default=-1)
        return next((each for each in found if each.is_leader and each.state.leader_epoch == epoch), None)

    def leaders(self) -> dict[TopicPartition, SimulatedPartition]:
        """Return the leader of each partition that has one."""
        keys = dict.fromkeys(key for broker in self for key in _replicas(broker))
        return {key: leader for key in keys if (leader := self.leader_of(key)) is not None}

    def groups(self) -> list[tuple[AnyGroup, Mapping[tuple[str, int], OffsetCommitValue]]]:
        """Return the consumer groups of all running coordinators, each with its committed offsets."""
        by_metadata = sorted(self._running(), key=lambda each: _recency(each.broker))  # A stale coordinator loses.
        coordinators = [each.part(GroupCoordinator) for each in by_metadata]
        found = {group.id: (group, each) for each in coordinators for group in each.groups()}
        return [(group, each.shard(group.id).offsets.committed(group.id)) for group, each in found.values()]


def _recency(broker: BrokerState) -> tuple[bool, int]:
    """Order brokers by the age of their metadata. The log is ahead of what the controller sends to other brokers."""
    return (False, broker.zk_replicas.metadata.number) if broker.is_zk_broker else (True, broker.image.offset)


def _replicas(broker: SimulatedBroker) -> dict[TopicPartition, SimulatedPartition]:
    return clients_of(broker).replicas.partitions
