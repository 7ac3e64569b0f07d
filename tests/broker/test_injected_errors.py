"""Tests of errors that fault rules inject at a broker: their side effects, and their topic and partition filters."""

import logging
from itertools import count

import pytest

from pykraft.common.address import HostPort
from pykraft.faults.errors import FaultError
from pykraft.faults.fields import Fields
from pykraft.faults.requests import APIS
from pykraft.journal.text import as_json
from pykraft.protocol.api import ApiKey, request_class, response_class
from pykraft.protocol.errors import ErrorCode as E
from pykraft.testing import cluster
from pykraft.transport import BlockingConnection
from tests.client_libraries.raw_records import (
    batch,
    fetch,
    fetch_request,
    list_offset,
    produce,
    produce_request,
    values,
)

pytestmark = pytest.mark.integration
_names = count()


class Client:
    def __init__(self, c):
        self.c = c

    def send(self, broker_id, request, version):
        with BlockingConnection(*HostPort.parse(self.c.broker(broker_id).address), "test", 30) as connection:
            return connection.ask(request, version, response_class(request.API_KEY))

    def request(self, key, version, /, **fields):
        return self.send(1, _struct(request_class(key), fields), version)

    def topic(self, partitions=1):
        self.c.create_topic(name := f"t{next(_names)}", partitions=partitions, replication_factor=1)
        return name


def _struct(cls, fields):
    return Fields(cls, fields).new()


@pytest.fixture(scope="module")
def shared():
    with cluster(1, release="4.4", broker_session_timeout_ms=60_000) as c:
        client = Client(c)
        client.request(ApiKey.FIND_COORDINATOR, 0, key="g")
        c.broker(1).wait(lambda broker: ("__consumer_offsets", 0) in broker.partitions, 30)
        yield client


@pytest.fixture
def client(shared):
    yield shared
    shared.c.rules.check()
    shared.c.rules.clear()


@pytest.mark.parametrize(
    ("error", "stored"),
    [(E.NOT_ENOUGH_REPLICAS_AFTER_APPEND, [b"a"]), (E.REQUEST_TIMED_OUT, [b"a"]), (E.NOT_ENOUGH_REPLICAS, [])],
)
def test_an_injected_produce_error_stores_the_batch_only_if_kafka_raises_it_after_the_append(client, error, stored):
    topic = client.topic()
    client.c.on("Produce", error=error)
    assert produce(client, topic, batch(b"a")).error_code == error
    assert values(fetch(client, topic)) == stored


def test_a_request_whose_response_is_lost_takes_effect(client):
    topic = client.topic()
    client.c.on("Produce", lose_response=True)
    with pytest.raises(ConnectionError):
        produce(client, topic, batch(b"a"))
    assert values(fetch(client, topic)) == [b"a"]


def test_delete_records_takes_effect_despite_an_injected_timeout(client):
    topic = client.topic()
    produce(client, topic, batch(b"a"))
    client.c.on("DeleteRecords", error="REQUEST_TIMED_OUT")
    wanted = [{"name": topic, "partitions": [{"offset": 1}]}]
    assert client.request(ApiKey.DELETE_RECORDS, 2, topics=wanted).topics[0].partitions[0].error_code == 7
    assert list_offset(client, topic, -2).offset == 1


BOTH = [{"partition_index": 0}, {"partition_index": 1}]
LIMITED = {
    "Produce": (9, "topic_data", {"partition_data": [{"index": i, "records": batch(b"a")} for i in (0, 1)]}),
    "ListOffsets": (7, "topics", {"partitions": BOTH}),
    "DeleteRecords": (2, "topics", {"partitions": BOTH}),
    "OffsetCommit": (8, "topics", {"partitions": BOTH}),
    "OffsetDelete": (0, "topics", {"partitions": BOTH}),
    "OffsetFetch": (7, "topics", {"partition_indexes": [0, 1]}),
    "DescribeProducers": (0, "topics", {"partition_indexes": [0, 1]}),
    "OffsetForLeaderEpoch": (4, "topics", {"partitions": [{"partition": 0}, {"partition": 1}]}),
    "Fetch": (12, "topics", {"partitions": [{"partition": 0}, {"partition": 1}]}),
    "Metadata": (12, "topics", {}),
    "DescribeTopicPartitions": (0, "topics", {}),
}


@pytest.mark.parametrize("api", LIMITED)
def test_an_injected_error_affects_only_the_partition_that_the_rule_selects(client, api):
    version, field, entry = LIMITED[api]
    names, key = sorted([client.topic(2), client.topic(2)]), APIS[api]
    others = {"group_id": "g"} if key in (8, 9, 47) else {"acks": 1} if key == 0 else {}
    kept = [{"name": client.topic(), "partitions": BOTH[:1]}]  # Or the group would not exist.
    client.request(ApiKey.OFFSET_COMMIT, 8, group_id="g", topics=kept)

    def errors(*topics):
        entries = [{"topic" if key in (1, 23) else "name": name, **entry} for name in topics]
        response = client.request(key, version, **others, **{field: entries})
        found = response.responses if key in (0, 1) else response.topics
        return [p.error_code for each in found for p in (each.partition_responses if key == 0 else each.partitions)]

    rule = client.c.on(api, topic=names[1], partition=1, error="UNKNOWN_TOPIC_OR_PARTITION")
    assert (errors(names[0]), rule.matched) == ([0, 0], 0)
    assert errors(*names) == [0, 0, 0, E.UNKNOWN_TOPIC_OR_PARTITION]


def test_a_fault_rule_for_a_topic_name_matches_requests_that_use_the_topic_id(client):
    topic, mark = client.topic(), client.c.mark()
    request = produce_request("", batch(b"a"))
    request.topic_data[0].topic_id = client.c.read(lambda image: image.topics_by_name[topic].id)
    client.c.on("Produce", topic=topic, error="KAFKA_STORAGE_ERROR")
    assert client.send(1, request, 13).responses[0].partition_responses[0].error_code == E.KAFKA_STORAGE_ERROR
    assert [len(client.c.requests("Produce", since=mark, topic=each)) for each in (topic, "other")] == [1, 0]


def test_an_error_injected_for_one_topic_lets_create_topics_create_the_others(client):
    client.c.on("CreateTopics", topic="refused", error="POLICY_VIOLATION")
    wanted = [{"name": each, "num_partitions": 1, "replication_factor": 1} for each in ("refused", "created")]
    results = client.request(ApiKey.CREATE_TOPICS, 7, topics=wanted, timeout_ms=30_000).topics
    assert {each.name: each.error_code for each in results} == {"refused": E.POLICY_VIOLATION, "created": 0}
    assert client.c.read(lambda image: {"refused", "created"} & image.topics_by_name.keys()) == {"created"}


@pytest.mark.parametrize(
    ("error", "state"), [("UNKNOWN_MEMBER_ID", "Empty"), ("REBALANCE_IN_PROGRESS", "PreparingRebalance")]
)
def test_an_injected_heartbeat_error_really_removes_the_member_or_starts_a_rebalance(client, error, state):
    timeouts = {"session_timeout_ms": 60_000, "rebalance_timeout_ms": 60_000}
    joined = client.request(
        ApiKey.JOIN_GROUP, 3, group_id=error, protocol_type="t", protocols=[{"name": "p"}], **timeouts
    )
    client.c.on("Heartbeat", error=error)
    member = {"group_id": error, "member_id": joined.member_id, "generation_id": joined.generation_id}
    assert client.request(ApiKey.HEARTBEAT, 3, **member).error_code == E[error]
    assert client.request(ApiKey.DESCRIBE_GROUPS, 5, groups=[error]).groups[0].group_state == state


def test_an_error_that_kafka_never_returns_gets_a_warning(client, caplog):
    with caplog.at_level(logging.WARNING):
        client.c.on("Produce", error="NOT_LEADER_OR_FOLLOWER", optional=True)
        client.c.on("Produce", error="NOT_COORDINATOR", optional=True)
    assert ["never returns NOT_COORDINATOR" in each for each in caplog.messages] == [True]


def test_a_fault_rule_with_an_inapplicable_topic_or_partition_filter_raises_fault_error(client):
    for api, options in (
        ("Produce", {"partition": 0}),
        ("JoinGroup", {"topic": "t"}),
        ("CreateTopics", {"topic": "t", "partition": 0}),
    ):
        with pytest.raises(FaultError):
            client.c.on(api, error="INVALID_REQUEST", **options)
    with pytest.raises(FaultError, match="only the brokers"):
        client.c.leader.on("CreateTopics", topic="t", error="INVALID_REQUEST")


def test_a_rule_matches_and_changes_nested_fields_including_tagged_ones(client):
    topic = client.topic()

    def hint(request, response):
        response.responses[0].partition_responses[0].current_leader.leader_id = 7

    client.c.on("Produce", topic_data={"name": "other"}, close=True, optional=True)
    client.c.on("Produce", topic_data={"name": topic}, change=hint)
    client.c.on("Produce", timeoutMs=5, change={"responses": {"partition_responses": {"base_offset": 9}}})
    assert produce(client, topic, batch(b"a"), version=10).current_leader.leader_id == 7
    result = produce(client, topic, batch(b"a"), version=10, acks=1, timeout_ms=5)
    assert (result.base_offset, result.current_leader.leader_id) == (9, -1)


@pytest.mark.parametrize("version", [12, 13])
def test_the_journal_keeps_clients_records_but_not_those_of_internal_topics(client, version):
    topic, mark, records = client.topic(), client.c.mark(), batch(b"order-4711")
    produce(client, topic, records)
    commit = [{"name": topic, "partitions": [{"committed_metadata": "hidden"}]}]
    client.request(ApiKey.OFFSET_COMMIT, 8, group_id="d", topics=commit)  # "d" is in partition 0.
    request = fetch_request(topic)
    request.topics += fetch_request("__consumer_offsets").topics
    for each in request.topics:
        each.topic_id = client.c.read(lambda image, name=each.topic: image.topics_by_name[name].id)
    assert b"hidden" in client.send(1, request, version).responses[1].partitions[0].records
    produced, fetched = (client.c.wait_request(api, since=mark) for api in ("Produce", "Fetch"))
    assert produced.message.topic_data[0].partition_data[0].records == records
    assert values(fetched.response.responses[0].partitions[0]) == [b"order-4711"]
    assert b"hidden" not in fetched.answer
    assert as_json(produced)["request"]["topicData"][0]["partitionData"][0]["records"]
