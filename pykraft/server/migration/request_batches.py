"""Builds the requests of one change, or of the full metadata, for several ZooKeeper-mode brokers at once.

A large batch is built and encoded in a worker thread, so that the event loop stays free for heartbeats and the quorum.

When a broker is unfenced, the other brokers get a refresh of its partitions, so that they no longer list its replicas
as offline.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

import trio

from pykraft.core.controller.migration_differences import Difference
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.migration.image_excerpt import ImageExcerpt
from pykraft.core.migration.propagator import ControlRequest, Missed, Propagator, incremental
from pykraft.protocol.api import ApiKey
from pykraft.server.migration.encoded_topics import TopicEncoder

SMALL_BATCH_PARTITIONS_MAX: Final = 5_000
"""The most partitions for which requests are built on the event loop; larger batches use a worker thread."""
SHARED_PARTITIONS_MIN: Final = 100
"""The partition count from which a change's topics are encoded once and shared by all brokers."""


class Queued(NamedTuple):
    """A request in a broker's queue. `position` is the sequence number of its batch."""

    request: ControlRequest
    position: int
    is_large: bool = False
    sequel: Queued | None = None
    """An INCREMENTAL copy of this FULL request, to send as soon as the broker has accepted the original."""
    is_sequel: bool = False
    """Whether this repeats a FULL request as an INCREMENTAL one."""

    def as_sequel(self) -> Queued:
        """Return a copy of this FULL request with the type INCREMENTAL. The two share their encoded topics."""
        return Queued(incremental(self.request), self.position, self.is_large, is_sequel=True)

    @property
    def replaces_full(self) -> bool:
        """Whether this is the INCREMENTAL form of a FULL LeaderAndIsr that the broker has rejected."""
        return self.is_sequel and self.request.API_KEY == ApiKey.LEADER_AND_ISR


@dataclass(frozen=True, slots=True, eq=False)
class Batch:
    """A metadata update from which the requests to ZooKeeper-mode brokers are built.

    It is either one change (`delta`) or, if `delta` is None, the full metadata. `position` is the sequence number of
    the latest change included. With `is_refresh`, the batch only resends the partitions of `image` to the brokers'
    metadata caches.
    """

    position: int
    zk_controller_epoch: int
    image: ImageExcerpt
    delta: MetadataDelta | None
    missed: Mapping[int, Missed] = field(default_factory=dict)
    is_refresh: bool = False

    @property
    def is_full(self) -> bool:
        return self.delta is None

    @property
    def is_empty(self) -> bool:
        return self.delta is not None and not self.delta.topics and not self.delta.brokers

    async def build(self, propagator: Propagator, broker_ids: Sequence[int]) -> dict[int, list[Queued]]:
        """Build this batch's requests, by broker id. Brokers that need no request are left out."""
        if self.partition_count <= SMALL_BATCH_PARTITIONS_MAX:
            return self._build(propagator, broker_ids, False)
        return await trio.to_thread.run_sync(self._build, propagator, broker_ids, True, abandon_on_cancel=True)

    @property
    def partition_count(self) -> int:
        """The approximate number of partitions in the requests, as a measure of the work to build them."""
        missed = self.missed.values()
        most_missed = max((each.topics for each in missed), key=len, default=())
        changes = most_missed if self.delta is None else self.delta.topics.values()
        deleted = sum(len(change.removed.partitions) for change in changes if change.removed is not None)
        return self.image.partition_count + deleted + sum(len(each.replicas) for each in missed)

    def _build(self, propagator: Propagator, broker_ids: Sequence[int], is_large: bool) -> dict[int, list[Queued]]:
        encoder = TopicEncoder()
        is_worth_encoding = self.is_full or self.partition_count >= SHARED_PARTITIONS_MIN

        def queued(request: ControlRequest) -> Queued:
            return Queued(encoder.prepare(request) if is_worth_encoding else request, self.position, is_large)

        epoch = self.zk_controller_epoch
        if self.delta is not None:
            if self.is_refresh:
                changes = propagator.refresh(self.image, broker_ids, epoch)
            else:
                changes = propagator.delta(self.image, self.delta, broker_ids, epoch)
            return {broker_id: [*map(queued, requests)] for broker_id, requests in changes.items()}
        built: dict[int, list[Queued]] = {}
        before, after = propagator.missed(self.image, self.missed, epoch)
        for broker_id, (first, *others) in propagator.full(self.image, broker_ids, epoch).items():
            metadata = queued(first)
            if first.topic_states and not propagator.differences.as_kafka(Difference.FULL_REQUESTS):
                metadata = metadata._replace(sequel=metadata.as_sequel())
            built[broker_id] = [*map(queued, before[broker_id]), metadata, *map(queued, after[broker_id] + others)]
        return built
