"""The replicas of an in-memory broker that serves clients. Source: ReplicaManager.scala."""

import math
from collections.abc import Callable, Collection, Container, Iterable, Mapping, Sequence
from functools import cache, partial
from typing import Final, NamedTuple

import trio

from pykraft.broker.purgatory import Delayed
from pykraft.broker.rate import Rate
from pykraft.broker.replication.follower_session import FetchSettings, FollowerSession
from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.replication.throttle import ReplicationThrottle
from pykraft.broker.settings import STORED_BYTES_MAX, number
from pykraft.broker.state import BrokerState
from pykraft.broker.storage.log_validator import LogConfig, with_readable
from pykraft.broker.storage.record_batch import encode_batch
from pykraft.broker.storage.replica_log import Storage
from pykraft.broker.wakeup import Wakeup
from pykraft.common.topic_names import INTERNAL_TOPICS
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.configs.effective import broker_configs, topic_defaults
from pykraft.core.controller.errors import ApiError, default_error
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import NO_LEADER, PartitionRegistration, ResourceType, TopicPartition
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_request import FetchPartition
from pykraft.protocol.uuids import Uuid

RESERVED_BYTES: Final = 64 * 1024 * 1024
"""How far internal topics may exceed the broker's storage limit, so that consumers can still commit offsets."""
AFTER_APPEND: Final = (ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND, ErrorCode.REQUEST_TIMED_OUT)
"""The Produce errors that Kafka returns even though the leader has already appended the batch."""

type LeadershipWatcher = Callable[[str, int, int | None], None]
"""Called with a topic, a partition, and the epoch in which the broker now leads it, or None if it no longer does."""


class _TopicSettings(NamedTuple):
    """A topic's log config, and its partitions that this broker throttles as a leader and as a follower."""

    log: LogConfig
    as_leader: Container[int]
    as_follower: Container[int]


