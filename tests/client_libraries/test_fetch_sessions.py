"""Tests with raw Fetch requests: size limits, sessions (KIP-227), reads from a follower, quotas and throttles."""

import time

import pytest

from pykraft.broker.storage.record_batch import split_batches
from pykraft.common.address import HostPort
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.frame import decode_response
from pykraft.protocol.messages import alter_client_quotas_request as quotas
from pykraft.protocol.messages import alter_partition_reassignments_request as reassignments
from pykraft.protocol.messages import incremental_alter_configs_request as configs
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchRequestData, FetchTopic, ForgottenTopic
from pykraft.protocol.messages.fetch_response import FetchResponseData
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.protocol.messages.metadata_response import MetadataResponseData
from pykraft.protocol.messages.produce_response import ProduceResponseData
from pykraft.transport import BlockingConnection
from tests.client_libraries.raw_records import LONG_MS, batch, fetch, fetch_request, produce, produce_request, values
from tests.support.waiting import until

DEADLINE_S = 60
BROKER = 4
pytestmark = pytest.mark.cluster(replica_selector_class="org.apache.kafka.common.replica.RackAwareReplicaSelector")


class Session:
    """A consumer's fetch session at broker 1, for partitions of one topic."""

    def __init__(self, target, topic):
        self._target, self._topic = target, topic
        self.id = self.epoch = 0

    def request(self, offsets=(), forget=(), **fields):
        wanted = [FetchPartition(n, fetch_offset=at, partition_max_bytes=1 << 20) for n, at in dict(offsets).items()]
        return FetchRequestData(
            **{"session_id": self.id, "session_epoch": self.epoch, "min_bytes": 1} | fields,
            topics=[FetchTopic(self._topic, partitions=wanted)] if wanted else [],
            forgotten_topics_data=[ForgottenTopic(self._topic, partitions=list(forget))] if forget else [],
        )

    def send(self, offsets=(), forget=(), **fields):
        """Send the session's next Fetch, and return the results by partition, in the order of the response."""
        return self.results(self._target.send(1, self.request(offsets, forget, **fields), 12))

    def results(self, response):
        assert response.error_code == 0
        self.id, self.epoch = response.session_id, self.epoch + 1
        return {each.partition_index: each for topic in response.responses for each in topic.partitions}


@pytest.fixture
def topic(target):
    return target.create_topic(assignment=[[1, 2]] * 3)


@pytest.fixture
def session(target, topic):
    session = Session(target, topic)
    assert list(session.send({0: 0, 1: 0, 2: 0})) == [0, 1, 2]
    assert session.id != 0
    return session


def write(target, topic, partition, value):
    request = produce_request(topic, batch(value))
    request.topic_data[0].partition_data[0].index = partition
    assert target.send(1, request, 9).responses[0].partition_responses[0].error_code == 0


def connect(target, client_id="case"):
    return BlockingConnection(*HostPort.parse(target.broker(1).address), client_id, DEADLINE_S)


def test_a_fetch_response_is_truncated_at_partition_max_bytes_except_for_its_first_batch(target, topic):
    size = len(sent := batch(bytes(30)))
    for _ in range(3):
        produce(target, topic, sent)
    whole = fetch(target, topic).records
    for limit, expected in [(1, size), (size, size), (size + 1, size + 1), (150, 150), (10_000, 3 * size)]:
        assert fetch(target, topic, partition_max_bytes=limit).records == whole[:expected]


def test_a_second_partition_is_returned_empty_if_its_batch_would_exceed_max_bytes(target, topic):
    for partition in (0, 1):
        write(target, topic, partition, bytes(30))
    found = Session(target, topic).send({0: 0, 1: 0}, max_bytes=150)
    assert [len(values(each)) for each in found.values()] == [1, 0]
    assert not found[1].records


def test_an_incremental_response_has_only_partitions_with_new_data(target, topic, session):
    assert session.send() == {}
    write(target, topic, 1, b"a")
    for _ in range(2):  # The records come again until the consumer moves on.
        assert {n: values(each) for n, each in session.send().items()} == {1: [b"a"]}
    assert session.send({1: 1}) == {}
    write(target, topic, 1, b"b")
    assert session.send(forget=[1]) == {}
    assert values(session.send({1: 1})[1]) == [b"b"]


