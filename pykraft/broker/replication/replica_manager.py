"""The replicas of a fake broker that serves clients. Source: ReplicaManager.scala."""

from __future__ import annotations

import math
import time
from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Final, TypeAlias

import trio

from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.settings import STORED_BYTES_MAX, number
from pykraft.broker.state import BrokerState
from pykraft.broker.storage.log_validator import LogConfig
from pykraft.broker.storage.record_batch import encode_batch
from pykraft.broker.storage.replica_log import Storage
from pykraft.broker.wakeup import Wakeup
from pykraft.controller.configs.controller_config import ControllerConfig
from pykraft.controller.configs.effective import broker_configs, topic_defaults
from pykraft.controller.errors import ApiError, default_error
from pykraft.image.delta import MetadataDelta
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import PartitionRegistration, ResourceType, TopicPartition
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.uuids import Uuid

INTERNAL_TOPICS: Final = frozenset({"__consumer_offsets", "__transaction_state", "__share_group_state"})
RESERVED_BYTES: Final = 64 * 1024 * 1024
"""The broker's own records may exceed the limit by this much, so that consumers still commit when it is reached."""

LeadershipWatcher: TypeAlias = Callable[[str, int, int | None], None]
"""Called with a topic, a partition, and the epoch in which the broker now leads it, or None if it no longer does."""


