"""The brokers of a cluster as its faults and its verdict need them: their thread, their parts and their replicas."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Any, TypeVar

from pykraft.broker.broker import SimulatedBroker, clients_of, join, server_of
from pykraft.broker.groups.coordinator import GroupCoordinator
from pykraft.broker.groups.shard import AnyGroup
from pykraft.broker.network.connection import Observer
from pykraft.broker.network.listener import BrokerListener
from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.faults.errors import FaultError
from pykraft.image.model import TopicPartition
from pykraft.protocol.messages.offset_commit_value import OffsetCommitValue
from pykraft.testing.cluster_layout import BrokerPlace

T = TypeVar("T")


class ClusterBrokers:
    """`by_id` is replaced, never changed, so any thread may read it. `build` makes a broker of a release."""

    def __init__(self, build: Callable[[BrokerPlace, str], SimulatedBroker], places: list[BrokerPlace], release: str):
        self.release = release
        self.by_id = {each.broker_id: build(each, release) for each in places}
        self._build = build
        self._observer: Observer | None = None

    def __iter__(self) -> Iterator[SimulatedBroker]:
        return iter(self.by_id.values())

    def __getitem__(self, broker_id: int) -> SimulatedBroker:
        """Raises FaultError."""
        if isinstance(broker_id, bool) or broker_id not in self.by_id:
            raise FaultError(f"{broker_id!r} is not a broker of this cluster: it has {list(self.by_id)}")
        return self.by_id[broker_id]

    def call(self, function: Callable[..., T], *arguments: Any) -> T:
        """Call a function in the brokers' thread."""
        return server_of(next(iter(self))).in_thread().call(function, *arguments)

    def start(self, task: Callable[..., Awaitable[object]]) -> None:
        """Start a task in the brokers' thread, and return when it has reported that it has started."""
        server_of(next(iter(self))).in_thread().start(task)

    def add(self, place: BrokerPlace, release: str | None) -> SimulatedBroker:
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
        """Pass each request that ends at a broker to `observer`, in the brokers' thread. Raises FaultError."""
        if observer is not None and self._observer is not None:
            raise FaultError("the cluster is in a chaos run already: end that first")
        self._observer = observer
        for each in self:
            clients_of(each).listener.observer = observer

    # -- in the brokers' thread --------------------------------------------------------------------------------------

    def serving(self) -> list[BrokerListener]:
        """Return the listeners of the brokers that a readiness probe would accept."""
        return [clients_of(each).listener for each in self if each.running and not each.fenced]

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
        parts = (clients_of(broker).services for broker in self if broker.running)
        coordinators = [each.part(GroupCoordinator) for each in parts if each is not None]
        found = {group.id: (group, each) for each in coordinators for group in each.groups()}
        return [(group, each.shard(group.id).offsets.committed(group.id)) for group, each in found.values()]


def _replicas(broker: SimulatedBroker) -> dict[TopicPartition, SimulatedPartition]:
    return clients_of(broker).replicas.partitions
