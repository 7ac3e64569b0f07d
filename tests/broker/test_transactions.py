"""Tests of transactions with raw requests: differences between releases, timeouts, and delayed requests."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count

import pytest

from pykraft.broker.storage.record_batch import encode_batch
from pykraft.common.address import HostPort
from pykraft.conformance.endpoint.messages import message
from pykraft.protocol.api import ApiKey as K
from pykraft.protocol.api import response_class
from pykraft.protocol.errors import ErrorCode as E
from pykraft.testing import cluster
from pykraft.transport import BlockingConnection
from tests.client_libraries.raw_records import fetch, produce_request
from tests.support.waiting import until

pytestmark = pytest.mark.integration
DEADLINE_S = 60
_names = count()


class Producer:
    """A raw transactional producer with its own topic at broker 1. `coordinator` is its coordinator's broker id."""

    def __init__(self, c, timeout_ms=600_000, coordinator=1):
        self.c, self.name, self.coordinator, self.sequence = c, f"t{next(_names)}", coordinator, 0
        self.topic = self.new_topic()
        until(lambda: not self.init(timeout_ms), "a producer id", deadline_s=DEADLINE_S)

    def send(self, broker_id, request, version):
        with BlockingConnection(*HostPort.parse(self.c.broker(broker_id).address), "test", DEADLINE_S) as connection:
            return connection.ask(request, version, response_class(request.API_KEY))

    def new_topic(self):
        self.c.create_topic(name := f"topic{next(_names)}", assignments=[[1]])
        return name

    def init(self, timeout_ms=600_000):
        request = message(K.INIT_PRODUCER_ID, transactional_id=self.name, transaction_timeout_ms=timeout_ms)
        if not (response := self.send(self.coordinator, request, 4)).error_code:
            self.id, self.epoch = response.producer_id, response.producer_epoch
        return response.error_code

    def add(self, *topics):
        fields = {"transactional_id": self.name, "producer_id": self.id, "producer_epoch": self.epoch}
        fields["topics"] = [{"name": each, "partitions": [0]} for each in topics or [self.topic]]
        request = message(K.ADD_PARTITIONS_TO_TXN, **{f"v3_and_below_{key}": each for key, each in fields.items()})
        results = self.send(self.coordinator, request, 3).results_by_topic_v3_and_below
        return {each.name: each.results_by_partition[0].partition_error_code for each in results}

    def produce(self, version=9):
        request = produce_request(self.topic, encode_batch([(None, b"v")], 0, (self.id, self.epoch), self.sequence))
        request.transactional_id = self.name
        code = self.send(1, request, version).responses[0].partition_responses[0].error_code
        self.sequence += not code
        return code

    def end(self, *, commits=True):
        request = message(K.END_TXN, transactional_id=self.name, producer_id=self.id, producer_epoch=self.epoch)
        request.committed = commits
        return self.send(self.coordinator, request, 3).error_code

    def describe(self):
        request = message(K.DESCRIBE_TRANSACTIONS, transactional_ids=[self.name])
        return self.send(self.coordinator, request, 0).transaction_states[0]

    def wait(self, state):
        until(lambda: self.describe().transaction_state == state, state, deadline_s=DEADLINE_S)

    def offsets(self):
        """Return the last stable offset and the high watermark."""
        result = fetch(self, self.topic)
        return result.last_stable_offset, result.high_watermark


@contextmanager
def coordinated(replicas=(1,), **options):
    patient = {"broker_session_timeout_ms": 600_000, "replica_lag_time_max_ms": 600_000}
    with cluster(len(replicas), **patient, **options) as c:
        c.create_topic("__transaction_state", assignments=[list(replicas)])
        yield c


@pytest.fixture(scope="module")
def shared():
    with coordinated(release="4.4", transaction_abort_timed_out_transaction_cleanup_interval_ms=10) as c:
        yield c


@pytest.fixture
def c(shared):
    yield shared
    shared.reset()


@pytest.mark.parametrize(
    ("options", "version", "error"),
    [
        ({"release": "3.5"}, 9, E.NONE),
        ({"release": "3.6"}, 9, E.INVALID_TXN_STATE),
        ({"release": "3.9"}, 11, E.TRANSACTION_ABORTABLE),
        ({"transaction_partition_verification_enable": False}, 11, E.NONE),
    ],
)
def test_a_late_batch_causes_a_hanging_transaction_only_without_verification(options, version, error):
    with coordinated(**options) as c:
        producer = Producer(c)
        producer.add()
        assert producer.end(commits=False) == E.NONE
        producer.wait("CompleteAbort")
        assert producer.produce(version) == error
        assert producer.offsets() == ((1, 1) if error else (1, 2))


