"""Tests the admin APIs that brokers handle themselves, with raw requests for versions and errors that clients hide."""

import pytest

from pykraft.protocol.errors import ErrorCode as E
from pykraft.protocol.messages import alter_client_quotas_request as quotas
from pykraft.protocol.messages import describe_topic_partitions_request as pages
from pykraft.protocol.messages import incremental_alter_configs_request as configs
from pykraft.protocol.messages.create_delegation_token_request import CreateDelegationTokenRequestData
from pykraft.protocol.messages.describe_client_quotas_request import ComponentData, DescribeClientQuotasRequestData
from pykraft.protocol.messages.describe_cluster_request import DescribeClusterRequestData
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData, DescribeConfigsResource
from pykraft.protocol.messages.describe_delegation_token_request import DescribeDelegationTokenRequestData
from pykraft.protocol.messages.describe_user_scram_credentials_request import (
    DescribeUserScramCredentialsRequestData,
    UserName,
)
from pykraft.protocol.messages.list_client_metrics_resources_request import ListClientMetricsResourcesRequestData
from pykraft.protocol.messages.metadata_request import MetadataRequestData, MetadataRequestTopic
from tests.client_libraries.members import RawGroup
from tests.client_libraries.outcomes import settle

TOPIC, BROKER, LOGGER, CLIENT_METRICS = 2, 4, 8, 16
SET, DELETE, APPEND = 0, 1, 2


def metadata(target, *names, version=12, via=1, **fields):
    return target.send(via, MetadataRequestData([MetadataRequestTopic(name=each) for each in names], **fields), version)


def resource(kind, name, *changes, operation=SET):
    entries = [configs.AlterableConfig(key, operation, value) for key, value in changes]
    return configs.AlterConfigsResource(kind, name, entries)


def alter(target, *resources):
    response = target.send(1, configs.IncrementalAlterConfigsRequestData([*resources]), 1)
    return [(each.error_code, each.error_message) for each in response.responses]


def test_metadata_describes_a_topic_in_every_version(target):
    topic = target.create_topic(assignment=[[2, 3]])
    for version in range(13):
        response = metadata(target, topic, version=version)
        (partition,) = response.topics[0].partitions
        assert (partition.leader_id, partition.replica_nodes, partition.isr_nodes) == (2, [2, 3], [2, 3])
        assert response.cluster_id == (target.cluster_id if version >= 2 else None)
        assert response.controller_id in (target.broker_ids if version else [-1])
        assert bool(metadata(target, version=version).topics) == (version == 0)


def test_metadata_finds_a_topic_by_id_from_version_12(target):
    topic = target.create_topic()
    known, unknown = metadata(target, topic).topics[0].topic_id, b"u" * 16
    request = MetadataRequestData([MetadataRequestTopic(each, None) for each in (known, unknown)])
    found = {each.topic_id: (each.name, each.error_code) for each in target.send(1, request, 12).topics}
    assert found == {known: (topic, E.NONE), unknown: (None, E.UNKNOWN_TOPIC_ID)}
    assert [each.error_code for each in target.send(1, request, 11).topics] == [E.INVALID_REQUEST] * 2


def test_a_metadata_request_creates_a_topic_only_with_allow_auto_topic_creation(target, name):
    missing = metadata(target, name, "no spaces", allow_auto_topic_creation=False).topics
    assert {each.name: each.error_code for each in missing} == {name: 3, "no spaces": E.INVALID_TOPIC_EXCEPTION}
    settle(target)
    assert metadata(target, name).topics[0].error_code == E.UNKNOWN_TOPIC_OR_PARTITION
    target.wait_partition(name, lambda each: each.leader_id > 0)


@pytest.mark.pykraft_only
@pytest.mark.cluster(auto_create_topics_enable=False)
def test_metadata_creates_no_topic_if_auto_creation_is_disabled(target, name):
    assert metadata(target, name).topics[0].error_code == E.UNKNOWN_TOPIC_OR_PARTITION
    settle(target)
    assert target.partition(name) is None


def test_the_offsets_topic_is_internal_and_compacted(target, name):
    RawGroup(target, name)
    (topic,) = metadata(target, "__consumer_offsets").topics
    assert (topic.is_internal, len(topic.partitions), len(topic.partitions[0].replica_nodes)) == (True, 4, 3)
    request = DescribeConfigsRequestData([DescribeConfigsResource(TOPIC, topic.name, None)])
    own = {each.name: each.value for each in target.send(1, request, 4).results[0].configs if each.config_source == 1}
    assert own == {"cleanup.policy": "compact", "compression.type": "producer", "segment.bytes": "104857600"}