class ReplicaManager:
    """Manages a broker's replicas, and keeps their records across restarts of the broker.

    In KRaft mode, changes in the metadata log create, update and remove the replicas. In ZooKeeper mode, the handlers
    of the controller's requests call `lead_or_follow`, `stop_fetching` and `remove`. A follower that has not caught up
    for `lag_time_max_s` leaves the ISR. `changed` is notified after each change of the metadata.
    """

    def __init__(
        self, broker: BrokerState, config: ControllerConfig, clock: Callable[[], float] = trio.current_time
    ) -> None:
        self.broker_id = broker.broker_id
        self.storage, self.stored_bytes_max = Storage(), STORED_BYTES_MAX
        self.partitions: dict[TopicPartition, SimulatedPartition] = {}
        self.sessions: dict[int, FollowerSession] = {}
        """This broker's fetch sessions as a follower, by the leader's id."""
        self.held: set[TopicPartition] = set()
        """The follower replicas that are stopped from fetching, to keep them out of sync.

        A replica leaves this set when it is released, becomes the leader or is removed.
        """
        self.topic_ids: dict[str, Uuid] = {}
        self.changed = Wakeup()
        self.isr_check_s = math.inf
        """The time when `isr_proposals` has to be called next."""
        self.on_earlier_isr_check: Callable[[], object] = lambda: None
        self.now_s = clock
        """Returns the time of the event loop."""
        self._broker = broker
        self._leadership_watchers: list[LeadershipWatcher] = []
        self._isr_checks: dict[SimulatedPartition, None] = {}
        self._failed: set[TopicPartition] = set()
        self._topic_defaults: dict[str, str] = {}
        self._default_log_config = LogConfig()
        self.reconfigure(config)

    def reconfigure(self, config: ControllerConfig) -> None:
        """Apply a new configuration and Kafka release while the broker is stopped."""
        self.config, self.release = config, config.release
        self.lag_time_max_s = number(config, "replica.lag.time.max.ms") / 1000
        self._fetch_settings = FetchSettings.of(config)
        window = number(config, "replication.quota.window.num"), number(config, "replication.quota.window.size.seconds")
        self.leader_throttle = ReplicationThrottle("leader", self.broker_id, Rate(*window))
        self.follower_throttle = ReplicationThrottle("follower", self.broker_id, Rate(*window))

    # -- finding replicas ----------------------------------------------------------------------------------------

    def find(self, topic: str, index: int) -> SimulatedPartition:
        """Return a replica on this broker. Raises ApiError if it has none, or its log directory has failed."""
        replica = self.partitions.get(key := TopicPartition(self.topic_ids.get(topic, b""), index))
        if replica is not None:
            if self._failed and key in self._failed:
                raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"The log directory of {replica} is offline.")
            return replica
        if self.state_of(topic, index) is None:
            raise default_error(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        raise ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"Broker {self.broker_id} has no replica of {topic}-{index}.")

    def leader(self, topic: str, index: int, leader_epoch: int = -1) -> SimulatedPartition:
        """Return this broker's replica of a partition that it leads.

        Raises ApiError if the broker is not the leader, or if `leader_epoch` is neither -1 nor the current epoch.
        """
        replica = self.find(topic, index)
        replica.check_leader(leader_epoch)
        return replica

    def state_of(self, topic: str, index: int) -> PartitionRegistration | None:
        """Return the state of any partition of the cluster, as the broker's metadata has it; None if it is unknown."""
        found = self._broker.image.topics_by_name.get(topic)
        return None if found is None or not self._broker.has_own_image else found.partitions.get(index)

    def topic_name(self, topic_id: Uuid) -> str:
        """Return the name of a topic. Raises ApiError UNKNOWN_TOPIC_ID, INCONSISTENT_TOPIC_ID."""
        if self._broker.has_own_image:
            topic = self._broker.image.topics_by_id.get(topic_id)
            name = None if topic is None else topic.name
        else:
            name = next((name for name, each in self.topic_ids.items() if each == topic_id), None)
        if name is None:
            raise default_error(ErrorCode.UNKNOWN_TOPIC_ID)
        if self._broker.is_zk_broker and self.topic_ids.get(name, topic_id) != topic_id:
            raise ApiError(ErrorCode.INCONSISTENT_TOPIC_ID, "LeaderAndIsr and UpdateMetadata disagree on the topic id.")
        return name

    # -- appending -----------------------------------------------------------------------------------------------

    def append_records(
        self,
        replica: SimulatedPartition,
        records: Sequence[tuple[bytes | None, bytes | None]],
        producer: tuple[int, int] | None = None,
        *,
        needs_min_isr: bool = True,
    ) -> int:
        """Append the broker's own (key, value) pairs as one batch, and return its end offset. Raises ApiError.

        With a producer's id and epoch, the batch is part of that producer's transaction.
        """
        batch = encode_batch(records, self.wall_time_ms(), producer)
        return replica.append(batch, needs_min_isr=needs_min_isr, is_from_client=False).end_offset

    async def wait_committed(self, replica: SimulatedPartition, end_offset: int, timeout_s: float) -> None:
        """Wait until the ISR has the records that were just appended, as for acks=all. Raises ApiError."""
        [code] = await wait_for_commits([(replica, end_offset)], timeout_s)
        if code:
            raise ApiError(code, f"The records of {replica} before offset {end_offset} are not committed.")

    # -- following the metadata ----------------------------------------------------------------------------------

    def watch_leadership(self, watcher: LeadershipWatcher) -> None:
        """Call `watcher` whenever this broker gains, renews or loses a partition's leadership, until it stops."""
        self._leadership_watchers.append(watcher)

    def on_metadata(self, image: MetadataImage, delta: MetadataDelta | None) -> None:
        """Apply a change of the metadata; without a delta, anything may have changed."""
        if delta is None or any(each.type == ResourceType.BROKER for each in delta.configs):
            self._configure_broker(image)
            reconfigured: Iterable[str] = image.topics_by_name
        else:
            reconfigured = [each.name for each in delta.configs if each.type == ResourceType.TOPIC]
        if delta is None:
            self.topic_ids.clear()
            self.topic_ids.update((name, topic.id) for name, topic in image.topics_by_name.items())
            for key in [key for key in self.partitions if key.topic_id not in image.topics_by_id]:
                self.remove(key)
        changed: dict[str, Iterable[int]] = {}
        if delta is not None:
            for topic_id, change in delta.topics.items():
                self.topic_ids.pop(change.name, None)
                if topic := image.topics_by_name.get(change.name):
                    self.topic_ids[topic.name] = topic.id
                if change.removed is None:
                    changed[change.name] = change.partitions
                if change.removed is not None:
                    for index in change.removed.partitions:
                        self.remove(TopicPartition(topic_id, index))
        changed |= {name: topic.partitions for name in reconfigured if (topic := image.topics_by_name.get(name))}
        for name, indexes in changed.items():
            self._follow_topic(image, name, indexes)
        if delta is not None and delta.brokers:
            self.on_brokers_changed()
        self.changed.notify()

    def on_brokers_changed(self) -> None:
        """Let the leaders add the followers to their ISRs that have become eligible."""
        for replica in self.partitions.values():
            if replica.is_leader and len(replica.state.isr) < len(replica.state.replicas):
                replica.expand_isr()
                self.check_isr_by(replica, -math.inf)

    def lead_or_follow(self, topic: str, topic_id: Uuid, states: Mapping[int, PartitionRegistration]) -> None:
        """Apply what LeaderAndIsr says of a topic's partitions.

        As in Kafka, only a replica that is new or has been stopped reads the topic's configs.
        """
        self.topic_ids[topic], settings = topic_id, None
        for index, state in states.items():
            known = self.partitions.get(key := TopicPartition(topic_id, index))
            if known is None or known.state.leader_epoch < 0:
                settings = settings or self._settings_of(self._broker.image, topic)
                self._update_with(settings, key, topic, state)
            else:
                self.update(key, topic, state)

    def stop_fetching(self, key: TopicPartition) -> None:
        """Stop a follower's replication until the next leader epoch, as StopReplica without a deletion does."""
        replica = self.partitions.get(key)
        if replica is not None and (session := self.sessions.get(replica.state.leader)) and key in session.replicas:
            session.remove(key)
            session.on_news()

    def read_configs(self, topics: Container[str] | None) -> None:
        """Apply the present configs of some topics, or with None those of the broker and of all topics."""
        image = self._broker.image
        if topics is None:
            self._configure_broker(image)
        settings_of = cache(partial(self._settings_of, image))
        for key, replica in self.partitions.items():
            if replica.state.leader_epoch >= 0 and (topics is None or replica.topic in topics):
                self._update_with(settings_of(replica.topic), key, replica.topic, replica.state)

    def _configure_broker(self, image: MetadataImage) -> None:
        configs = broker_configs(image, self.config)
        static = topic_defaults(configs._replace(cluster={}, node={}), self.release)
        self._topic_defaults = with_readable(static, topic_defaults(configs, self.release))
        self._default_log_config = LogConfig.of(self._topic_defaults)
        for throttle in (self.leader_throttle, self.follower_throttle):
            throttle.configure({**configs.cluster, **configs.node})  # Kafka ignores a static rate.

    def _settings_of(self, image: MetadataImage, name: str) -> _TopicSettings:
        overrides = image.topic_configs(name)
        config = LogConfig.of(with_readable(self._topic_defaults, overrides)) if overrides else self._default_log_config
        return _TopicSettings(
            config, self.leader_throttle.partitions(overrides), self.follower_throttle.partitions(overrides)
        )

    def _update_with(
        self, settings: _TopicSettings, key: TopicPartition, topic: str, state: PartitionRegistration
    ) -> None:
        replica = self.update(key, topic, state, settings.log)
        replica.is_leader_throttled = key.partition in settings.as_leader
        replica.is_follower_throttled = key.partition in settings.as_follower

    def _follow_topic(self, image: MetadataImage, name: str, indexes: Iterable[int]) -> None:
        topic, settings = image.topics_by_name[name], self._settings_of(image, name)
        for index in indexes:
            if self.broker_id in (state := topic.partitions[index]).replicas:
                self._update_with(settings, TopicPartition(topic.id, index), name, state)
            elif (topic.id, index) in self.partitions:
                self.remove(TopicPartition(topic.id, index))

    def update(
        self, key: TopicPartition, topic: str, state: PartitionRegistration, config: LogConfig | None = None
    ) -> SimulatedPartition:
        """Create a partition's replica if necessary, make it leader or follower according to `state`, and return it.

        A replica whose log directory has failed stays offline.
        """
        replica = self.partitions.get(key)
        if replica is None:
            replica = self.partitions[key] = SimulatedPartition(self, topic, key.partition, state)
        before = replica.state
        if config is not None and config != replica.config:
            replica.configure(config)
            self.check_isr_by(replica, -math.inf)  # A lower min.insync.replicas may free the high watermark.
        if key not in self._failed:
            replica.update(state)
            self._after_change(key, replica, before)
        return replica

    def remove(self, key: TopicPartition) -> None:
        """Delete a replica and its records, if the broker has it."""
        if (replica := self.partitions.pop(key, None)) is not None:
            self.held.discard(key)
            self._failed.discard(key)
            self._stop(key, replica)
            replica.log.restart_at(0)

    def fail(self, key: TopicPartition) -> None:
        """Take a replica offline until the broker's next start, as the failure of its log directory does."""
        self._failed.add(key)
        self._stop(key, self.partitions[key])

    def hold(self, keys: Collection[TopicPartition]) -> None:
        """Stop the given follower replicas from fetching, including ones that the broker does not have yet."""
        for key in keys:
            replica = self.partitions.get(key)
            if replica is None or not replica.is_leader:
                self.held.add(key)
            self.stop_fetching(key)
        self.changed.notify()

    def release_held(self, keys: Collection[TopicPartition] | None = None) -> None:
        """Let the given `held` replicas fetch again, or all of them if `keys` is None."""
        held = set(self.held) if keys is None else self.held.intersection(keys)
        self.held -= held
        for key in held:
            if (replica := self.partitions.get(key)) is not None:
                self._fetch(key, replica)
        self.changed.notify()

    def stop(self) -> None:
        """Stop all replicas and forget the fetch sessions, at the end of an incarnation. The logs are kept."""
        self._leadership_watchers.clear()
        self._failed.clear()
        self._isr_checks, self.isr_check_s = {}, math.inf
        self.sessions.clear()
        for replica in self.partitions.values():
            replica.stop()

    def lose_disk(self) -> None:
        """Delete all replicas of a broker that is not running."""
        self.stop()
        for key in list(self.partitions):
            self.remove(key)

    def _stop(self, key: TopicPartition, replica: SimulatedPartition) -> None:
        before = replica.state
        replica.stop()
        self._after_change(key, replica, before)
        self.changed.notify()

    def _after_change(self, key: TopicPartition, replica: SimulatedPartition, before: PartitionRegistration) -> None:
        state, session = replica.state, self.sessions.get(before.leader)
        is_fetched = session is not None and key in session.replicas
        if (state.leader, state.leader_epoch) == (before.leader, before.leader_epoch):
            if session is not None and is_fetched:
                session.on_isr_change(key)
            return
        if session is not None and is_fetched:
            session.remove(key)
        self._fetch(key, replica)
        if replica.is_leader:
            self.held.discard(key)
        if self.broker_id in (state.leader, before.leader):
            for watcher in self._leadership_watchers:
                watcher(replica.topic, replica.index, state.leader_epoch if replica.is_leader else None)

    def _fetch(self, key: TopicPartition, replica: SimulatedPartition) -> None:
        leader = replica.state.leader
        if leader not in (NO_LEADER, self.broker_id) and key not in self.held:
            if leader not in self.sessions:
                self.sessions[leader] = FollowerSession(self, self._fetch_settings)
            self.sessions[leader].add(key, replica)

    # -- reading from followers ----------------------------------------------------------------------------------

    def preferred_read_replica(self, replica: SimulatedPartition, rack: str, wanted: FetchPartition) -> int:
        """Return the follower that a consumer in a rack should read from, or -1. Source: RackAwareReplicaSelector."""
        if not rack or not replica.is_leader or rack == self._broker.rack:
            return -1
        brokers = self._broker.image.brokers
        candidates = (
            (follower.end_offset, follower.caught_up_s, each)
            for each, follower in replica.followers.items()
            if each in replica.state.isr and follower.start_offset <= wanted.fetch_offset <= follower.end_offset
            if each in brokers and brokers[each].rack == rack and not brokers[each].fenced
        )
        return max(candidates, default=(0, 0, -1))[2]

    # -- changing ISRs -------------------------------------------------------------------------------------------

    def isr_proposals(self) -> dict[TopicPartition, SimulatedPartition]:
        """Run the scheduled ISR checks, and return the leader replicas that have an ISR change for the controller."""
        replicas, self._isr_checks, self.isr_check_s = self._isr_checks, {}, math.inf
        proposals = {}
        for replica in replicas:
            if replica.is_leader:
                deadline_s = replica.check_isr()
                if replica.proposed is not None and not replica.awaits_metadata:
                    proposals[TopicPartition(self.topic_ids[replica.topic], replica.index)] = replica
                    self._isr_checks[replica] = None
                if deadline_s < math.inf:
                    self.check_isr_by(replica, deadline_s)
        return proposals

    # -- the host of the replicas --------------------------------------------------------------------------------

    def wall_time_ms(self) -> int:
        """Return the Unix time in ms."""
        return self.storage.wall_time_ms()

    def check_room(self, topic: str, size: int) -> None:
        """Raise ApiError if storing `size` more bytes would exceed the broker's storage limit.

        The error is POLICY_VIOLATION, which clients do not retry. Internal topics may use RESERVED_BYTES more.
        """
        reserved = RESERVED_BYTES if topic in INTERNAL_TOPICS else 0
        if self.storage.used_bytes + size > self.stored_bytes_max + reserved:
            raise ApiError(
                ErrorCode.POLICY_VIOLATION,
                f"Broker {self.broker_id} keeps its records in memory and has reached its limit of"
                f" {self.stored_bytes_max} bytes: delete topics or records, or raise the limit.",
            )

    def is_isr_eligible(self, broker_id: int, broker_epoch: int) -> bool:
        """Return whether a follower that fetches with `broker_epoch` may join an ISR (KIP-841, KIP-903).

        In KRaft mode, its broker must be unfenced and not shutting down, and the epoch must be current or -1. In
        ZooKeeper mode, the broker only has to be live.
        """
        if self._broker.is_zk_broker:
            return broker_id in self._broker.zk_replicas.metadata.brokers
        known = self._broker.metadata_log.image.brokers.get(broker_id)
        return bool(
            known and not known.fenced and not known.in_controlled_shutdown and broker_epoch in (-1, known.epoch)
        )

    def is_stale(self, broker_id: int, broker_epoch: int) -> bool:
        """Return whether a broker has registered again since it had this broker epoch."""
        known = self._broker.image.brokers.get(broker_id)
        return known is not None and 0 <= broker_epoch < known.epoch

    def check_isr_by(self, replica: SimulatedPartition, deadline_s: float) -> None:
        """Schedule an ISR check of a leader replica for `deadline_s` at the latest; `isr_proposals` runs it."""
        if replica.is_leader:
            self._isr_checks[replica] = None
            if deadline_s < self.isr_check_s:
                self.isr_check_s = deadline_s
                self.on_earlier_isr_check()


