"""The shards of a coordinator: one for each partition of its topic that the broker leads."""

from collections.abc import Callable, Iterator
from typing import Protocol

from pykraft.broker.context import BrokerServices
from pykraft.broker.coordinator.records import partition_for
from pykraft.broker.coordinator.state_partition import StatePartition
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.errors import ErrorCode


class Unloadable(Protocol):
    """The interface of a coordinator shard, which holds the state of one partition of the coordinator's topic."""

    def unload(self) -> None:
        """Fail the pending requests, so that their clients look for the new coordinator."""


class CoordinatorRuntime[ShardT: Unloadable]:
    """Loads and unloads a coordinator's shards as the broker gains and loses leadership of their partitions.

    `load` builds a shard from the records of its partition. It is synchronous, so clients never see a load in progress.
    Iterating yields the loaded shards.
    """

    def __init__(self, services: BrokerServices, topic: str, load: Callable[[StatePartition], ShardT]) -> None:
        self._services, self._topic, self._load = services, topic, load
        self._shards: dict[int, tuple[StatePartition, ShardT]] = {}
        services.replicas.watch_leadership(self._on_leadership)

    def __iter__(self) -> Iterator[ShardT]:
        return iter([shard for _, shard in self._shards.values()])

    def shard(self, key: str) -> ShardT:
        """Return the shard that owns a group id or a transactional id, even if the id is new.

        Raises ApiError NOT_COORDINATOR.
        """
        topic = self._services.image.topics_by_name.get(self._topic)
        loaded = None if topic is None else self._shards.get(partition_for(key, len(topic.partitions)))
        if loaded is None:
            raise ApiError(ErrorCode.NOT_COORDINATOR, "This is not the correct coordinator.")
        return loaded[1]

    def _on_leadership(self, topic: str, index: int, leader_epoch: int | None) -> None:
        if topic != self._topic:
            return
        if leader_epoch is None and index in self._shards:
            partition, shard = self._shards.pop(index)
            partition.unload()
            shard.unload()
        elif leader_epoch is not None and index not in self._shards:
            partition = StatePartition(self._services, topic, index)
            self._shards[index] = partition, self._load(partition)
