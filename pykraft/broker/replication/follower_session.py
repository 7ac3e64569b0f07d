"""The follower's side of a fetch session with one leader (KIP-227); no IO.

Sources: AbstractFetcherThread.scala, FetchSessionHandler.java.
"""

import math
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from pykraft.broker.replication.partition import ReplicaHost, SimulatedPartition
from pykraft.broker.settings import number
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.image.model import TopicPartition
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_request import FetchRequestData, FetchTopic, ForgottenTopic
from pykraft.protocol.messages.fetch_response import FetchResponseData
from pykraft.protocol.uuids import Uuid

IDLE_WAIT_MS: Final = 10_000
"""The MaxWaitMs of a fully caught-up follower, unless replica.fetch.wait.max.ms is set.

It can be long, because pykraft's leaders count a waiting follower as caught up and respond as soon as they have
records.
"""
BACKOFF_S_MIN: Final = 0.01
"""A follower's first backoff after a Fetch error.

It is short, because usually the leader is only a moment behind in the metadata log.
"""
THROTTLED_BACKOFF_S: Final = 0.1
_WAIT: Final = "replica.fetch.wait.max.ms"
_EPOCH_MAX: Final = 2**31 - 1


class FetchSettings(NamedTuple):
    """The settings of a broker for its own Fetch requests."""

    wait_ms: int
    idle_wait_ms: int
    backoff_s_max: float
    partition_bytes: int
    response_bytes: int

    @classmethod
    def of(cls, config: ControllerConfig) -> FetchSettings:
        """Read the `replica.fetch.*` settings from a broker's configuration."""
        wait_ms = number(config, _WAIT)
        return cls(
            wait_ms,
            wait_ms if _WAIT in config.properties else IDLE_WAIT_MS,
            number(config, "replica.fetch.backoff.ms") / 1000,
            number(config, "replica.fetch.max.bytes"),
            number(config, "replica.fetch.response.max.bytes"),
        )

    def next_backoff_s(self, previous_s: float) -> float:
        """Return the backoff after another error; `previous_s` is 0 before the first."""
        return min(max(BACKOFF_S_MIN, 2 * previous_s), self.backoff_s_max)


