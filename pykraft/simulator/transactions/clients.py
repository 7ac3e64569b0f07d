"""Simulated transactional producers and read_committed consumers that behave like Kafka's Java client."""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Final

from pykraft.broker.replication.partition_read import Fetcher
from pykraft.broker.storage.record_batch import Record, decode_records, encode_batch, read_marker, split_batches
from pykraft.broker.transactions.shard import Shard
from pykraft.broker.transactions.transaction import VERSION_2, Producer
from pykraft.core.controller.errors import ApiError
from pykraft.core.log.batch import read_header
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchRequestData, FetchTopic
from pykraft.protocol.messages.fetch_response import FetchResponseData, PartitionData
from pykraft.simulator.replication.broker import Broker
from pykraft.simulator.replication.cluster import FaultyCluster
from pykraft.simulator.replication.controller import TOPIC
from pykraft.simulator.transactions.coordinator import Coordinator
from pykraft.simulator.transactions.invariants import Attempt, TransactionInvariants
from pykraft.simulator.transactions.tasks import Wait, request, sleep, spawn

DATA_PARTITIONS: Final = (1, 2)
BACKOFF_MS: Final = 30
PRODUCE_ATTEMPTS: Final = (1, 6)
TIMEOUTS_MS: Final = (300, 2_000)
_SHARED_KEYS: Final = (b"a", b"b")
_RETRIABLE: Final = (
    ErrorCode.NETWORK_EXCEPTION,
    ErrorCode.NOT_COORDINATOR,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.CONCURRENT_TRANSACTIONS,
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.NOT_ENOUGH_REPLICAS,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
)


class TransactionalProducer:
    """A simulated producer that runs transactions until it is fenced or `is_running` is set to False."""

    def __init__(
        self,
        name: str,
        cluster: FaultyCluster,
        coordinators: Mapping[int, Coordinator],
        invariants: TransactionInvariants,
    ) -> None:
        self.is_running, self.commits = True, 0
        self._name, self._cluster, self._coordinators, self._invariants = name, cluster, coordinators, invariants
        self._world, self._random = cluster.world, cluster.world.random
        any_broker = next(iter(coordinators.values()))
        self._version, self._is_verified = any_broker.version, any_broker.config.release.verifies_transactions
        self._producer = Producer(-1, -1)
        self._sequences: Counter[tuple[Producer, int]] = Counter()
        self._coordinator_epoch = 0
        spawn(self._world, self._run, lambda: self.is_running)

    async def _run(self) -> None:
        timeout_ms, expected = self._random.choice(TIMEOUTS_MS), None
        while True:
            try:
                self._producer = await self._send_to_coordinator(partial(_init, self._name, timeout_ms, expected))
            except ApiError as error:
                self._note(f"ends with {error.code.name}")
                self.is_running = False
                return
            try:
                while True:
                    await sleep(self._world, self._random.randint(0, self._cluster.pace_ms // 2))
                    await self._transact(self._invariants.begin())
            except ApiError as error:
                self._note(f"gets {error.code.name}, and bumps its epoch")
            expected = self._producer

    async def _transact(self, attempt: Attempt) -> None:
        self._note(f"begins transaction {attempt.number}")
        name, producer, rng = self._name, self._producer, self._random
        try:
            for index in rng.choices(DATA_PARTITIONS, k=rng.randint(1, 3)):
                if self._version < VERSION_2 and all(each[0] != index for each in attempt.acknowledged):
                    await self._send_to_coordinator(partial(_add, name, producer, index))
                await self._produce(attempt, index)
        except ApiError:
            with suppress(ApiError):
                await self._end(attempt)
            raise
        await sleep(self._world, rng.choice((0, self._cluster.pace_ms)))
        attempt.may_commit = rng.random() < 0.65
        await self._end(attempt)
        if attempt.may_commit:
            attempt.is_committed = True
            self.commits += 1

    async def _end(self, attempt: Attempt) -> None:
        name, producer, commits = self._name, self._producer, attempt.may_commit
        self._note(f"{'commits' if commits else 'aborts'} transaction {attempt.number}")
        # In version 1 a late EndTxn ends the next transaction, in Kafka too (KIP-890).
        self._producer = await self._send_to_coordinator(
            lambda shard: shard.end(name, producer, self._version, commits=commits),
            may_be_late=self._version >= VERSION_2,
        )
        self._note(f"has ended transaction {attempt.number}")

    async def _produce(self, attempt: Attempt, index: int) -> None:
        """Produce a transactional batch of one or two records, with retries.

        Each key is either unique, or shared with other batches so that compaction can remove the record.
        """
        keys = [b"%d-%d" % (attempt.number, len(attempt.acknowledged))]
        keys += self._random.sample(_SHARED_KEYS, self._random.randint(0, 1))
        keys = keys[self._random.randrange(len(keys)) :]
        records, sequence = [(key, b"%d" % attempt.number) for key in keys], self._sequences[self._producer, index]
        batch = encode_batch(records, self._world.wall_time_ms(), self._producer, sequence)
        for left in reversed(range(self._random.choice(PRODUCE_ATTEMPTS))):
            broker = (self._cluster.leader(index) or (self._cluster.brokers[1],))[0]
            handle = partial(self._coordinators[broker.id].produce, self._name, index, batch)
            try:
                # Without verification, a late batch begins a transaction that hangs, in Kafka too (KIP-890).
                offset = await request(broker, handle, self._world, may_be_late=self._is_verified)
            except ApiError as error:
                if error.code not in _RETRIABLE or not left:
                    raise
                await sleep(self._world, BACKOFF_MS)
            else:
                self._note(f"has transaction {attempt.number} in {TOPIC}-{index} at offset {offset}")
                attempt.acknowledged += [(index, offset + delta, key) for delta, key in enumerate(keys)]
                self._sequences[self._producer, index] += len(keys)
                return

    async def _send_to_coordinator[T](self, event: Callable[[Shard], Awaitable[T]], *, may_be_late: bool = False) -> T:
        """Send a request to the transaction coordinator, and retry on retriable errors.

        Coordinators with a lower epoch than the last one used are skipped.
        """

        async def handle(coordinator: Coordinator) -> T:
            return await event(coordinator.shard)

        while True:
            if known := [each for each in self._coordinators.values() if each.epoch >= self._coordinator_epoch]:
                chosen = self._random.choice(known)
                self._coordinator_epoch = chosen.epoch
                try:
                    return await request(chosen.node, partial(handle, chosen), self._world, may_be_late=may_be_late)
                except ApiError as error:
                    if error.code not in _RETRIABLE:
                        raise
            await sleep(self._world, BACKOFF_MS)

    def _note(self, text: str) -> None:
        self._world.note(
            None, f"producer {self._name} with id {self._producer.id}, epoch {self._producer.epoch} {text}"
        )


async def _init(name: str, timeout_ms: int, expected: Producer | None, shard: Shard) -> Producer:
    return await shard.init_producer(name, timeout_ms, *(expected or (-1, -1)))


async def _add(name: str, producer: Producer, index: int, shard: Shard) -> None:
    await shard.add_partitions(name, producer, [(TOPIC, index)], 0)


class Reader:
    """A read_committed consumer that reads a partition from its start. `records` holds the records read so far."""

    def __init__(self, index: int, invariants: TransactionInvariants) -> None:
        self.index, self.position = index, 0
        self.records: list[Record] = []
        self._invariants = invariants

    async def follow(self, cluster: FaultyCluster) -> None:
        """Fetch from random brokers in an endless loop."""
        while True:
            await sleep(cluster.world, cluster.world.random.randint(1, cluster.pace_ms))
            await self.fetch(cluster.world.random.choice(list(cluster.brokers.values())))

    async def fetch(self, broker: Broker) -> None:
        """Send one Fetch."""
        wanted = FetchPartition(self.index, fetch_offset=self.position)
        wanted.partition_max_bytes = broker.world.random.choice((100, 300, 10_000))
        topic = FetchTopic("", broker.replicas.topic_ids.get(TOPIC, bytes(16)), [wanted])
        sent = FetchRequestData(max_bytes=10_000, isolation_level=1, topics=[topic])
        fetcher = Fetcher(broker.fetch_version, is_read_committed=True)
        response: FetchResponseData | None = await Wait(partial(broker.serve, sent, fetcher))
        if response is None:
            return
        for result in (partition for topic in response.responses for partition in topic.partitions):
            if result.error_code == ErrorCode.OFFSET_OUT_OF_RANGE and (replica := broker.replica(self.index)):
                self.position = max(self.position, replica.log.start_offset)
            for record in self._committed_records(result):
                self._invariants.check_read(f"a reader of {TOPIC}-{self.index} at broker {broker.id}", record)
                self.records.append(record)

    def _committed_records(self, result: PartitionData) -> Iterator[Record]:
        pending = sorted((each.first_offset, each.producer_id) for each in result.aborted_transactions or ())
        aborting: set[int] = set()
        for batch in split_batches(result.records or b""):
            header = read_header(batch)
            while pending and pending[0][0] < header.next_offset:
                aborting.add(pending.pop(0)[1])
            if not header.is_control and header.producer_id not in aborting:
                yield from (each for each in decode_records(batch) if each.offset >= self.position)
            elif header.is_control and (marker := read_marker(batch)) is not None and not marker.is_commit:
                aborting.discard(header.producer_id)
            self.position = header.next_offset
