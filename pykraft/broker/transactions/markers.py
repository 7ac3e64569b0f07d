"""Sends the markers of prepared transactions to the leaders of their partitions, with WriteTxnMarkers.

Sources: TransactionMarkerChannelManager.scala, TransactionMarkerRequestCompletionHandler.scala.
"""

from collections.abc import Callable, Collection
from typing import Final

import trio

from pykraft.broker.context import BrokerServices
from pykraft.broker.storage.record_batch import Marker
from pykraft.broker.transactions.peer_pool import PeerPool
from pykraft.broker.transactions.transaction import PartitionName
from pykraft.common.partitions import by_topic
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.model import NO_LEADER
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import write_txn_markers_request as m

BACKOFF_S_MIN: Final = 0.01
BACKOFF_S_MAX: Final = 0.5
"""The limit of the retry backoff, which doubles with each attempt. A metadata change ends the wait early."""
FINAL_ERRORS: Final = (ErrorCode.NONE, ErrorCode.INVALID_PRODUCER_EPOCH)
"""The results after which a marker is not retried. A partition with a later producer epoch will never accept it."""


class MarkerSender:
    """Sends the transaction markers of all of a broker's shards over shared connections."""

    def __init__(self, services: BrokerServices) -> None:
        self._services = services
        self._peers = PeerPool(services, "txn-marker-sender")

    async def write(
        self,
        marker: Callable[[], Marker],
        version: int,
        partitions: Collection[PartitionName],
        on_written: Callable[[Collection[PartitionName]], None],
    ) -> None:
        """Send a transaction marker to the partitions' leaders, retrying until no partition needs it any more.

        `on_written` is called with the partitions that need no retry, including deleted ones. `version` is the
        transaction protocol version.
        """

        async def deliver(leader: int, wanted: list[PartitionName], backoff_s: float) -> None:
            written = await self._send(leader, marker(), version, wanted)
            on_written(written)
            if left := set(wanted) - written:
                if all(self._leader(each) == leader for each in left):
                    with trio.move_on_after(backoff_s):
                        await self._services.metadata_changed.wait()
                route(left, min(2 * backoff_s, BACKOFF_S_MAX))

        def route(left: Collection[PartitionName], backoff_s: float) -> None:
            leaders: dict[int | None, list[PartitionName]] = {}
            for each in left:
                leaders.setdefault(self._leader(each), []).append(each)
            for leader, wanted in leaders.items():
                if leader is None:
                    on_written(wanted)
                else:
                    nursery.start_soon(deliver, leader, wanted, backoff_s)

        async with trio.open_nursery() as nursery:
            route(partitions, BACKOFF_S_MIN)

    def _leader(self, partition: PartitionName) -> int | None:
        """Return a partition's leader, or None if the partition has been deleted."""
        if not self._services.image.brokers:  # In ZooKeeper mode, LeaderAndIsr can come before any UpdateMetadata.
            return NO_LEADER
        state = self._services.replicas.state_of(*partition)
        return None if state is None else state.leader

    async def _send(self, leader: int, marker: Marker, version: int, wanted: list[PartitionName]) -> set[PartitionName]:
        """Send one WriteTxnMarkers request to a leader, and return the partitions that need no retry."""
        if leader == NO_LEADER:
            return set()
        topics = [m.WritableTxnMarkerTopic(*each) for each in by_topic(wanted).items()]
        producer_id, epoch, is_commit, coordinator_epoch = marker
        request = m.WriteTxnMarkersRequestData(
            [m.WritableTxnMarker(producer_id, epoch, is_commit, topics, coordinator_epoch, version)]
        )
        try:
            response = await self._peers.send(leader, request, lambda: leader in map(self._leader, wanted))
        except ApiError:
            return set()
        return {
            (topic.name, each.partition_index)
            for result in response.markers
            for topic in result.topics
            for each in topic.partitions
            if each.error_code in FINAL_ERRORS
        }
