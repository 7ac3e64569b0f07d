"""Edits metadata Fetch responses, to control the records and the high watermark that the broker under test sees."""

import sys
from collections.abc import Callable, Iterator
from typing import Any, Final

from pykraft.conformance.broker.records import batch_like
from pykraft.conformance.broker.target import IDLE_INTERVAL_MS, Broker
from pykraft.conformance.broker.topic import FETCH_BYTES, Topic
from pykraft.conformance.case import require
from pykraft.core.log.batch import Batch, BatchHeader, decode_batch, iter_headers
from pykraft.journal.request import Request
from pykraft.protocol.message import Message
from pykraft.protocol.messages.fetch_request import FetchPartition
from pykraft.protocol.messages.fetch_response import PartitionData as FetchedPartition
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.no_op_record import NoOpRecord

NO_LIMIT: Final = sys.maxsize
RESPONSE_DELAY_S: Final = 0.02
"""A delay of Fetch responses that prevents a busy loop: a broker fetches again at once if it gets no records."""


def partition_of(fetch: Request) -> FetchPartition:
    """Return the first partition of a Fetch request. Raises FailedError when the request has none."""
    partitions: list[FetchPartition] = [partition for topic in fetch.message.topics for partition in topic.partitions]
    require(partitions, "FetchRequest.topics", "a Fetch of a partition", "a Fetch without partitions")
    return partitions[0]


def _raise_byte_limits(fetch: Request) -> None:
    """Raise the byte limits of a Fetch, so that one response has all new batches and a case can edit them together."""
    fetch.message.max_bytes = max(fetch.message.max_bytes, FETCH_BYTES)
    for partition in (partition for topic in fetch.message.topics for partition in topic.partitions):
        partition.partition_max_bytes = max(partition.partition_max_bytes, FETCH_BYTES)


class Feed:
    """Edits the successful responses to the broker's metadata Fetch requests, until the case ends.

    While `is_frozen` is set, their records are removed. The high watermark does not advance beyond `commit_limit`; set
    that to 0 to stop it advancing. The optional callback `change` makes a final edit to each response's partition, in
    the controller's thread.
    """

    def __init__(self, broker: Broker) -> None:
        self.is_frozen = False
        self.commit_limit = NO_LIMIT
        self.change: Callable[[FetchPartition, FetchedPartition], None] | None = None
        self._broker = broker
        self._high_watermark = -1
        self._batches: dict[int, Batch] = {}
        self._injected: dict[int, bytes] = {}
        self._to_inject: list[tuple[int, bytes]] = []
        """Pairs of an offset and an encoded record, which is to replace the next NoOpRecord after that offset."""
        broker.on("Fetch", change_request=_raise_byte_limits, change=self._edit, delay_s=RESPONSE_DELAY_S, times=None)

    @classmethod
    async def of_serving(cls, broker: Broker) -> Feed:
        """Wait until the broker serves clients, then return a Feed that edits its metadata Fetch responses.

        Starts the broker if needed, and waits until the first response has been edited. Raises FailedError.
        """
        await broker.serving()
        feed = cls(broker)
        await broker.until(lambda: feed._high_watermark >= 0 or None, "a Fetch without an error")
        return feed

    def _edit(self, request: Request, response: Any) -> None:
        for partition in (partition for topic in response.responses for partition in topic.partitions):
            if partition.error_code:
                continue
            records = b"".join(self._with_injected(partition.records or b""))
            partition.records = b"" if self.is_frozen else records
            self._high_watermark = max(self._high_watermark, min(partition.high_watermark, self.commit_limit))
            partition.high_watermark = self._high_watermark
            if (change := self.change) is not None:
                change(partition_of(request), partition)

    def _with_injected(self, records: bytes) -> Iterator[bytes]:
        for position, header in iter_headers(records):
            offset, batch = header.base_offset, decode_batch(records, position)
            is_new_no_op = offset not in self._batches and list(batch.values) == [encode_record(NoOpRecord(), 0)]
            if is_new_no_op and self._to_inject and offset > self._to_inject[0][0]:
                self._injected[offset] = self._to_inject[0][1]
                del self._to_inject[0]
            self._batches[offset] = batch
            value = self._injected.get(offset)
            yield records[position : position + header.size] if value is None else batch_like(header, [value])

    async def inject(self, record: Message) -> int:
        """Put a record in place of the controller's next NoOpRecord, and return its offset. Raises FailedError."""
        broker = self._broker
        self._to_inject.append((await broker.controller.read(lambda image: image.offset), encode_record(record, 0)))
        within_s = broker.settings.timeout_s + IDLE_INTERVAL_MS / 1000
        await broker.until(lambda: not self._to_inject or None, "a Fetch of a NoOpRecord", within_s)
        return max(self._injected)

    def withdraw_injected(self) -> None:
        """Discard the injected records, so that the broker gets the real ones if it fetches those offsets again."""
        self._injected.clear()

    def batches_of(self, topic: Topic) -> list[BatchHeader]:
        """Return the headers of the fetched batches with the topic's id, even of those withheld from the broker."""
        found = [batch.header for batch in list(self._batches.values()) if topic.id in b"".join(batch.values)]
        require(found, "Fetch requests", "one at the offset of the topic's records", "none")
        return found

    def start_of(self, epoch: int) -> int:
        """Return the first offset of a leader epoch that has begun during the case, once the broker has fetched it."""
        return min(offset for offset, batch in self._batches.copy().items() if batch.header.leader_epoch == epoch)

    async def position(self) -> FetchPartition:
        """Wait for the broker's second Fetch from now, and return its partition entry. Raises FailedError.

        The first Fetch is skipped because it may not yet reflect the latest changes to this feed.
        """
        broker = self._broker
        return partition_of(await broker.next("Fetch", await broker.next("Fetch", broker.requests.latest)))

    async def fail_over(self) -> int:
        """Restart the controller, and return its new leader epoch once the broker's Fetch requests use that epoch.

        Sets `is_frozen`, so the broker gets no records until the caller clears it.
        """
        self.is_frozen = True
        epoch = await self._broker.fail_over()
        await fetches_in(self._broker, epoch)
        return epoch


async def fetches_in(broker: Broker, epoch: int) -> None:
    """Wait until the broker fetches in a leader epoch. Raises FailedError."""

    def found() -> bool | None:
        return partition_of(next(broker.requests.newest("Fetch"))).current_leader_epoch == epoch or None

    await broker.until(found, f"a Fetch of epoch {epoch}")
