"""The producers and the consumer of a simulated cluster."""

from collections.abc import Callable, Mapping
from functools import partial
from itertools import count
from typing import Final

from pykraft.broker.replication.partition_read import Fetcher
from pykraft.broker.replication.session_cache import next_epoch
from pykraft.broker.storage.record_batch import encode_batch, split_batches, with_crc
from pykraft.core.controller.errors import ApiError
from pykraft.core.log.batch import HEADER_SIZE, read_header
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchRequestData, FetchTopic
from pykraft.protocol.messages.fetch_response import FetchResponseData
from pykraft.protocol.uuids import Uuid
from pykraft.simulator.invariants import InvariantError
from pykraft.simulator.replication.broker import Broker
from pykraft.simulator.replication.cluster import FaultyCluster
from pykraft.simulator.replication.controller import TOPIC
from pykraft.simulator.replication.invariants import PartitionInvariants

RETRY_BACKOFF_MS: Final = 300
CONSUMER_WAIT_MS: Final = 600_000
"""The consumer's fetch wait. It outlasts a simulation, so that a missed wake-up fails the run."""


class Producers:
    """Simulated producers that write unique records to one partition, at any broker that believes it is the leader.

    One producer is idempotent and retries. The others send each batch once.
    """

    def __init__(self, cluster: FaultyCluster, index: int) -> None:
        self.acknowledged = 0
        self._cluster, self._world, self._index = cluster, cluster.world, index
        self._invariants = cluster.invariants[index]
        self._numbers = count()
        self._sequence, self.is_retrying = 0, False

    def write(self, *, needs_all: bool = True) -> None:
        """Produce one new batch without retries; with acks=all if `needs_all` is set."""
        self._send(self._batch(), lambda code: None, needs_all=needs_all)

    def write_idempotent(self) -> None:
        """Send the idempotent producer's next batch, with retries.

        Do nothing while the previous batch is unacknowledged.
        """
        if self.is_retrying:
            return
        batch, self.is_retrying = self._batch(), True
        header = read_header(batch)._replace(producer_id=1, producer_epoch=0, base_sequence=self._sequence)
        batch = with_crc(header, batch[HEADER_SIZE:])

        def on_result(code: ErrorCode) -> None:
            if code or self._world.is_lost():
                self._world.after(RETRY_BACKOFF_MS, partial(self._send, batch, on_result, needs_all=True))
            else:
                self._sequence, self.is_retrying = self._sequence + header.record_count, False

        self._send(batch, on_result, needs_all=True)

    def _batch(self) -> bytes:
        size = self._world.random.choice((1, 1, 1, 2, 3))
        return encode_batch([(None, b"%d" % next(self._numbers)) for _ in range(size)], 0)

    def _send(self, batch: bytes, on_result: Callable[[ErrorCode], None], *, needs_all: bool) -> None:
        if (leader := self._cluster.leader(self._index)) is None:
            on_result(ErrorCode.NOT_LEADER_OR_FOLLOWER)
            return
        broker, replica = leader
        try:
            base_offset, end_offset, _ = replica.append(batch, needs_min_isr=needs_all)
        except ApiError as error:
            on_result(error.code)
            return
        self._world.note(broker.id, f"{replica} has a batch at offsets {base_offset} to {end_offset - 1}")
        broker.check()

        def on_change() -> None:
            if (code := replica.commit_result(end_offset)) is not None and on_change in replica.watchers:
                del replica.watchers[on_change]
                if not code:
                    broker.check()
                    self._invariants.note_acknowledged(base_offset, batch)
                    self.acknowledged += 1
                    self._world.note(broker.id, f"{replica} acknowledges offset {base_offset}")
                on_result(code)

        if needs_all:
            replica.watchers[on_change] = None
            on_change()


class Consumer:
    """A simulated consumer that reads all partitions in a fetch session with one broker, even a follower.

    `positions` holds the next offset of each partition.
    """

    def __init__(self, broker: Broker, topic_id: Uuid, invariants: Mapping[int, PartitionInvariants]) -> None:
        self.broker = broker
        self.positions = dict.fromkeys(invariants, 0)
        self._world, self._topic_id, self._invariants = broker.world, topic_id, invariants
        self._id = self._epoch = 0
        self._moved: list[int] = []
        self._fetch()

    def _fetch(self) -> None:
        bytes_max = self._world.random.choice((100, 10_000))
        wanted = [
            FetchPartition(index, fetch_offset=self.positions[index], partition_max_bytes=bytes_max)
            for index in (self._moved if self._epoch else self.positions)
        ]
        request = FetchRequestData(
            max_wait_ms=CONSUMER_WAIT_MS,
            min_bytes=1,
            max_bytes=bytes_max,
            session_id=self._id,
            session_epoch=self._epoch,
            topics=[FetchTopic("", self._topic_id, wanted)],
        )
        self.broker.serve(request, Fetcher(self.broker.fetch_version), self._receive)

    def _receive(self, response: FetchResponseData | None) -> None:
        if response is None or response.error_code or self._world.is_lost():
            self._epoch = 0
            self._world.after(RETRY_BACKOFF_MS, self._fetch)
            return
        self._id, self._epoch = response.session_id, next_epoch(self._epoch) if response.session_id else 0
        before, results = dict(self.positions), [each for topic in response.responses for each in topic.partitions]
        for result in results:
            index, replica = result.partition_index, self.broker.replica(result.partition_index)
            if result.error_code == ErrorCode.OFFSET_OUT_OF_RANGE and replica is not None:
                self.positions[index] = replica.log.start_offset
            for batch in split_batches(result.records or b""):
                header = read_header(batch)
                if not header.base_offset <= self.positions[index] < header.next_offset <= result.high_watermark:
                    raise InvariantError(f"{TOPIC}-{index}: a consumer at {self.positions[index]} gets {header}")
                self._invariants[index].check_committed("a consumer", batch)
                self.positions[index] = header.next_offset
        self._moved = [index for index, offset in self.positions.items() if offset != before[index]]
        has_failed = any(each.error_code for each in results)
        self._world.after(RETRY_BACKOFF_MS if has_failed else self._world.delay_ms(), self._fetch)