def test_a_write_to_any_session_partition_completes_a_waiting_incremental_fetch(target, topic, session):
    with connect(target) as connection:
        request = session.request(max_wait_ms=LONG_MS)
        connection.send(request, 12)
        write(target, topic, 2, b"a")
        response = decode_response(connection.receive(), request.API_KEY, 12).body
    assert {n: values(each) for n, each in session.results(response).items()} == {2: [b"a"]}


def test_no_partition_of_a_session_starves(target, topic, session):
    for partition in range(3):
        write(target, topic, partition, b"a")
    served = [[n for n, each in session.send(max_bytes=1).items() if each.records] for _ in range(4)]
    assert served == [[0], [1], [2], [0]]


def test_a_wrong_epoch_a_switch_to_topic_ids_and_a_closed_session_get_session_errors(target, session):
    def error(version=12, **fields):
        return target.send(1, session.request(**fields), version).error_code

    assert error(session_epoch=7) == ErrorCode.INVALID_FETCH_SESSION_EPOCH
    assert error(version=13) == ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR
    assert session.send() == {}
    assert error(session_epoch=-1) == 0
    assert error() == ErrorCode.FETCH_SESSION_ID_NOT_FOUND


def test_a_version_11_fetch_on_a_session_with_a_diverged_partition_gets_unsupported_version(target, topic):
    write(target, topic, 0, b"a")
    session = Session(target, topic)
    request = session.request({0: 5})
    request.topics[0].partitions[0].last_fetched_epoch = 0
    assert session.results(target.send(1, request, 12))[0].diverging_epoch.end_offset == 1
    response = target.send(1, session.request({1: 0}), 11)
    assert (response.error_code, response.session_id) == (ErrorCode.UNSUPPORTED_VERSION, session.id)
    assert [(each.partition_index, each.error_code) for each in response.responses[0].partitions] == [
        (1, ErrorCode.UNSUPPORTED_VERSION)
    ]


def test_a_fetch_session_is_closed_when_all_its_partitions_are_forgotten(session):
    assert session.send(forget=[0, 1, 2]) == {}
    assert session.id == 0


def test_a_fetch_that_forgets_all_partitions_closes_the_session_but_returns_those_it_requests(session):
    assert list(session.send({0: 0}, forget=[0, 1, 2])) == [0]
    assert session.id == 0


def test_a_partition_error_is_repeated_in_incremental_responses_until_it_is_resolved(target, topic, session):
    for offsets in ({0: 5}, {}):
        assert {n: each.error_code for n, each in session.send(offsets).items()} == {0: ErrorCode.OFFSET_OUT_OF_RANGE}
    assert {n: each.error_code for n, each in session.send({0: 0}).items()} == {0: 0}


@pytest.mark.pykraft_only
def test_fault_rules_and_the_journal_see_all_partitions_of_an_incremental_fetch(target, topic, session):
    c, code = target.handle, ErrorCode.NOT_LEADER_OR_FOLLOWER
    for _ in range(150):  # The broker shortens what it keeps of the session's requests.
        session.send({1: 0})
    c.on("Fetch", client_id="case", topic=topic, partition=2, error=code.name)
    assert {n: each.error_code for n, each in session.send().items()} == {0: 0, 1: 0, 2: code}
    c.on("Fetch", client_id="case", when=lambda each: each.message.topics[0].topic == topic, error=code.name)
    assert {n: each.error_code for n, each in session.send(forget=[0]).items()} == {1: code, 2: code}
    session.send({0: 0})
    listed = [
        [each.partition for each in r.message.topics[0].partitions] for r in c.requests("Fetch", client_id="case")[-3:]
    ]
    assert listed == [[0, 1, 2], [1, 2], [1, 2, 0]]


def test_a_consumer_is_sent_to_the_follower_in_its_rack(target, topic):
    def read(rack, via=1):
        request = fetch_request(topic)
        request.rack_id = rack
        result = target.send(via, request, 12).responses[0].partitions[0]
        return result.preferred_read_replica, values(result)

    produce(target, topic, batch(b"a"))
    assert [read(rack) for rack in ("", "a", "b", "c")] == [(-1, [b"a"]), (-1, [b"a"]), (2, []), (-1, [b"a"])]
    until(lambda: read("b", via=2) == (-1, [b"a"]), "the record at the follower", deadline_s=DEADLINE_S)


