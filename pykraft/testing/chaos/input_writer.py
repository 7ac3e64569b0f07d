"""Writes the input of a chaos run."""

from __future__ import annotations

import secrets
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count
from typing import Final

from pykraft.broker.storage.record_batch import encode_batch
from pykraft.chaos.ledger import Ledger
from pykraft.chaos.tokens import PLACEHOLDER, PREFIXES, Input, Tokens
from pykraft.common import real_time
from pykraft.common.topic_names import INTERNAL_TOPICS
from pykraft.faults.errors import FaultError
from pykraft.image.model import TopicPartition
from pykraft.testing import cluster_records
from pykraft.testing.cluster_brokers import ClusterBrokers
from pykraft.testing.errors import RejectedError, WaitTimeoutError
from pykraft.testing.records import as_bytes

RECORDS_PER_S: Final = 10
PENDING_MAX: Final = 3
"""A partition with this many unacknowledged records leaves its turn to the others."""
WRITE_S: Final = 15.0
"""A record that is not acknowledged within this time is not expected in the output."""
POSITIONING_S: Final = 10.0
"""For this long only fetched partitions get records, since a consumer may still look for the others' ends."""


class InputWriter:
    """Writes records with tokens to the partitions in turn. `failure` is the latest reason for a failed write."""

    def __init__(self, brokers: ClusterBrokers, ledger: Ledger, topic: str, value: str | None) -> None:
        """Raises FaultError."""
        if topic in INTERNAL_TOPICS or brokers.call(brokers.topic, topic) is None:
            reason = brokers.call(cluster_records.no_such_topic, brokers, topic)
            raise FaultError(f"create the input topic before the run; {reason}")
        self.topic, self.tokens = topic, Tokens(secrets.choice(PREFIXES))
        self.acknowledged: list[Input] = []
        self.failure: str | None = None
        self._stopping = threading.Event()
        self._brokers, self._ledger = brokers, ledger
        self._value = as_bytes("the input value", value) or PLACEHOLDER.encode()
        self._first_fetch_s: float | None = None

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Write while the block runs. A partition that hangs holds up no other."""
        with ThreadPoolExecutor(1, "pykraft input") as thread:
            result = thread.submit(self._run)
            try:
                yield
            finally:
                self._stopping.set()
            result.result()

    def _run(self) -> None:
        pending: dict[Future[None], TopicPartition] = {}
        due_s = real_time.monotonic()
        with ThreadPoolExecutor(int(RECORDS_PER_S * WRITE_S), "pykraft input") as threads:
            for number in count():
                due_s = max(due_s + 1 / RECORDS_PER_S, real_time.monotonic())
                if self._stopping.wait(due_s - real_time.monotonic()):
                    break
                for write in [each for each in pending if each.done()]:
                    del pending[write]
                    write.result()
                busy = Counter(pending.values())
                if free := [each for each in self._brokers.call(self._partitions) if busy[each] < PENDING_MAX]:
                    key = free[number % len(free)]
                    pending[threads.submit(self._write, key, self.tokens.token(number))] = key
        for each in pending:
            each.result()

    def _partitions(self) -> list[TopicPartition]:
        fetched, now_s = set(self._ledger.consumers.partitions), self._ledger.now_s()
        if not fetched or (topic := self._brokers.topic(self.topic)) is None:
            return []
        self._first_fetch_s = self._first_fetch_s or now_s
        is_late = now_s - self._first_fetch_s > POSITIONING_S
        return [TopicPartition(topic.id, each) for each in topic.partitions if is_late or (self.topic, each) in fetched]

    def _write(self, key: TopicPartition, token: bytes) -> None:
        batch = encode_batch([(None, self._value.replace(PLACEHOLDER.encode(), token))], real_time.time_ms())
        try:
            record = cluster_records.write(self._brokers, self.topic, key, batch, WRITE_S)
        except (RejectedError, WaitTimeoutError) as error:
            self.failure = str(error)
        else:
            self.acknowledged.append(Input(token, key, record.offset, self._ledger.now_s()))
