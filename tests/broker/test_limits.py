"""The limits, settings and permissions of a broker that serves clients."""

import logging

import pytest

import pykraft.testing
from pykraft.broker.settings import check_settings
from pykraft.broker.storage import compression
from pykraft.broker.storage.record_batch import decode_records
from pykraft.config.errors import ConfigError
from pykraft.core.controller.configs.controller_config import STANDARD_AUTHORIZER
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import delete_records_request as deletion
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.messages.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequestData,
)
from tests.broker.serving import DEADLINE_S, serving
from tests.client_libraries.raw_records import batch, fetch, list_offset, produce, values


def delete_records(cluster, topic):
    wanted = deletion.DeleteRecordsTopic(topic, [deletion.DeleteRecordsPartition(0, -1)])
    return cluster.send(1, deletion.DeleteRecordsRequestData([wanted]), 2).topics[0].partitions[0]


def change(cluster, request):
    """Send a request to the controller, and wait until broker 1 has fetched the resulting metadata records."""
    cluster.brokers[1].ask(request)
    offset = cluster.c.read(lambda image: image.offset)
    cluster.brokers[1].wait(lambda each: each.fetched_offset > offset, DEADLINE_S)


@pytest.mark.integration
def test_a_full_broker_rejects_records_until_some_are_deleted():
    first, records = batch(b"x" * 600, producer=(7, 0, 0)), batch(b"x" * 600)
    with serving(stored_bytes_max=1000) as cluster:
        for topic in "a", "b":
            cluster.create_topic(topic)
        assert not produce(cluster, "a", first).error_code
        full = produce(cluster, "b", records)
        assert (full.error_code, "limit of 1000 bytes" in full.error_message) == (ErrorCode.POLICY_VIOLATION, True)
        assert produce(cluster, "a", first).base_offset == 0
        assert values(fetch(cluster, "a")) == [b"x" * 600]
        delete_records(cluster, "a")
        assert [produce(cluster, each, records).error_code for each in "ba"] == [0, ErrorCode.POLICY_VIOLATION]
        change(cluster, DeleteTopicsRequestData([DeleteTopicState("b")], timeout_ms=10_000))
        assert not produce(cluster, "a", records).error_code


@pytest.mark.integration
def test_a_topic_config_overrides_dynamic_and_static_broker_configs_at_once():
    def limit(resource_type, name, key, value):
        resource = AlterConfigsResource(resource_type, name, [AlterableConfig(key, 0, str(value))])
        change(cluster, IncrementalAlterConfigsRequestData([resource]))
        return produce(cluster, "t", batch(b"x" * 600)).error_code

    with serving(properties={"message.max.bytes": "500"}) as cluster:
        cluster.create_topic("t")
        assert produce(cluster, "t", batch(b"x" * 600)).error_code == ErrorCode.MESSAGE_TOO_LARGE
        assert limit(4, "", "message.max.bytes", 1000) == ErrorCode.NONE
        assert limit(4, "1", "message.max.bytes", "many") == ErrorCode.NONE
        assert limit(2, "t", "max.message.bytes", "100\0") == ErrorCode.MESSAGE_TOO_LARGE


@pytest.mark.integration
def test_produce_fetch_and_delete_records_each_require_their_topic_acl():
    def allow(operation):
        change(cluster, CreateAclsRequestData([AclCreation(2, "t", 3, "User:ANONYMOUS", "*", operation, 3)]))
        results = list_offset(cluster, "t", -1), produce(cluster, "t", batch(b"a")), fetch(cluster, "t")
        codes = [each.error_code for each in (*results, delete_records(cluster, "t"))]
        assert set(codes) <= {ErrorCode.NONE, ErrorCode.TOPIC_AUTHORIZATION_FAILED}
        return [not each for each in codes]

    properties = {"authorizer.class.name": STANDARD_AUTHORIZER, "allow.everyone.if.no.acl.found": "true"}
    with serving(properties=properties) as cluster:
        cluster.create_topic("t")
        create, write, read, delete = 5, 4, 3, 6
        assert allow(create) == [False, False, False, False]
        assert allow(write) == [True, True, False, False]
        assert allow(read) == [True, True, True, False]
        assert allow(delete) == [True, True, True, True]


@pytest.mark.integration
def test_a_follower_fetches_a_corrupt_batch_again():
    with serving(2) as cluster:
        cluster.create_topic("t", (1, 2))
        cluster.brokers[2].pause_replication()
        produce(cluster, "t", batch(b"intact"), acks=1)

        def damage(request, response):
            result = response.responses[0].partitions[0]
            result.records = result.records.replace(b"intact", b"broken")

        def has_no_records(request):
            return request.message.topics[0].partitions[0].fetch_offset == 0

        cluster.c.on("Fetch", client_id="broker-2-fetcher-0", when=has_no_records, change=damage, times=1)
        cluster.brokers[2].resume_replication()
        assert values(fetch(cluster, "t", via=2, max_wait_ms=DEADLINE_S * 1000)) == [b"intact"]


@pytest.mark.parametrize(
    ("key", "value", "message"),
    [
        ("replica.lag.time.ms", "1", "did you mean replica.lag.time.max.ms"),
        ("replica.selector.class", "a.B", "give .*RackAwareReplicaSelector"),
        ("replica.lag.time.max.ms", "soon", "replica.lag.time.max.ms=soon"),
        ("replica.fetch.wait.max.ms", "0", "at least 1"),
        ("log.message.timestamp.type", "Now", "CreateTime or LogAppendTime"),
    ],
)
def test_an_unsupported_broker_setting_raises_config_error(key, value, message):
    with pytest.raises(ConfigError, match=message):
        check_settings({key: value})


@pytest.mark.integration
def test_a_cluster_starts_with_one_warning_for_each_value_that_only_kafka_rejects(caplog):
    with pykraft.testing.cluster(2, log_segment_bytes=0, transaction_state_log_min_isr=0, fetch_max_bytes=1024):
        rejected = sorted(each.partition(": ")[2] for each in caplog.messages if "would reject" in each)
    assert rejected == ["log.segment.bytes=0: give at least 14", "transaction.state.log.min.isr=0: give at least 1"]


def test_a_setting_without_effect_gets_a_warning(caplog):
    with caplog.at_level(logging.WARNING):
        check_settings({"log.retention.ms": "5", "min.insync.replicas": "2", "num.partitions": "3"})
    assert [each.split(":")[0] for each in caplog.messages] == ["log.retention.ms has no effect on the brokers"]


@pytest.mark.integration
@pytest.mark.parametrize("codec", [1, 2, 3, 4])
def test_records_that_decompress_past_the_limit_are_not_read(monkeypatch, codec):
    monkeypatch.setattr(compression, "DECOMPRESSED_BYTES_MAX", 50_000)
    assert [each.value for each in decode_records(batch(b"x" * 40_000, codec=codec))] == [b"x" * 40_000]
    with pytest.raises(ApiError, match="more than 50000 bytes"):
        decode_records(batch(b"x" * 60_000, codec=codec))