class ReplicaManager:
    """Holds the replicas, whose records outlive a restart of the broker.

    In KRaft mode they follow the metadata log. In ZooKeeper mode the handlers of the controller's requests have to
    call `update` and `remove`, and change `topic_ids`. A follower that has not caught up for `lag_time_max_s` leaves
    the ISR. `changed` is notified after each change of the metadata.
    """

    def __init__(self, broker: BrokerState, config: ControllerConfig, stored_bytes_max: int = STORED_BYTES_MAX) -> None:
        self.broker_id, self.release = broker.broker_id, config.release
        self.lag_time_max_s = number(config, "replica.lag.time.max.ms") / 1000
        self.storage, self.stored_bytes_max = Storage(), stored_bytes_max
        self.partitions: dict[TopicPartition, SimulatedPartition] = {}
        self.held: set[TopicPartition] = set()
        """The replicas that do not fetch, so that they stay out of sync. The hold ends when one leads or is removed."""
        self.topic_ids: dict[str, Uuid] = {}
        self.changed = Wakeup()
        self._broker, self._config = broker, config
        self._failed: set[TopicPartition] = set()
        self._leadership_watchers: list[LeadershipWatcher] = []
        self._isr_check = trio.CancelScope()

    def reconfigure(self, config: ControllerConfig) -> None:
        """Take the settings and the release of a broker that is not running."""
        self._config, self.release = config, config.release

    # -- finding replicas ----------------------------------------------------------------------------------------

    def find(self, topic: str, index: int) -> SimulatedPartition:
        """Return a replica on this broker. Raises ApiError NOT_LEADER_OR_FOLLOWER or UNKNOWN_TOPIC_OR_PARTITION."""
        replica = self.partitions.get(key := TopicPartition(self.topic_ids.get(topic, b""), index))
        if key in self._failed:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"The log directory of {topic}-{index} is offline.")
        if replica is not None:
            return replica
        if self.state_of(topic, index) is None:
            raise default_error(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        raise ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"Broker {self.broker_id} has no replica of {topic}-{index}.")

    def leader(self, topic: str, index: int, leader_epoch: int = -1) -> SimulatedPartition:
        """Return a replica that leads, in `leader_epoch` if that is not -1. Raises ApiError."""
        replica = self.find(topic, index)
        replica.check_leader(leader_epoch)
        return replica

    def state_of(self, topic: str, index: int) -> PartitionRegistration | None:
        """Return the state of any partition of the cluster, if the broker's metadata has it."""
        found = self._broker.metadata_log.image.topics_by_name.get(topic)
        return None if found is None or self._broker.is_zk_broker else found.partitions.get(index)

    def topic_name(self, topic_id: Uuid) -> str:
        """Return the name of a topic. Raises ApiError UNKNOWN_TOPIC_ID."""
        if self._broker.is_zk_broker:
            name = next((name for name, each in self.topic_ids.items() if each == topic_id), None)
        else:
            topic = self._broker.metadata_log.image.topics_by_id.get(topic_id)
            name = None if topic is None else topic.name
        if name is None:
            raise default_error(ErrorCode.UNKNOWN_TOPIC_ID)
        return name

    # -- appending -----------------------------------------------------------------------------------------------

    def append_records(self, replica: SimulatedPartition, records: Sequence[tuple[bytes | None, bytes | None]]) -> int:
        """Append the broker's own (key, value) pairs as one batch, and return its end offset. Raises ApiError."""
        return replica.append(encode_batch(records, self.wall_time_ms()), needs_min_isr=True).end_offset

    async def wait_committed(self, replica: SimulatedPartition, end_offset: int, timeout_s: float) -> None:
        """Wait until the ISR has the records that were just appended, as for acks=all. Raises ApiError."""
        [code] = await wait_for_commits([(replica, end_offset)], timeout_s)
        if code:
            raise ApiError(code, f"The records of {replica} before offset {end_offset} are not committed.")

    # -- following the metadata ----------------------------------------------------------------------------------

    def watch_leadership(self, watcher: LeadershipWatcher) -> None:
        """Call `watcher` for each change of a leadership of this broker, until the broker stops."""
        self._leadership_watchers.append(watcher)

    def on_metadata(self, image: MetadataImage, delta: MetadataDelta | None) -> None:
        """Apply a change of the metadata; without a delta, anything may have changed."""
        if delta is None:
            self.topic_ids = {name: topic.id for name, topic in image.topics_by_name.items()}
            changed = {topic.id: list(topic.partitions) for topic in image.topics_by_id.values()}
        else:
            for change in delta.topics.values():
                self.topic_ids.pop(change.name, None)
                if topic := image.topics_by_name.get(change.name):
                    self.topic_ids[topic.name] = topic.id
            changed = {topic_id: list(change.partitions) for topic_id, change in delta.topics.items()}
        for key in [key for key in self.partitions if key.topic_id not in image.topics_by_id]:
            self.remove(key)
        defaults = topic_defaults(broker_configs(image, self._config), self.release)
        for topic_id, indexes in changed.items():
            if topic := image.topics_by_id.get(topic_id):
                config = LogConfig.of({**defaults, **image.topic_configs(topic.name)})
                for index in indexes:
                    if self.broker_id in topic.partitions[index].replicas:
                        self.update(TopicPartition(topic_id, index), topic.name, topic.partitions[index], config)
                    else:
                        self.remove(TopicPartition(topic_id, index))
        if delta is None or delta.configs:
            is_for_all = delta is None or any(each.type == ResourceType.BROKER for each in delta.configs)
            names = self.topic_ids if delta is None or is_for_all else [each.name for each in delta.configs]
            configs = {name: LogConfig.of({**defaults, **image.topic_configs(name)}) for name in names}
            for replica in self.partitions.values():
                replica.config = configs.get(replica.topic, replica.config)
        for replica in self.partitions.values():
            replica.expand_isr()
        self.check_isrs_by(-math.inf)
        self.changed.notify()

    def update(
        self, key: TopicPartition, topic: str, state: PartitionRegistration, config: LogConfig | None = None
    ) -> None:
        """Lead or follow a partition, as its state says; the replica is created if necessary."""
        if key in self._failed:
            return
        replica = self.partitions.get(key)
        if replica is None:
            replica = self.partitions[key] = SimulatedPartition(self, topic, key.partition, state)
        before = _led_epoch(replica)
        replica.config = config or replica.config
        replica.update(state)
        if replica.is_leader:
            self.held.discard(key)
        self._report(replica, before)

    def remove(self, key: TopicPartition) -> None:
        """Delete a replica and its records, if the broker has it."""
        if (replica := self.partitions.pop(key, None)) is not None:
            self.held.discard(key)
            before = _led_epoch(replica)
            replica.stop()
            replica.log.restart_at(0)
            self._report(replica, before)

    def fail(self, key: TopicPartition) -> None:
        """Take a replica offline until the broker's next start, as the failure of its log directory does."""
        self._failed.add(key)
        before = _led_epoch(replica := self.partitions[key])
        replica.stop()
        self._report(replica, before)

    def lose_disk(self) -> None:
        """Delete all replicas of a broker that is not running."""
        self.stop()
        for key in list(self.partitions):
            self.remove(key)

    def stop(self) -> None:
        """Forget everything but the logs, at the end of an incarnation."""
        self._leadership_watchers.clear()
        self._failed.clear()
        for replica in self.partitions.values():
            replica.stop()

    def _report(self, replica: SimulatedPartition, before: int | None) -> None:
        self.changed.notify()
        if (epoch := _led_epoch(replica)) != before:
            for watcher in self._leadership_watchers:
                watcher(replica.topic, replica.index, epoch)

    # -- the host of the replicas --------------------------------------------------------------------------------

    def now_s(self) -> float:
        """Return the time of the event loop."""
        return trio.current_time()

    def wall_time_ms(self) -> int:
        """Return the time since 1970."""
        return time.time_ns() // 1_000_000

    def check_room(self, topic: str, size: int) -> None:
        """Raise ApiError POLICY_VIOLATION, which clients do not retry, if that many more bytes exceed the limit."""
        reserved = RESERVED_BYTES if topic in INTERNAL_TOPICS else 0
        if self.storage.used_bytes + size > self.stored_bytes_max + reserved:
            raise ApiError(
                ErrorCode.POLICY_VIOLATION,
                f"Broker {self.broker_id} keeps its records in memory and has reached its limit of"
                f" {self.stored_bytes_max} bytes: delete topics or records, or raise the limit.",
            )

    def is_isr_eligible(self, broker_id: int, broker_epoch: int) -> bool:
        """Return whether a broker is active, and fetches as its current incarnation (KIP-841, KIP-903)."""
        if self._broker.is_zk_broker:
            return broker_id in self._broker.live_brokers
        known = self._broker.metadata_log.image.brokers.get(broker_id)
        return bool(
            known and not known.fenced and not known.in_controlled_shutdown and broker_epoch in (-1, known.epoch)
        )

    def check_isrs_by(self, deadline_s: float) -> None:
        """Make `wait_isr_check` return no later than that time."""
        if deadline_s < self._isr_check.deadline:
            self._isr_check.deadline = deadline_s

    async def wait_isr_check(self) -> None:
        """Wait until a leader has an ISR to propose, or one of its followers could be lagging."""
        try:
            with self._isr_check:
                await trio.sleep_forever()
        finally:
            self._isr_check = trio.CancelScope()