@pytest.mark.faults
def test_metadata_reports_unavailable_leaders_and_replicas_while_a_broker_is_down(target):
    topic, other = target.create_topic(assignment=[[3]]), target.create_topic(assignment=[[1, 3]])
    target.broker(3).shut_down()
    target.wait_partition(topic, lambda each: each.offline_replicas == [3] and each.leader_id == -1)
    target.wait_partition(other, lambda each: each.isr_nodes == [1])

    def partitions(version):
        response = metadata(target, topic, other, version=version)
        assert sorted(each.node_id for each in response.brokers) == [1, 2]
        return {t.name: (p.error_code, p.replica_nodes, p.isr_nodes) for t in response.topics for p in t.partitions}

    assert partitions(12) == {topic: (E.LEADER_NOT_AVAILABLE, [3], [3]), other: (E.NONE, [1, 3], [1])}
    assert partitions(0) == {topic: (E.LEADER_NOT_AVAILABLE, [], []), other: (E.REPLICA_NOT_AVAILABLE, [1], [1])}


def test_a_broker_rejects_describe_cluster_for_the_controller_endpoint_type(target):
    response = target.send(1, DescribeClusterRequestData(endpoint_type=2), 1)
    assert response.error_code == E.MISMATCHED_ENDPOINT_TYPE
    assert response.error_message.endswith("of type BROKER, but we wanted an endpoint of type CONTROLLER")


def test_describe_topic_partitions_paginates_with_a_cursor(target, name):
    a, b, c = f"{name}a", f"{name}b", f"{name}c"
    target.create_topic(partitions=4, name=a)
    target.create_topic(name=c)

    def page(cursor=None):
        request = pages.DescribeTopicPartitionsRequestData([*map(pages.TopicRequest, (c, b, a))], 2, cursor)
        response = target.send(1, request, 0)
        found = [(t.name, t.error_code, [p.partition_index for p in t.partitions]) for t in response.topics]
        return found, response.next_cursor and (response.next_cursor.topic_name, response.next_cursor.partition_index)

    assert page() == ([(a, 0, [0, 1])], (a, 2))
    assert page(pages.Cursor(a, 2)) == ([(a, 0, [2, 3])], (b, 0))
    assert page(pages.Cursor(b, 0)) == ([(b, E.UNKNOWN_TOPIC_OR_PARTITION, []), (c, 0, [0])], None)
    assert {error for _, error, _ in page(pages.Cursor(name, 0))[0]} == {E.INVALID_REQUEST}


@pytest.mark.parametrize(
    ("changed", "message"),
    [
        (resource(BROKER, "2", ("log.cleaner.threads", "2")), "Unexpected broker id, expected 1, but received 2"),
        (resource(BROKER, "x"), "Node id must be an integer, but it is: x"),
        (
            resource(BROKER, "1", ("num.partitions", "2")),
            "Cannot update these configs dynamically: Set(num.partitions)",
        ),
        (
            resource(BROKER, "1", ("ssl.key.password", "x")),
            "These security configs can be dynamically updated only per-",
        ),
        (resource(BROKER, "", ("listeners", "A://:1")), "Cannot update these configs at default cluster level, broker"),
        (
            resource(BROKER, "", ("log.retention.ms", "soon")),
            "Invalid value soon for configuration log.retention.ms: Not",
        ),
        (resource(BROKER, "", ("min.insync.replicas", "0")), "at least 1"),
        (resource(TOPIC, "t", ("a", "1"), ("a", "2")), "Error due to duplicate config keys"),
        (resource(TOPIC, "t", ("a", None)), "Null value not supported for : a"),
        (resource(99, "t"), "Unknown resource type 99"),
    ],
)
def test_a_broker_checks_configs_before_it_forwards_them(target, changed, message):
    ((code, text),) = alter(target, changed)
    assert code == E.INVALID_REQUEST
    assert message in text