class FollowerSession:
    """A follower's fetch session with one leader: builds Fetch requests and applies the responses, one at a time.

    A partition with an error is retried after a backoff. `on_news` is called when a partition is added, so that the
    caller can interrupt the Fetch in flight.
    """

    def __init__(self, host: ReplicaHost, settings: FetchSettings) -> None:
        self.replicas: dict[TopicPartition, SimulatedPartition] = {}
        self.settings = settings
        self.on_news: Callable[[], object] = lambda: None
        self.leaders_replicas: Mapping[TopicPartition, SimulatedPartition] = {}
        """The leader's replicas, if it runs in the same thread, so that followers can share its batches' memory."""
        self._host = host
        self._id = self._epoch = 0
        self._names: dict[Uuid, str] = {}
        self._ids: dict[str, Uuid] = {}
        """The ids of the session's topics by name. Fetch versions before 13 have only the names."""
        self._listed: set[TopicPartition] = set()
        """The partitions that have already been added to the fetch session at the leader."""
        self._changed: dict[TopicPartition, None] = {}
        """The partitions that the next Fetch must add to, update in or remove from the session.

        Results for them in the response to the Fetch in flight are ignored.
        """
        self._busy: set[TopicPartition] = set()
        """The replicas that are outside the ISR or have records above their high watermark.

        While there are any, Fetch requests use the normal MaxWaitMs instead of the one for idle followers.
        """
        self._delayed_until_s: dict[TopicPartition, float] = {}
        self._backoffs_s: dict[TopicPartition, float] = {}
        self.retry_s = math.inf
        """The time when the next delayed partition is due."""

    def add(self, key: TopicPartition, replica: SimulatedPartition) -> None:
        """Add a replica to the session, to be fetched in its current leader epoch."""
        self.replicas[key], self._changed[key] = replica, None
        self._names[key.topic_id], self._ids[replica.topic] = replica.topic, key.topic_id
        self._delayed_until_s.pop(key, None)
        self._backoffs_s.pop(key, None)
        self.on_news()

    def on_isr_change(self, key: TopicPartition) -> None:
        """Note that a replica may have joined or left the ISR."""
        if key in self._listed:
            self._note_busy(key, self.replicas[key])

    def remove(self, key: TopicPartition) -> None:
        """Stop fetching a replica."""
        del self.replicas[key]
        self._changed[key] = None
        self._delayed_until_s.pop(key, None)
        self._backoffs_s.pop(key, None)

    def reset(self) -> None:
        """Start a new session with the next request, after losing a response or the session."""
        self._epoch = 0

    def next_request(self) -> FetchRequestData | None:
        """Build the next Fetch request, without the replica id; None while no partition is due."""
        now_s, settings = self._host.now_s(), self.settings
        if self.retry_s <= now_s:
            due = [key for key, until_s in self._delayed_until_s.items() if until_s <= now_s]
            for key in due:
                del self._delayed_until_s[key]
                self._changed[key] = None
            self.retry_s = min(self._delayed_until_s.values(), default=math.inf)
        if not self._epoch:
            self._listed, self._busy, self._changed = set(), set(), dict.fromkeys(self.replicas)
            self._names = {key.topic_id: each.topic for key, each in self.replicas.items()}
            self._ids = {name: topic_id for topic_id, name in self._names.items()}
        request = self._request_for_changes(now_s)
        if not self._listed:
            self.reset()
            return None
        wait_ms = settings.wait_ms if self._busy else settings.idle_wait_ms
        request.max_wait_ms = math.ceil(min(wait_ms, (self.retry_s - now_s) * 1000))
        return request

    def _request_for_changes(self, now_s: float) -> FetchRequestData:
        topics: dict[Uuid, FetchTopic] = {}
        forgotten: dict[Uuid, ForgottenTopic] = {}
        for key in self._changed:
            topic_id, index = key
            replica = self.replicas.get(key)
            if replica is not None and replica.holds_back(now_s):
                self._delay(key, now_s + THROTTLED_BACKOFF_S)
            if replica is not None and key not in self._delayed_until_s:
                if topic_id not in topics:
                    topics[topic_id] = FetchTopic(replica.topic, topic_id)
                topics[topic_id].partitions.append(replica.next_fetch(self.settings.partition_bytes))
                self._listed.add(key)
                self._note_busy(key, replica)
            elif key in self._listed:
                forgotten.setdefault(topic_id, ForgottenTopic(self._names[topic_id], topic_id)).partitions.append(index)
                self._listed.remove(key)
                self._busy.discard(key)
        self._changed.clear()
        return FetchRequestData(
            min_bytes=1,
            max_bytes=self.settings.response_bytes,
            session_id=self._id,
            session_epoch=self._epoch,
            topics=list(topics.values()),
            forgotten_topics_data=list(forgotten.values()),
        )

    def on_response(self, response: FetchResponseData) -> list[TopicPartition]:
        """Apply a Fetch response that has no top-level error. Raises CorruptBatchError.

        Returns the partitions with OFFSET_OUT_OF_RANGE, for which the caller must call `on_start_offset`.
        """
        self._id, self._epoch = response.session_id, self._epoch % _EPOCH_MAX + 1 if response.session_id else 0
        out_of_range = []
        for topic in response.responses:
            topic_id = self._ids.get(topic.topic, topic.topic_id)
            for result in topic.partitions:
                key = TopicPartition(topic_id, result.partition_index)
                if key in self._changed or key not in self._listed:
                    continue
                if result.error_code:
                    backoff_s = self._backoffs_s[key] = self.settings.next_backoff_s(self._backoffs_s.get(key, 0))
                    self._delay(key, self._host.now_s() + backoff_s)
                    self._changed[key] = None
                    if result.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
                        out_of_range.append(key)
                    continue
                replica, leader = self.replicas[key], self.leaders_replicas.get(key)
                self._backoffs_s.pop(key, None)
                if replica.append_fetched(result, None if leader is None else leader.log):
                    self._changed[key] = None
                    if not self._epoch:  # Without a session, a full response must not omit the same ones every time.
                        self.replicas[key] = self.replicas.pop(key)
                else:
                    self._note_busy(key, replica)
        return out_of_range

    def on_start_offset(self, key: TopicPartition, leader_epoch: int, start_offset: int) -> None:
        """Reset an out-of-range replica to the leader's log start offset, unless the leader epoch has changed."""
        replica = self.replicas.get(key)
        if replica is not None and replica.state.leader_epoch == leader_epoch:
            replica.restart_at(start_offset)
            self._changed[key] = None

    def _delay(self, key: TopicPartition, until_s: float) -> None:
        self._delayed_until_s[key], self.retry_s = until_s, min(self.retry_s, until_s)

    def _note_busy(self, key: TopicPartition, replica: SimulatedPartition) -> None:
        if replica.log.high_watermark == replica.log.end_offset and self._host.broker_id in replica.state.isr:
            self._busy.discard(key)
        else:
            self._busy.add(key)