def _led_epoch(replica: SimulatedPartition) -> int | None:
    return replica.state.leader_epoch if replica.is_leader else None


async def wait_for(
    replicas: Collection[SimulatedPartition],
    condition: Callable[[], bool],
    timeout_s: float,
    interruption: Callable[[], Awaitable[object]] = trio.sleep_forever,
) -> None:
    """Wait until `condition` holds after a change of a replica, until the timeout, or until `interruption` returns."""

    def check() -> None:
        if not waiting.cancel_called and condition():
            waiting.cancel()

    if timeout_s <= 0 or condition():
        return
    with trio.move_on_after(timeout_s) as waiting:
        for replica in replicas:
            replica.watchers.add(check)
        try:
            await interruption()
        finally:
            for replica in replicas:
                replica.watchers.discard(check)


async def wait_for_commits(appends: Sequence[tuple[SimulatedPartition, int]], timeout_s: float) -> list[ErrorCode]:
    """Return the result of each (replica, end offset) that was just appended with acks=all."""
    results: dict[int, ErrorCode] = {}

    def is_complete() -> bool:
        for position, (replica, end_offset) in enumerate(appends):
            if position not in results and (result := replica.commit_result(end_offset)) is not None:
                results[position] = result
        return len(results) == len(appends)

    if not is_complete():
        await wait_for([replica for replica, _ in appends], is_complete, timeout_s)
    return [results.get(position, ErrorCode.REQUEST_TIMED_OUT) for position in range(len(appends))]
