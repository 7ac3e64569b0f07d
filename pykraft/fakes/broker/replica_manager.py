"""The replicas of a fake broker that serves clients. Source: ReplicaManager.scala."""

from __future__ import annotations

from typing import Final

import trio

from pykraft.fakes.broker.partition import SimulatedPartition
from pykraft.fakes.broker.state import BrokerState
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import TopicPartition
from pykraft.protocol.uuids import Uuid

TICK_S: Final = 0.01
"""How often the tasks that work on replicas poll for work."""
RETRY_BACKOFF_S: Final = 0.05


class ReplicaManager:
    """Holds the replicas, whose records outlive a restart of the broker.

    In KRaft mode they follow the metadata log. In ZooKeeper mode the handlers of the controller's requests have to
    change `partitions` and `topic_ids`. A follower that has not caught up for `lag_time_max_s` leaves the ISR.
    """

    def __init__(self, broker: BrokerState) -> None:
        self.lag_time_max_s = 0.3
        self.topic_ids: dict[str, Uuid] = {}
        self._broker = broker
        self._partitions: dict[TopicPartition, SimulatedPartition] = {}
        self._applied_offset = -1

    @property
    def partitions(self) -> dict[TopicPartition, SimulatedPartition]:
        """The replicas on this broker, according to its latest metadata."""
        offset = self._broker.metadata_log.committed_offset
        if offset != self._applied_offset and not self._broker.is_zk_broker:
            self._applied_offset = offset
            self._broker.read(self._apply)
        return self._partitions

    def find(self, name: str, topic_id: Uuid, partition: int) -> SimulatedPartition | None:
        """Return the replica that a request names, by topic name or else by topic id."""
        return self.partitions.get(TopicPartition(self.topic_ids.get(name, topic_id), partition))

    def _apply(self, image: MetadataImage) -> None:
        broker_id = self._broker.broker_id
        self.topic_ids = {name: topic.id for name, topic in image.topics_by_name.items()}
        previous, self._partitions = self._partitions, {}
        for topic in image.topics_by_name.values():
            for number, state in topic.partitions.items():
                if broker_id in state.replicas:
                    key = TopicPartition(topic.id, number)
                    self._partitions[key] = previous.get(key) or SimulatedPartition(broker_id, state)
                    self._partitions[key].update(state, trio.current_time())
