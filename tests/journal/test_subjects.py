"""How the journal names a request's peer and its subjects: the topics, brokers or users that it concerns."""

import pytest

from pykraft.journal.file import read_journal
from pykraft.journal.parties import Parties
from pykraft.journal.request import Request
from pykraft.journal.subjects import Subjects
from pykraft.journal.text import one_line
from pykraft.protocol.api import ApiKey, request_class
from pykraft.protocol.frame import encode_request
from pykraft.protocol.layout import layout
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.transport import KafkaRequest
from tests.journal.frames import exchange
from tests.toolkit.log.samples import DATA

TOPIC_ID = "MkU3OEVBNTcwNTJENDM2Qg"


def test_a_real_brokers_requests_are_labelled_with_their_topics_brokers_and_users():
    subjects = Subjects()
    with (DATA / "journal/kafka-3.9.1.journal").open("rb") as stream:
        found = {(each.api, *subjects.of(each)) for each in read_journal(stream, "journal")}
    assert found >= {
        ("Fetch", "__cluster_metadata"),
        ("BrokerRegistration", "broker 1"),
        ("Envelope", "CreateTopics"),
        ("CreateTopics", "orders"),
        ("IncrementalAlterConfigs", "orders"),
        ("AlterClientQuotas", "user alice"),
        ("AlterUserScramCredentials", "user alice"),
    }


@pytest.mark.parametrize(
    ("api", "version", "fields", "expected"),
    [
        ("Produce", 9, {"topic_data": [{"name": "a", "partition_data": [{"index": 3}]}]}, ["a-3"]),
        ("Fetch", 12, {"topics": [{"topic": "a", "partitions": [{}, {"partition": 1}]}]}, ["a (2 partitions)"]),
        ("Fetch", 15, {"topics": [{"topic_id": TOPIC_ID, "partitions": [{}]}]}, [f"topic id {TOPIC_ID}-0"]),
        ("Metadata", 12, {"topics": None}, ["all topics"]),
        ("JoinGroup", 5, {"group_id": "g", "protocols": [{"name": "range"}]}, ["group g"]),
        ("OffsetCommit", 8, {"group_id": "g", "topics": [{"name": "a", "partitions": [{}]}]}, ["group g", "a-0"]),
        ("OffsetFetch", 8, {"groups": [{"group_id": "g", "topics": None}]}, ["group g"]),
        ("FindCoordinator", 2, {"key": "g"}, ["g"]),
        ("DeleteTopics", 4, {"topic_names": ["a", "b"]}, ["a", "b"]),
        ("ElectLeaders", 2, {"topic_partitions": [{"topic": "a", "partitions": [7]}]}, ["a-7"]),
        ("DescribeConfigs", 4, {"resources": [{"resource_type": 4, "resource_name": "2"}]}, ["broker 2"]),
        ("DescribeAcls", 3, {"resource_name_filter": "a"}, ["a"]),
        ("UnregisterBroker", 0, {"broker_id": 5}, ["broker 5"]),
    ],
)
def test_a_request_is_labelled_with_the_resources_that_it_names(api, version, fields, expected):
    assert Subjects().of(exchange(api, version, fields)) == expected


def test_a_topic_id_gets_the_name_from_an_earlier_response():
    subjects = Subjects()
    subjects.of(exchange("Metadata", 12, {}, {"topics": [{"name": "orders", "topic_id": TOPIC_ID}]}))
    assert subjects.of(exchange("Fetch", 15, {"topics": [{"topic_id": TOPIC_ID, "partitions": [{}]}]})) == ["orders-0"]


@pytest.mark.parametrize("key", ApiKey)
def test_the_subject_labels_of_every_apis_request_are_strings(key):
    def filled(struct):
        fields = [each for each in layout(struct) if each.struct and each.is_array and version in each.versions]
        return struct(**{each.attr: [filled(each.struct)] for each in fields})

    for version in (request_class(key).MIN_VERSION, request_class(key).MAX_VERSION):
        header = RequestHeaderData(request_api_key=key, request_api_version=version)
        request = Request(KafkaRequest(encode_request(header, filled(request_class(key))), "h:1", True), 0)
        assert all(isinstance(each, str) for each in Subjects().of(request))


def test_nodes_and_clients_are_named_without_ports():
    parties = Parties()
    fetch = {"replica_id": 3}
    requests = [
        exchange("Fetch", 12, fetch, client_id="raft-client-3"),
        exchange("Vote", 1, {"voter_id": 3}, client_id="raft-client-1", is_incoming=False),
        exchange("Fetch", 12, fetch, client_id="raft-client-3"),
        exchange("Fetch", 12, {"replica_id": 1}, client_id="raft-client-1", is_incoming=False),
        exchange("CreateTopics", 7, {}, client_id="adminclient-1"),
        exchange("CreateTopics", 7, {}, client_id=None),
        Request(KafkaRequest(b"\xff", "10.0.0.1:5", True), 0),
    ]
    names = ["broker 3", "controller 3", "controller 3", "controller 3", "adminclient-1", "10.0.0.1", "10.0.0.1"]
    assert [parties.of(each) for each in requests] == names


def test_request_summaries_and_journal_lines_distinguish_the_sender_from_the_receiver():
    of_a_follower = exchange("Fetch", 12, {"replica_id": 3001}, client_id="raft-client-3001", is_incoming=False)
    to_a_broker = exchange("UpdateMetadata", 8, {}, is_incoming=False, broker_id=2)
    of_a_broker = exchange("BrokerHeartbeat", 1, {"broker_id": 2})
    of_a_client = exchange("Metadata", 12, {}, broker_id=2)
    of_a_client.node_id = 2
    assert [each.summary for each in (of_a_follower, to_a_broker, of_a_broker, of_a_client)] == [
        "Fetch",
        "UpdateMetadata to broker 2",
        "BrokerHeartbeat of broker 2",
        "Metadata at broker 2",
    ]
    assert " 10.0.0.1:5 ← Fetch " in one_line(of_a_follower)
    assert " broker 2   ← UpdateMetadata " in one_line(to_a_broker)
