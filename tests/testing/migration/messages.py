"""A producer, a consumer group and a transactional producer, and the ledger of what a cluster has acknowledged to them.

The ledger reads with a client too, so it judges real and simulated brokers alike. Every value is used once, so a write
whose outcome is unknown may be there or not.
"""

import itertools
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition

from pykraft.common.polling import poll
from tests.support.waiting import until
from tests.testing.migration.payer import FatalError, Payer

PLAIN, PAID = "plain", "paid"
TOPICS = {PLAIN: 2, PAID: 2}
"""The `topics` of the cluster."""
READERS, PAYERS = "readers", "payers"
TIMEOUT_S = 120
QUICK = {
    "log_level": 0,
    "reconnect.backoff.ms": 20,
    "reconnect.backoff.max.ms": 200,
    "retry.backoff.ms": 20,
    "retry.backoff.max.ms": 200,
}


def partitions_of(topic, offset=OFFSET_BEGINNING):
    return [TopicPartition(topic, index, offset) for index in range(TOPICS[topic])]


class Messages:
    """The clients of the `KafkaMigration` `m`, which has the TOPICS. Use it in a `with` block."""

    def __init__(self, m, acks="all"):
        self._common = {"bootstrap.servers": m.bootstrap_servers, **QUICK}
        self._numbers = itertools.count(1)
        self._is_idempotent = acks == "all"
        self._producer = Producer({**self._common, "acks": acks, "enable.idempotence": self._is_idempotent})
        self._payer = self._reader = None
        self._stack = ExitStack()
        self.acknowledged = set()
        self.transactions = {}
        """For each transaction's number, whether it is committed; None while the producer does not know."""
        self.offsets = {}
        """The latest offset of each partition of PLAIN whose commit the coordinator has acknowledged to READERS."""
        self.consumed = set()
        self.fatal_errors = []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._stack.close()
        self._producer = None

    def _consumer(self, group, **settings):
        own = {"enable.auto.commit": False, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 100}
        return Consumer({**self._common, "group.id": group, "fetch.error.backoff.ms": 50, **own, **settings})

    # -- single steps --------------------------------------------------------------------------------------------

    def write(self, count=1):
        """Write to the partitions of PLAIN in turn, and wait for the acknowledgements."""

        def note(error, message):
            if error is None:
                self.acknowledged.add(message.value())
            else:
                self.fatal_errors.append(error.name())

        for number in itertools.islice(self._numbers, count):
            self._producer.produce(PLAIN, b"%d" % number, partition=number % TOPICS[PLAIN], on_delivery=note)
        assert self._producer.flush(TIMEOUT_S) == 0

    def new_payer(self):
        """Return a new producer with the transactional id. It fences the earlier one, and ends its transaction."""
        return Payer(self._common["bootstrap.servers"])

    def begin(self):
        """Begin a transaction with a record in each partition of PAID, and its number as an offset of PAYERS."""
        self._payer = self._payer or self.new_payer()
        self.transactions[number := len(self.transactions) + 1] = None
        with self._ending_the_payer():
            for index in range(TOPICS[PAID]):
                self._payer.write(PAID, index, b"%d/%d" % (number, index))
            self._payer.commit_offset(PAYERS, PLAIN, 0, number)

    def end(self, *, commits):
        """Commit or abort the open transaction, unless an error has ended it."""
        if self._payer is not None:
            with self._ending_the_payer():
                self._payer.end(commits=commits)
                self.transactions[len(self.transactions)] = commits

    @contextmanager
    def _ending_the_payer(self):
        try:
            yield
        except FatalError as error:
            self.fatal_errors.append(str(error))
            self._payer = None

    def read(self):
        """Let the member of READERS take what there is, and commit. Return whether a commit was acknowledged."""
        if self._reader is None:
            timers = {"session.timeout.ms": 45_000, "heartbeat.interval.ms": 500}
            self._reader = self._stack.enter_context(closing(self._consumer(READERS, **timers)))
            self._reader.subscribe([PLAIN])
        self.consumed |= {each.value() for each in self._reader.consume(1000, 0.05) if not each.error()}
        with suppress(KafkaException):  # There is nothing new, or the group is rebalancing.
            for each in self._reader.commit(asynchronous=False):
                if each.error is None and each.offset >= 0:
                    self.offsets[each.partition] = each.offset
            return True
        return False

    def read_all(self):
        """Read until READERS has consumed all acknowledged records, and has committed its position."""

        def is_done():
            self.read()
            return self.acknowledged <= self.consumed and sum(self.offsets.values()) >= len(self.acknowledged)

        until(is_done, "the group has committed all records", deadline_s=TIMEOUT_S)

    # -- without a pause -----------------------------------------------------------------------------------------

    @contextmanager
    def working(self, rng, pause_s):
        """Run the three clients during a block. Each takes a step every `pause_s`."""
        is_over = threading.Event()

        def repeat(step):
            while not is_over.wait(pause_s):
                step()

        def transact():
            self.begin()
            self.end(commits=rng.random() < 0.7)

        with ThreadPoolExecutor() as pool:
            futures = [pool.submit(repeat, step) for step in (self.write, transact, self.read)]
            try:
                yield self
            finally:
                is_over.set()
        for each in futures:
            each.result()

    def let_work(self):
        """Wait until each of the working clients has had something acknowledged."""

        def progress():
            return len(self.acknowledged), sum(map(bool, [*self.transactions.values()])), sum([*self.offsets.values()])

        before = progress()
        until(lambda: all(map(int.__gt__, progress(), before, strict=True)), "all clients get on", deadline_s=TIMEOUT_S)

    # -- the verdict ---------------------------------------------------------------------------------------------

    def readable(self):
        """Return the values that a `read_committed` consumer gets, by (topic, partition)."""
        wanted = [*partitions_of(PLAIN), *partitions_of(PAID)]
        found, ended = {(each.topic, each.partition): [] for each in wanted}, set()

        def has_ended():
            for each in consumer.consume(10_000, 0.05):
                if not each.error():
                    found[each.topic(), each.partition()].append(each.value())
                elif each.error().code() == KafkaError._PARTITION_EOF:
                    ended.add((each.topic(), each.partition()))
            return ended == found.keys()

        with closing(self._consumer("judge", **{"enable.partition.eof": True})) as consumer:
            consumer.assign(wanted)
            until(has_ended, "all partitions are read", deadline_s=TIMEOUT_S)
        return found

    def committed(self, group):
        """Return a group's committed offsets of PLAIN, by partition."""

        def fetch():
            with suppress(KafkaException):
                offsets = consumer.committed(partitions_of(PLAIN), TIMEOUT_S / 4)
                return not any(each.error for each in offsets) and offsets
            return None

        with closing(self._consumer(group)) as consumer:
            offsets = until(fetch, f"the offsets of {group}", deadline_s=TIMEOUT_S)
        return {each.partition: each.offset for each in offsets if each.offset >= 0}

    def lost(self, settle_s=30):
        """Return what was acknowledged and is not so for `settle_s`, as (kind, subject)."""
        return poll(lambda: sorted(self._wrong()), settle_s, until=lambda found: not found, interval_s=0.2)

    def _wrong(self):
        counts = Counter(itertools.chain.from_iterable(self.readable().values()))
        yield from (("record", value) for value in self.acknowledged if value not in counts)
        yield from (("twice", value) for value, count in counts.items() if count > 1 and self._is_idempotent)
        visible = []
        for number, is_committed in self.transactions.items():
            parts = {b"%d/%d" % (number, index) in counts for index in range(TOPICS[PAID])}
            visible += [number] * (True in parts)
            if len(parts) > 1 or is_committed not in (None, *parts):
                yield "transaction", number
        if self.transactions and self.committed(PAYERS).get(0) != max(visible, default=None):
            yield "offset", (PAYERS, 0)
        stored = self.committed(READERS) if self.offsets else {}
        yield from (("offset", (READERS, key)) for key, each in self.offsets.items() if stored.get(key, -1) < each)
