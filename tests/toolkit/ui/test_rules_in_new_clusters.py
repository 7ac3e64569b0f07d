"""The rule that the page offers for a client's failed request fires in a new cluster, whichever broker gets it."""

from contextlib import suppress

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from pykraft.testing import cluster
from pykraft.toolkit.ui.fault_rule import suggested_rule
from tests.chaos.wire import PATIENT
from tests.support.waiting import until

WAIT_S = 60
CLUSTERS = 10


def finish(futures):
    with suppress(KafkaException):
        for each in futures.values():
            each.result(WAIT_S)


def use(c, rules):
    """Make each kind of request with new clients, until every rule has fired."""
    settings = {"bootstrap.servers": c.bootstrap_servers, "client.id": "shop", "log_level": 0}
    admin, producer = AdminClient(settings), Producer(settings)
    with suppress(KafkaException):
        admin.list_topics("orders", timeout=WAIT_S)
    finish(admin.create_topics([NewTopic("new", 1)]))
    entry = ConfigEntry("retention.ms", "5000", incremental_operation=AlterConfigOpType.SET)
    finish(admin.incremental_alter_configs([ConfigResource("topic", "orders", incremental_configs=[entry])]))
    finish(admin.describe_configs([ConfigResource("topic", "orders")]))
    producer.produce("orders", b"x")
    producer.flush(WAIT_S)
    consumer = Consumer(settings | {"group.id": "billing", "enable.auto.commit": False})
    consumer.assign([TopicPartition("orders", 0, 0)])
    until(lambda: (consumer.poll(0.05), rules["Fetch"].applied)[1], "the Fetch", deadline_s=20)
    with suppress(KafkaException):
        consumer.commit(offsets=[TopicPartition("orders", 0, 1)], asynchronous=False)
    consumer.close()


ERRORS = {
    "Metadata": "LEADER_NOT_AVAILABLE",
    "CreateTopics": "POLICY_VIOLATION",
    "IncrementalAlterConfigs": "POLICY_VIOLATION",
    "DescribeConfigs": "TOPIC_AUTHORIZATION_FAILED",
    "Produce": "NOT_ENOUGH_REPLICAS",
    "Fetch": "KAFKA_STORAGE_ERROR",
    "FindCoordinator": "COORDINATOR_NOT_AVAILABLE",
    "OffsetCommit": "OFFSET_METADATA_TOO_LARGE",
}


def failed_requests(c, leader, add_rule):
    c.create_topic("orders", assignments=[[leader]])
    use(c, {api: add_rule(api) for api in ERRORS})
    return {api: c.requests(api, client_id="shop", error=error) for api, error in ERRORS.items()}


@pytest.mark.integration
@pytest.mark.parametrize("clusters", [2, pytest.param(CLUSTERS, marks=pytest.mark.nightly)])
def test_the_rule_for_each_kind_of_failed_request_fires_in_every_new_cluster(clusters):
    with cluster(brokers=3, **PATIENT) as c:
        only = {"Metadata": {"topic": "orders"}}
        failed = failed_requests(c, 1, lambda api: c.on(api, client_id="shop", error=ERRORS[api], **only.get(api, {})))
        names = c.read(lambda image: {key: each.name for key, each in image.topics_by_id.items()})
    rules = {api: suggested_rule(found[0], names, has_brokers=True).python for api, found in failed.items()}
    for number in range(1, clusters + 1):
        with cluster(brokers=3, **PATIENT) as c:
            failed = failed_requests(c, number % 3 + 1, lambda api: eval(rules[api], {"c": c}))
            assert [api for api, found in failed.items() if not found] == [], rules