def set_quota(target, client_id, key, value):
    entry = quotas.EntryData([quotas.EntityData("client-id", client_id)], [quotas.OpData(key, value)])
    assert target.send(1, quotas.AlterClientQuotasRequestData([entry]), 1).entries[0].error_code == 0


def first_throttled(send):
    """Call `send` until a response has a throttle time, and return it. Kafka applies a new quota with a delay."""
    responses = []
    until(lambda: responses.append(send()) or responses[-1].throttle_time_ms, "throttling", deadline_s=DEADLINE_S)
    return responses[-1]


def test_a_producer_above_its_quota_gets_a_throttle_time_and_has_to_wait(target, topic, name):
    set_quota(target, name, "producer_byte_rate", 10_000)
    request = produce_request(topic, batch(bytes(110_000)), acks=1)
    with connect(target, name) as connection:

        def send():
            sent_s.append(time.monotonic())
            return connection.ask(request, 9, ProduceResponseData)

        sent_s = []
        response = first_throttled(send)
        assert response.responses[0].partition_responses[0].error_code == 0
        assert 1_000 <= response.throttle_time_ms <= 1_030  # 11 s for these bytes, less the 10 s of the windows.
        connection.ask(MetadataRequestData(topics=[]), 12, MetadataResponseData)
        assert time.monotonic() - sent_s[-1] >= 0.99
    assert target.send(1, request, 9).throttle_time_ms == 0  # Another client.


def test_a_consumer_above_its_quota_gets_an_empty_response(target, topic, name):
    for _ in range(3):
        produce(target, topic, batch(bytes(5_000)))
    set_quota(target, name, "consumer_byte_rate", 1_000)
    with connect(target, name) as connection:
        response = first_throttled(lambda: connection.ask(fetch_request(topic), 12, FetchResponseData))
        assert response.responses == []
        assert 50 <= response.throttle_time_ms <= 90  # The records are limited to 10 s of the quota, without the rest.
        small = connection.ask(fetch_request(topic, partition_max_bytes=1), 12, FetchResponseData)
        assert (small.throttle_time_ms, len([*split_batches(small.responses[0].partitions[0].records)])) == (0, 1)


def test_the_request_percentage_quota_throttles_for_at_most_one_quota_window(target, name):
    set_quota(target, name, "request_percentage", 0.000_001)
    with connect(target, name) as connection:
        response = first_throttled(lambda: connection.ask(MetadataRequestData(topics=[]), 12, MetadataResponseData))
    assert response.throttle_time_ms == 1_000


def set_broker_config(target, broker_id, key, value):
    change = configs.AlterableConfig(key, 0 if value else 1, value)
    request = configs.IncrementalAlterConfigsRequestData(
        [configs.AlterConfigsResource(BROKER, str(broker_id), [change])]
    )
    assert target.send(broker_id, request, 1).responses[0].error_code == 0


@pytest.mark.parametrize(("side", "broker_id", "batches"), [("leader", 1, 0), ("follower", 2, 1)])
def test_a_new_replica_catches_up_only_after_the_replication_throttle_is_removed(target, side, broker_id, batches):
    """A throttled leader sends no batch at all, because its empty responses already exceed the rate of 1 byte/s."""
    set_broker_config(target, broker_id, f"{side}.replication.throttled.rate", "1")
    topic = target.create_topic(assignment=[[1]], configs={f"{side}.replication.throttled.replicas": f"0:{broker_id}"})
    unthrottled = target.create_topic(assignment=[[1, 2]])
    for _ in range(3):
        produce(target, topic, batch(bytes(900_000)))
        produce(target, unthrottled, batch(b"a"))
    moved = reassignments.ReassignableTopic(topic, [reassignments.ReassignablePartition(0, [1, 2])])
    assert (
        target.send(1, reassignments.AlterPartitionReassignmentsRequestData(60_000, topics=[moved]), 0).error_code == 0
    )

    def copied():
        return fetch(target, topic, via=2).high_watermark

    until(lambda: copied() >= batches, "the new replica", deadline_s=DEADLINE_S)
    for _ in range(3):  # Each takes the follower another Fetch.
        assert produce(target, unthrottled, batch(b"a")).error_code == 0
    assert copied() == batches
    set_broker_config(target, broker_id, f"{side}.replication.throttled.rate", None)
    target.wait_partition(topic, lambda each: 2 in each.isr_nodes)