@pytest.mark.parametrize(
    ("name", "operation", "value", "error"),
    [
        ("message.max.bytes", SET, "0", E.NONE),
        ("message.max.bytes", SET, "-1", E.INVALID_REQUEST),
        ("compression.gzip.level", SET, "-1", E.NONE),
        ("compression.gzip.level", SET, "0", E.INVALID_REQUEST),
        ("background.threads", SET, "4", E.INVALID_REQUEST),
        ("background.threads", SET, "5", E.NONE),
        ("background.threads", SET, "20", E.NONE),
        ("background.threads", SET, "21", E.INVALID_REQUEST),
        ("max.connections.per.ip", SET, "0", E.INVALID_REQUEST),
        ("log.cleanup.policy", APPEND, "compact", E.NONE),
        ("log.cleanup.policy", APPEND, "shred", E.INVALID_REQUEST),
        ("message.max.bytes", APPEND, "1", E.INVALID_CONFIG),
        ("unknown", APPEND, "1", E.UNKNOWN_SERVER_ERROR),
        ("listener.name.plaintext.ssl.cipher.suites", APPEND, "a", E.UNKNOWN_SERVER_ERROR),
    ],
)
def test_a_broker_validates_the_resulting_value_of_an_incremental_config_change(target, name, operation, value, error):
    changed = resource(BROKER, "1", (name, value), operation=operation)
    response = target.send(1, configs.IncrementalAlterConfigsRequestData([changed], validate_only=True), 1)
    assert response.responses[0].error_code == error


def test_incremental_alter_configs_returns_a_separate_result_for_each_resource(target, name):
    topic, twice = target.create_topic(), resource(TOPIC, "twice")
    logger = resource(LOGGER, "1", ("nobody", "INFO"))
    metrics = resource(CLIENT_METRICS, name, ("interval.ms", "1000"))
    results = alter(target, twice, resource(TOPIC, topic, ("flush.ms", "1")), twice, logger, metrics)
    assert [code for code, _ in results] == [E.INVALID_REQUEST, E.NONE, E.INVALID_REQUEST, E.INVALID_CONFIG, E.NONE]
    settle(target)
    listed = target.send(2, ListClientMetricsResourcesRequestData(), 0).client_metrics_resources
    assert name in [each.name for each in listed]


def test_a_topic_inherits_a_cluster_wide_dynamic_broker_config(target):
    topic, change = target.create_topic(), ("log.flush.interval.messages", "1000000")
    assert alter(target, resource(BROKER, "", change))[0][0] == E.NONE
    try:
        settle(target)
        request = DescribeConfigsRequestData([DescribeConfigsResource(TOPIC, topic, ["flush.messages"])], True)
        (entry,) = target.send(3, request, 4).results[0].configs
    finally:
        alter(target, resource(BROKER, "", change, operation=DELETE))
    assert (entry.value, [each.source for each in entry.synonyms]) == ("1000000", [3, 5])


def test_quotas_are_described_by_filter(target, name):
    entities = [[("user", name)], [("user", name), ("client-id", None)], [("user", name), ("client-id", "c")]]
    entries = [
        quotas.EntryData([quotas.EntityData(*each) for each in entity], [quotas.OpData("producer_byte_rate", 1e6 * n)])
        for n, entity in enumerate(entities, 1)
    ]
    assert not any(each.error_code for each in target.send(1, quotas.AlterClientQuotasRequestData(entries), 1).entries)
    settle(target)

    def describe(*others, strict=False):
        components = [ComponentData(*each) for each in (("user", 0, name), *others)]
        response = target.send(2, DescribeClientQuotasRequestData(components, strict), 1)
        return response.error_code or sorted(each.values[0].value / 1e6 for each in response.entries)

    assert (describe(), describe(strict=True)) == ([1, 2, 3], [1])
    assert (describe(("client-id", 1, None)), describe(("client-id", 2, None))) == ([2], [2, 3])
    assert describe(("shoe", 2, None)) == E.UNSUPPORTED_VERSION
    for bad in (
        ("user", 2, None),
        ("ip", 2, None),
        ("client-id", 0, None),
        ("client-id", 1, "c"),
        ("client-id", 7, None),
    ):
        assert describe(bad) == E.INVALID_REQUEST


def test_describing_a_scram_user_twice_in_one_request_returns_duplicate_resource(target):
    request = DescribeUserScramCredentialsRequestData([UserName("a"), UserName("a")])
    assert [each.error_code for each in target.send(1, request, 0).results] == [E.DUPLICATE_RESOURCE]


@pytest.mark.parametrize("asked", [CreateDelegationTokenRequestData(), DescribeDelegationTokenRequestData()])
def test_delegation_tokens_need_authentication(target, asked):
    assert target.send(1, asked, 3).error_code == E.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED
