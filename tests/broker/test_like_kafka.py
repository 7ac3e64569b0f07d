"""The brokers reproduce quirks of Kafka's responses; tests/wire compares them with a running Kafka."""

import pytest

from pykraft.conformance.endpoint.messages import message
from pykraft.protocol.api import ApiKey as K
from pykraft.protocol.errors import ErrorCode as E
from tests.broker.serving import DEADLINE_S, serving
from tests.client_libraries.raw_records import batch, fetch, produce
from tests.support.waiting import until

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def broker():
    with serving() as started:
        started.create_topic("t")
        yield started


def test_an_empty_topic_name_fails_all_topics_of_describe_topic_partitions(broker):
    request = message(K.DESCRIBE_TOPIC_PARTITIONS, topics=[{"name": "t"}, {"name": ""}])
    assert [each.error_code for each in broker.send(1, request, 0).topics] == [E.UNKNOWN_SERVER_ERROR] * 2


def test_an_unknown_config_operation_fails_all_resources_of_the_request(broker):
    change = {"name": "flush.ms", "value": "1"}
    resources = [
        {"resource_type": 2, "resource_name": name, "configs": [change | {"config_operation": operation}]}
        for name, operation in (("t", 0), ("other", 9))
    ]
    results = broker.send(1, message(K.INCREMENTAL_ALTER_CONFIGS, resources=resources), 1).responses
    assert [each.error_code for each in results] == [E.UNKNOWN_SERVER_ERROR] * 2


def test_any_sequence_number_is_accepted_after_a_batch_with_producer_epoch_minus_1(broker):
    producers = (1, -1, 4), (1, -1, 0), (1, 0, 7), (1, 0, 0)
    errors = [produce(broker, "t", batch(b"a", producer=each)).error_code for each in producers]
    assert errors == [0, 0, 0, E.OUT_OF_ORDER_SEQUENCE_NUMBER]


def test_a_fetch_session_resolves_a_deleted_topics_id_to_its_cached_name(broker):
    broker.create_topic("gone")
    wanted = [{"topic_id": broker.c.read(lambda image: image.topics_by_name["gone"].id), "partitions": [{}]}]

    def error(**session):
        response = broker.send(1, message(K.FETCH, topics=wanted, **session), 13)
        return response.responses[0].partitions[0].error_code, response.session_id

    _, session_id = error(session_epoch=0)
    broker.c.delete_topic("gone")
    until(lambda: error()[0] == E.UNKNOWN_TOPIC_ID, "the deletion", deadline_s=DEADLINE_S)
    assert error(session_id=session_id, session_epoch=1)[0] == E.UNKNOWN_TOPIC_OR_PARTITION
    broker.create_topic("gone")
    assert error(session_id=session_id, session_epoch=2)[0] == E.INCONSISTENT_TOPIC_ID


@pytest.mark.parametrize(("release", "errors"), [("3.9", [E.UNSUPPORTED_COMPRESSION_TYPE] * 2), ("4.0", [0, 1])])
def test_only_kafka_3_refuses_zstd_to_old_consumers(release, errors):
    with serving(release=release) as broker:
        broker.create_topic("t", configs={"compression.type": "zstd"})
        assert [fetch(broker, "t", offset, version=9).error_code for offset in (0, 5)] == errors
        assert fetch(broker, "t", version=10).error_code == 0


def test_delete_records_on_an_internal_topic_gets_invalid_topic_even_from_a_non_replica():
    with serving(2) as brokers:
        brokers.create_topic("__consumer_offsets", replicas=(2,))
        wanted = [{"name": "__consumer_offsets", "partitions": [{"partition_index": each} for each in (0, 1)]}]
        [topic] = brokers.send(1, message(K.DELETE_RECORDS, topics=wanted), 2).topics
    assert [each.error_code for each in topic.partitions] == [E.INVALID_TOPIC_EXCEPTION, E.UNKNOWN_TOPIC_OR_PARTITION]
