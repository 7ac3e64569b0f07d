"""Generates requests of transactional producers that mostly follow the protocol, and of their consumers.

DescribeTransactions follows each request that may change a transaction.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import ClassVar, Final

from pykraft.conformance.endpoint.apis import TRANSACTIONS_V2_SINCE
from pykraft.conformance.endpoint.generator import batches
from pykraft.conformance.endpoint.generator.episodes import Recorder
from pykraft.conformance.endpoint.messages import UNKNOWN_TOPIC_ID, ApiStruct, FieldValues, message
from pykraft.conformance.endpoint.outcomes import response_of
from pykraft.core.log.batch import TRANSACTIONAL_ATTRIBUTE
from pykraft.protocol.api import ApiKey

K = ApiKey
type _Partition = tuple[str, int]
CHANGES: Final[Mapping[ApiKey, float]] = {
    K.INIT_PRODUCER_ID: 7,
    K.ADD_PARTITIONS_TO_TXN: 14,
    K.PRODUCE: 26,
    K.ADD_OFFSETS_TO_TXN: 7,
    K.TXN_OFFSET_COMMIT: 7,
    K.END_TXN: 16,
}
READS: Final[Mapping[ApiKey, float]] = {
    K.FETCH: 14,
    K.LIST_OFFSETS: 7,
    K.DESCRIBE_PRODUCERS: 3,
    K.OFFSET_FETCH: 9,
    K.DESCRIBE_TRANSACTIONS: 1,
    K.LIST_TRANSACTIONS: 3,
    K.FIND_COORDINATOR: 1,
}


class Transactions(Recorder):
    """Generates requests of one or two transactional producers, and requests that read their results."""

    weights: ClassVar[Mapping[ApiKey, float]] = {**CHANGES, **READS}
    length = 50
    topic_names: ClassVar[Sequence[str]] = ("plain",)

    def set_up(self) -> None:
        prefix = self.builder.prefix
        self.groups = {f"{prefix}tx-{each}": f"{prefix}group-{each}" for each in range(self.rng.choice([1, 2]))}
        """The group of each transactional id."""
        self.known: dict[str, ApiStruct] = {}
        self.topics = [prefix + "plain"]
        self.keep_to_one_transaction_protocol(lambda: self.rng.random() < 0.5)

    def run_action(self) -> None:
        self.id = self.rng.choice(list(self.groups))
        self.act(self.weights if self.id in self.known else {K.INIT_PRODUCER_ID: 1})
        if self.key is K.ADD_OFFSETS_TO_TXN:
            for key in (each for each in (K.TXN_OFFSET_COMMIT, K.OFFSET_FETCH) if each in self.versions):
                self.act({key: 1})

    def act(self, weights: Mapping[ApiKey, float]) -> None:
        self.state = self.known.get(self.id)
        key = self.key = self.choose(weights)
        self.version = version = self.vary(self.versions[key], self.versions[key][-1], rate=0.4)
        self.send(message(key, **self.fields_by_api()[key]()), version)
        if key not in READS:
            self.observe()

    def observe(self) -> None:
        described = response_of(self.read_state(K.DESCRIBE_TRANSACTIONS, transactional_ids=[self.id]))
        [state] = described.transaction_states
        if not state.error_code:
            self.known[self.id] = state

    # -- values --------------------------------------------------------------------------------------------------

    def producer(self, rate: float = 0.15) -> tuple[int, int]:
        """Return the producer's id and epoch, or those of its fenced predecessor."""
        if self.state is None:
            return -1, -1
        producer_id, epoch = self.state.producer_id, self.state.producer_epoch
        return producer_id, self.pick([epoch], 0, rate=rate)

    def any_id(self) -> str:
        return self.pick([self.id], f"{self.builder.prefix}absent", rate=0.04)

    def identity(self, rate: float = 0.15) -> FieldValues:
        producer_id, epoch = self.producer(rate)
        return {"transactional_id": self.any_id(), "producer_id": producer_id, "producer_epoch": epoch}

    def partition(self, *wrong: _Partition) -> _Partition:
        return self.pick([(each, index) for each in self.topics for index in (0, 1)], *wrong, rate=0.05)

    def partitions(self, *wrong: _Partition) -> Iterable[tuple[str, list[int]]]:
        """Return one to three random partitions, grouped by topic."""
        topics: dict[str, list[int]] = {}
        for topic, index in sorted({self.partition(*wrong) for _ in range(self.vary([1, 2], 3))}):
            topics.setdefault(topic, []).append(index)
        return topics.items()

    def added(self) -> list[_Partition]:
        """Return the partitions of the generated topics that are in the current transaction."""
        topics = self.state.topics if self.state else ()
        return sorted((each.topic, index) for each in topics if each.topic in self.topics for index in each.partitions)

    def topic(self, name: str, ids_since: int, field: str = "name") -> FieldValues:
        if self.version < ids_since:
            return {field: name}
        return {"topic_id": self.builder.topic_ids.get(name, UNKNOWN_TOPIC_ID)}

    def batch(self, partition: _Partition, producer: tuple[int, int], attributes: int) -> bytes:
        epoch, last, following = self.builder.sequences.get((*partition, producer[0]), (-1, 0, 0))
        sequence = self.sequence(last, following, is_first=epoch != producer[1])
        size, time_ms = self.rng.choice([1, 2]), self.builder.now_ms + self.rng.randrange(1000)
        body = b"".join(batches.record(at, b"v", b"k") for at in range(size))
        return batches.batch_of(body, size, time_ms, attributes=attributes, producer=(*producer, sequence))

    def sequence(self, last: int, following: int, *, is_first: bool) -> int:
        return 0 if is_first else self.pick([following], last, following + 1, rate=0.15)

    # -- requests ------------------------------------------------------------------------------------------------

    def fields_by_api(self) -> dict[ApiKey, Callable[[], FieldValues]]:
        """Map each API to the method that generates the fields of its requests."""
        return {
            K.INIT_PRODUCER_ID: self.init_producer_id,
            K.ADD_PARTITIONS_TO_TXN: self.add_partitions_to_txn,
            K.PRODUCE: self.produce,
            K.ADD_OFFSETS_TO_TXN: self.add_offsets_to_txn,
            K.TXN_OFFSET_COMMIT: self.txn_offset_commit,
            K.END_TXN: self.end_txn,
            K.FETCH: self.fetch,
            K.LIST_OFFSETS: self.list_offsets,
            K.DESCRIBE_PRODUCERS: self.describe_producers,
            K.OFFSET_FETCH: self.offset_fetch,
            K.DESCRIBE_TRANSACTIONS: self.describe_transactions,
            K.LIST_TRANSACTIONS: self.list_transactions,
            K.FIND_COORDINATOR: self.find_coordinator,
        }

    def init_producer_id(self) -> FieldValues:
        timeout_ms = self.pick([self.builder.timeout_ms], 0, 2**31 - 1)
        producer_id, epoch = self.producer(0.4) if self.version >= 3 and self.rng.random() < 0.5 else (-1, -1)
        fields = {"producer_id": producer_id, "producer_epoch": epoch}
        return fields | {"transactional_id": self.id, "transaction_timeout_ms": timeout_ms}

    def add_partitions_to_txn(self) -> FieldValues:
        wrong = (f"{self.builder.prefix}absent", 0), (self.topics[0], 99)
        topics = [{"name": topic, "partitions": indexes} for topic, indexes in self.partitions(*wrong)]
        return {f"v3_and_below_{name}": value for name, value in (self.identity() | {"topics": topics}).items()}

    def produce(self) -> FieldValues:
        topic, index = partition = self.vary(self.added() or [self.partition()], self.partition(), rate=0.2)
        self.builder.mistakes += partition not in self.added() and self.version < TRANSACTIONS_V2_SINCE[K.PRODUCE]
        records = self.batch(partition, self.producer(), TRANSACTIONAL_ATTRIBUTE)
        data = [self.topic(topic, 13) | {"partition_data": [{"index": index, "records": records}]}]
        return {"transactional_id": self.id, "acks": -1, "timeout_ms": 60_000, "topic_data": data}

    def add_offsets_to_txn(self) -> FieldValues:
        return self.identity() | {"group_id": self.groups[self.id]}

    def txn_offset_commit(self) -> FieldValues:
        offset = {"committed_offset": self.rng.randrange(99), "committed_metadata": self.pick(["m", None], "x" * 5000)}
        topics = [
            self.topic(topic, 6) | {"partitions": [offset | {"partition_index": each} for each in indexes]}
            for topic, indexes in self.partitions((f"{self.builder.prefix}absent", 0))
        ]
        return self.identity() | {"group_id": self.groups[self.id], "topics": topics}

    def end_txn(self) -> FieldValues:
        return self.identity(0.25) | {"committed": self.rng.random() < 0.5}

    def fetch_bytes(self, topic: str) -> int:
        return 1 << 20

    def fetch(self) -> FieldValues:
        def wanted(topic: str, index: int) -> FieldValues:
            offset = self.vary([0], self.rng.randint(0, self.builder.ends.get((topic, index), 0) + 1), rate=0.4)
            return {"partition": index, "fetch_offset": offset, "partition_max_bytes": self.fetch_bytes(topic)}

        topics = [
            self.topic(topic, 13, "topic") | {"partitions": [wanted(topic, each) for each in indexes]}
            for topic, indexes in self.partitions()
        ]
        return {"isolation_level": self.vary([1], 0, rate=0.25), "max_bytes": 1 << 24, "topics": topics}

    def list_offsets(self) -> FieldValues:
        time_ms = self.vary(
            [-1], -2, self.builder.now_ms + self.rng.randrange(1000), self.builder.now_ms + 10**6, rate=0.5
        )
        topics = [
            {"name": topic, "partitions": [{"partition_index": each, "timestamp": time_ms} for each in indexes]}
            for topic, indexes in self.partitions()
        ]
        is_committed = self.version >= 2 and self.rng.random() < 0.8
        return {"replica_id": -1, "isolation_level": int(is_committed), "topics": topics}

    def describe_producers(self) -> FieldValues:
        return {"topics": [{"name": topic, "partition_indexes": indexes} for topic, indexes in self.partitions()]}

    def offset_fetch(self) -> FieldValues:
        topics = [self.topic(topic, 10) | {"partition_indexes": indexes} for topic, indexes in self.partitions()]
        is_of_all = self.version >= 2 and self.rng.random() < 0.4
        group: FieldValues = {"group_id": self.groups[self.id], "topics": None if is_of_all else topics}
        stable = {"require_stable": self.version >= 7 and self.rng.random() < 0.7}
        return stable | ({"groups": [group]} if self.version >= 8 else group)

    def describe_transactions(self) -> FieldValues:
        return {"transactional_ids": list(dict.fromkeys([self.any_id(), self.vary(list(self.groups))]))}

    def list_transactions(self) -> FieldValues:
        states = ["Ongoing", "Empty", "CompleteAbort", "CompleteCommit"]
        return {
            "state_filters": self.rng.sample(states, self.vary([0], 1, 3, rate=0.5)),
            "producer_id_filters": self.vary([[]], [self.producer()[0]], rate=0.3),
        }

    def find_coordinator(self) -> FieldValues:
        keys: FieldValues = {"coordinator_keys": [self.any_id()]} if self.version >= 4 else {"key": self.any_id()}
        return keys | {"key_type": min(self.version, 1)}