async def wait_for(replicas: Collection[SimulatedPartition], condition: Callable[[], bool], timeout_s: float) -> None:
    """Wait until `condition` holds after a change of a replica, or until the timeout."""

    def check() -> None:
        if condition():
            delayed.complete()

    if timeout_s <= 0 or condition():
        return
    delayed = Delayed()
    for replica in replicas:
        replica.watchers[check] = None
    try:
        await delayed.wait(timeout_s)
    finally:
        for replica in replicas:
            replica.watchers.pop(check, None)


async def wait_for_commits(appends: Sequence[tuple[SimulatedPartition, int]], timeout_s: float) -> list[ErrorCode]:
    """Wait until each (replica, end offset) is replicated, as for acks=all, and return their error codes."""
    results = [replica.commit_result(end_offset) for replica, end_offset in appends]
    watchers: dict[int, Callable[[], None]] = {}

    def check(position: int) -> None:
        replica, end_offset = appends[position]
        results[position] = result = replica.commit_result(end_offset)
        if result is not None:
            del replica.watchers[watchers.pop(position)]
            if not watchers:
                delayed.complete()

    if None in results and timeout_s > 0:
        delayed = Delayed()
        for position, (replica, _) in enumerate(appends):
            if results[position] is None:
                watchers[position] = partial(check, position)
                replica.watchers[watchers[position]] = None
        try:
            await delayed.wait(timeout_s)
        finally:
            for position, watcher in watchers.items():
                appends[position][0].watchers.pop(watcher, None)
    return [ErrorCode.REQUEST_TIMED_OUT if each is None else each for each in results]
