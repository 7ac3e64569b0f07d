"""Decides when a broker compacts its logs, applies retention and expires producer ids.

Sources: LogManager.scala, LogCleaner.scala.
"""

from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Final

import trio

from pykraft.broker.context import BrokerServices
from pykraft.broker.registry import part
from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.replication.peers import neighbours
from pykraft.broker.settings import CLEANING_INTERVALS, CLEANING_RULES
from pykraft.broker.storage.compaction import compact, due_offset
from pykraft.broker.storage.retention import retained_offset
from pykraft.common.topic_names import INTERNAL_TOPICS
from pykraft.config.values import is_enabled
from pykraft.core.controller.configs.effective import broker_configs
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ResourceType, TopicPartition

INTERVAL_MS_MIN: Final = 10
"""The shortest time between two checks of all logs; Kafka's cleaner accepts 0."""
_BACKOFF, _RETENTION_INTERVAL = CLEANING_INTERVALS
_EXPIRATION: Final = "producer.id.expiration.ms"
_EXPIRATION_INTERVAL: Final = "producer.id.expiration.check.interval.ms"
_OTHER_SETTINGS: Final = ("log.cleaner.enable", "log.segment.bytes", "offsets.topic.segment.bytes")


def may_diverge(other: SimulatedPartition, replica: SimulatedPartition) -> bool:
    """Return whether `other` has, or may yet append, batches of an earlier leader epoch that `replica` lacks.

    If so, the cleaner does not compact an internal topic sooner than Kafka would. Compaction can remove the first
    batches of an epoch, from which a new replica learns the epoch's start offset. If that new replica became leader, it
    would fail to make `other` truncate the diverging batches.
    """
    epoch, end_offset = replica.log.end_of_epoch(own_epoch := other.log.last_epoch)
    is_behind = 0 <= own_epoch < replica.log.last_epoch
    return is_behind and (other.is_leader or epoch < own_epoch or end_offset < other.log.end_offset)


@part(settings=(*CLEANING_INTERVALS, *CLEANING_RULES, _EXPIRATION, _EXPIRATION_INTERVAL, *_OTHER_SETTINGS))
class LogCleaner:
    """Runs compaction, retention and producer expiry on a broker's logs.

    An internal topic's log is cleaned whenever it rolls a segment. All logs are cleaned periodically only if a cleaning
    interval is configured. Every replica compacts its own log. Only the leader applies retention, and its followers
    adopt its start offset.
    """

    def __init__(self, services: BrokerServices) -> None:
        self._services, self._replicas = services, services.replicas
        self._rolled: dict[TopicPartition, None] = {}
        """The internal partitions that have rolled a segment and are queued for the running cleaning task."""
        self._timers: dict[str, tuple[int, trio.CancelScope]] = {}
        """The interval in ms and the cancel scope of each periodic task, by the name of its interval setting."""
        self._watch_internal_logs()
        services.subscribe(self._on_metadata)

    def expire_producers(self, replica: SimulatedPartition, now_ms: int) -> None:
        """Forget the producers without an open transaction that have not written for producer.id.expiration.ms."""
        replica.log.producers.expire(now_ms - self._number(_EXPIRATION))

    def _number(self, key: str) -> int:
        return int(self._services.setting(key) or 0)

    # -- scheduling ----------------------------------------------------------------------------------------------

    def _on_metadata(self, image: MetadataImage, delta: MetadataDelta | None) -> None:
        if delta is None or any(each.name in INTERNAL_TOPICS for each in delta.topics.values()):
            self._watch_internal_logs()
        if delta is None or any(each.type == ResourceType.BROKER for each in delta.configs):
            given = broker_configs(image, self._services.config).merged()
            is_timed = _BACKOFF in given or _RETENTION_INTERVAL in given
            expires = is_timed or _EXPIRATION in given or _EXPIRATION_INTERVAL in given
            self._repeat(_BACKOFF, self._clean_compacted, is_on=is_timed)
            self._repeat(_RETENTION_INTERVAL, self._clean_uncompacted, is_on=is_timed)
            self._repeat(_EXPIRATION_INTERVAL, self._expire_all_producers, is_on=expires)

    def _repeat(self, key: str, check: Callable[[], Awaitable[None]], *, is_on: bool) -> None:
        """Start, restart or stop the task that calls `check` periodically; the setting `key` has the interval."""

        async def run(scope: trio.CancelScope) -> None:
            with scope:
                while True:
                    await trio.sleep(interval_ms / 1000)
                    await check()

        interval_ms = max(INTERVAL_MS_MIN, self._number(key)) if is_on else 0
        if key in self._timers and self._timers[key][0] != interval_ms:
            self._timers.pop(key)[1].cancel()
        if is_on and key not in self._timers:
            self._timers[key] = interval_ms, trio.CancelScope()
            self._services.nursery.start_soon(run, self._timers[key][1])

    def _watch_internal_logs(self) -> None:
        for key, replica in self._replicas.partitions.items():
            if replica.topic in INTERNAL_TOPICS:
                replica.log.segments.on_roll = partial(self._on_roll, key)

    def _on_roll(self, key: TopicPartition) -> None:
        if not self._rolled:
            self._services.nursery.start_soon(self._clean_rolled)
        self._rolled[key] = None

    # -- cleaning ------------------------------------------------------------------------------------------------

    async def _clean_rolled(self) -> None:
        while self._rolled:
            key = next(iter(self._rolled))
            if (replica := self._replicas.partitions.get(key)) is not None:
                self.expire_producers(replica, self._replicas.wall_time_ms())
                is_early = replica.log.size_bytes < replica.config.segment_bytes  # Kafka would not clean yet.
                if not (is_early and any(may_diverge(each, replica) for each in self._other_replicas(key))):
                    await self._clean(key, replica)
            del self._rolled[key]

    async def _clean_compacted(self) -> None:
        if is_enabled(self._services.setting("log.cleaner.enable") or ""):
            for key, replica in self._written(is_compacted=True):
                await self._clean(key, replica)

    async def _clean_uncompacted(self) -> None:
        for key, replica in self._written(is_compacted=False):
            await self._clean(key, replica)

    async def _expire_all_producers(self) -> None:
        before_ms = self._replicas.wall_time_ms() - self._number(_EXPIRATION)
        for replica in self._replicas.partitions.values():
            replica.log.producers.expire(before_ms)

    def _written(self, *, is_compacted: bool) -> list[tuple[TopicPartition, SimulatedPartition]]:
        replicas = self._replicas.partitions.items()
        return [
            (key, each) for key, each in replicas if each.log.size_bytes and each.config.is_compacted == is_compacted
        ]

    async def _clean(self, key: TopicPartition, replica: SimulatedPartition) -> None:
        log, config, now_ms = replica.log, replica.config, self._replicas.wall_time_ms()
        if config.is_compacted and (end_offset := due_offset(log, config, now_ms)) is not None:
            for _ in compact(log, config, end_offset, now_ms, [each.log for each in self._other_replicas(key)]):
                await trio.lowlevel.checkpoint()
        if replica.is_leader and (offset := retained_offset(log, config, now_ms)) > log.start_offset:
            replica.delete_before(offset)

    def _other_replicas(self, key: TopicPartition) -> Iterator[SimulatedPartition]:
        for _, replicas in neighbours().values():
            if replicas is not self._replicas and key in replicas.partitions:
                yield replicas.partitions[key]