def test_a_batch_is_rejected_if_a_marker_is_written_during_its_verification(c):
    producer = Producer(c)
    producer.add()
    confirmed = {
        "results_by_transaction": {"topic_results": {"results_by_partition": {"partition_error_code": "NONE"}}}
    }
    held = c.on("AddPartitionsToTxn", client_id="broker-1-txn-verifier", hold=True, change=confirmed)
    with ThreadPoolExecutor(1) as pool:
        produced = pool.submit(producer.produce)
        until(lambda: held.held, "the verification", deadline_s=DEADLINE_S)
        producer.end(commits=False)
        producer.wait("CompleteAbort")
        held.release()
        assert produced.result() == E.INVALID_TXN_STATE
    assert producer.offsets() == (1, 1)


def test_not_coordinator_during_verification_gives_the_producer_a_retriable_error(c):
    producer = Producer(c)
    c.on("AddPartitionsToTxn", error="NOT_COORDINATOR")
    assert (producer.produce(12), producer.produce(12)) == (E.NOT_ENOUGH_REPLICAS, E.NONE)
    assert [each.topic for each in producer.describe().topics] == [producer.topic]


def test_a_transaction_that_times_out_is_aborted_and_its_producer_fenced(c):
    producer = Producer(c, timeout_ms=1)
    producer.add()
    producer.wait("CompleteAbort")
    assert (producer.offsets(), producer.end()) == ((1, 1), E.PRODUCER_FENCED)


def test_add_partitions_to_txn_adds_no_partition_if_one_fails(c):
    producer = Producer(c)
    other = producer.new_topic()
    c.on("AddPartitionsToTxn", topic=other, partition=0, error="UNKNOWN_TOPIC_OR_PARTITION")
    wanted = {producer.topic: E.OPERATION_NOT_ATTEMPTED, other: E.UNKNOWN_TOPIC_OR_PARTITION}
    assert (producer.add(producer.topic, other), producer.describe().transaction_state) == (wanted, "Empty")


def test_a_transaction_completes_once_the_topic_that_rejects_its_marker_is_deleted(c):
    producer = Producer(c)
    other = producer.new_topic()
    producer.add(producer.topic, other)
    c.on("WriteTxnMarkers", topic=other, error="NOT_ENOUGH_REPLICAS", times=None)
    assert (producer.produce(), producer.end()) == (E.NONE, E.NONE)
    until(lambda: [each.topic for each in producer.describe().topics] == [other], "a marker", deadline_s=DEADLINE_S)
    assert (producer.offsets(), producer.init()) == ((2, 2), E.CONCURRENT_TRANSACTIONS)
    c.delete_topic(other)
    producer.wait("CompleteCommit")


def test_an_idle_transactional_id_expires():
    often = {"transaction_remove_expired_transaction_cleanup_interval_ms": 10}
    with coordinated(transactional_id_expiration_ms=1, **often) as c:
        idle = Producer(c)
        until(lambda: idle.describe().error_code == E.TRANSACTIONAL_ID_NOT_FOUND, "the expiry", deadline_s=DEADLINE_S)
        assert idle.add() == {idle.topic: E.INVALID_PRODUCER_ID_MAPPING}


def _end_offset(producer, broker_id):
    topics = [{"name": "__transaction_state", "partitions": [{"timestamp": -1}]}]
    return (
        producer.send(broker_id, message(K.LIST_OFFSETS, replica_id=-2, topics=topics), 5)
        .topics[0]
        .partitions[0]
        .offset
    )


def test_a_new_coordinator_sends_no_transaction_marker_until_prepare_commit_is_replicated():
    with coordinated([2, 3, 1]) as c, ThreadPoolExecutor(1) as pool:
        producer = Producer(c, coordinator=2)
        assert (producer.add(), producer.produce()) == ({producer.topic: E.NONE}, E.NONE)
        c.broker(1).pause_replication()
        end_offset = _end_offset(producer, 2)
        ended = pool.submit(producer.end)
        until(lambda: _end_offset(producer, 3) > end_offset, "the decision at broker 3", deadline_s=DEADLINE_S)
        c.broker(2).shut_down()
        ended.exception()
        producer.coordinator = 3
        producer.wait("PrepareCommit")
        assert (producer.end(), producer.offsets()) == (E.COORDINATOR_LOAD_IN_PROGRESS, (0, 1))
        c.broker(1).resume_replication()
        producer.wait("CompleteCommit")
        assert (producer.end(), producer.offsets()) == (E.NONE, (2, 2))


def test_a_producer_has_to_retry_while_its_previous_transaction_ends(c):
    producer = Producer(c)
    producer.add()
    markers = c.on("WriteTxnMarkers", topic=producer.topic, hold=True)
    producer.end()
    until(lambda: markers.held, "the marker", deadline_s=DEADLINE_S)
    assert producer.add() == producer.add() == {producer.topic: E.CONCURRENT_TRANSACTIONS}
    markers.release()
    producer.wait("CompleteCommit")
    assert producer.add() == {producer.topic: E.NONE}
