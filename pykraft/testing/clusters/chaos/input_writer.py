"""Writes the input of a chaos run."""

import secrets
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from typing import Final

from pykraft.broker.storage.record_batch import encode_with_headers
from pykraft.chaos.input_and_output import WrittenInput
from pykraft.chaos.recorder import Recorder
from pykraft.chaos.tokens import AS_NUMBER, PREFIXES, TOKENS_MAX, Input, Tokens
from pykraft.common import real_time
from pykraft.common.topic_names import INTERNAL_TOPICS
from pykraft.core.image.model import TopicPartition
from pykraft.faults.errors import FaultError
from pykraft.testing.clusters import cluster_records
from pykraft.testing.clusters.chaos.input_template import InputTemplate
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers
from pykraft.testing.clusters.records import partition_of
from pykraft.testing.errors import RejectedError, WaitTimeoutError

FIRST_RECORD_S: Final = 0.1
THREADS_MAX: Final = 150
PENDING_S: Final = 0.3
PENDING_MIN: Final = 3
"""The number of unacknowledged input records at which writing to a partition pauses.

If `PENDING_S` times the input rate is higher, that number is used instead.
"""
WRITE_S: Final = 15.0
"""The timeout for writing an input record. A record that times out is not expected in the application's output."""
POSITIONING_S: Final = 10.0
"""The time that consumers get after the first Fetch to look up their starting offsets.

Until then, a chaos run writes input records only to partitions that a consumer has already fetched from.
"""


def new_input(brokers: ClusterBrokers, topic: str, template: InputTemplate) -> WrittenInput:
    """Return an empty `WrittenInput` with a random token prefix. Raises FaultError if the topic does not exist."""
    if topic in INTERNAL_TOPICS or (found := brokers.call(brokers.topic, topic)) is None:
        reason = brokers.call(cluster_records.no_such_topic, brokers, topic)
        raise FaultError(f"create the input topic before the run; {reason}")
    tokens = Tokens(secrets.choice(PREFIXES), template.placeholder or AS_NUMBER)
    return WrittenInput(topic, tokens, initial_partitions=len(found.partitions))


class InputWriter:
    """Writes input records with unique tokens. They are partitioned by key as in Java, or else round-robin."""

    def __init__(self, brokers: ClusterBrokers, recorder: Recorder, written: WrittenInput, template: InputTemplate):
        self._brokers = brokers
        self._recorder = recorder
        self._written = written
        self._template = template
        self._stopping = threading.Event()
        self._numbers = iter(range(TOKENS_MAX))
        self._first_fetch_s: float | None = None

    @contextmanager
    def writing(self, *, is_further: bool = False) -> Iterator[None]:
        """Write a chaos run's input records in a background thread during the `with` block.

        A stalled partition does not delay writes to the others. With `is_further`, the records are tracked as extra
        input that only probes whether the application still works.
        """
        self._stopping.clear()
        with ThreadPoolExecutor(1, "pykraft input") as thread:
            result = thread.submit(self._run, self._written.further if is_further else self._written.acknowledged)
            try:
                yield
            finally:
                self._stopping.set()
            result.result()

    def _run(self, acknowledged: list[Input]) -> None:
        pending: dict[Future[None], TopicPartition] = {}
        rate = self._template.records_per_s
        pending_max = max(PENDING_MIN, PENDING_S * rate)
        due_s = real_time.monotonic() + min(1 / rate, FIRST_RECORD_S)
        with ThreadPoolExecutor(THREADS_MAX, "pykraft input") as threads:
            for number in self._numbers:
                if self._stopping.wait(due_s - real_time.monotonic()):
                    break
                due_s = max(due_s + 1 / rate, real_time.monotonic() - PENDING_S)
                for write in [write for write in pending if write.done()]:
                    del pending[write]
                    write.result()
                busy = Counter(pending.values())
                partitions = self._brokers.call(self._partitions, self._filled(self._template.key, number))
                free = [partition for partition in partitions if busy[partition] < pending_max]
                if free and len(pending) < THREADS_MAX:
                    partition = free[number % len(free)]
                    pending[threads.submit(self._write, partition, number, acknowledged)] = partition
        for write in pending:
            write.result()

    def _partitions(self, key: bytes | None) -> list[TopicPartition]:
        fetched = set(self._recorder.ledger.consumers.partitions)
        if not fetched or (topic := self._brokers.topic(self._written.topic)) is None:
            return []
        now_s = self._recorder.now_s()
        self._first_fetch_s = self._first_fetch_s or now_s
        is_late = now_s - self._first_fetch_s > POSITIONING_S
        indexes = topic.partitions if key is None else [partition_of(key, len(topic.partitions))]
        return [TopicPartition(topic.id, index) for index in indexes if is_late or (topic.name, index) in fetched]

    def _filled(self, part: bytes | None, number: int) -> bytes | None:
        return part and self._written.tokens.fill(part, number)

    def _write(self, partition: TopicPartition, number: int, acknowledged: list[Input]) -> None:
        batch = encode_with_headers(
            self._filled(self._template.key, number),
            self._filled(self._template.value, number),
            [(name, self._filled(value, number)) for name, value in self._template.headers],
            real_time.time_ms(),
        )
        try:
            record = cluster_records.write(self._brokers, self._written.topic, partition, batch, WRITE_S)
        except (RejectedError, WaitTimeoutError) as error:
            self._written.failure = str(error)
        else:
            acknowledged.append(Input(number, partition, record.offset, self._recorder.now_s()))
