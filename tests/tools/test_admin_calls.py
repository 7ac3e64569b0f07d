"""The tests' helper for admin calls waits for a controller, and retries after no other error than NOT_CONTROLLER."""

import pytest
from confluent_kafka import ElectionType, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from tests.support.admin_calls import call_controller

pytestmark = pytest.mark.integration


def test_only_not_controller_is_retried(kraft_cluster):
    admin = AdminClient({"bootstrap.servers": kraft_cluster.bootstrap_servers})
    kraft_cluster.on("CreateTopics", error="NOT_CONTROLLER", times=2)
    call_controller(admin.create_topics, [NewTopic("orders", 1, 1)])
    with pytest.raises(KafkaException, match="TOPIC_ALREADY_EXISTS"):
        call_controller(admin.create_topics, [NewTopic("orders", 1, 1)])
    kraft_cluster.on("ElectLeaders", error="NOT_CONTROLLER", times=2)
    (errors,) = call_controller(admin.elect_leaders, ElectionType.PREFERRED, [TopicPartition("orders", 0)])
    assert "ELECTION_NOT_NEEDED" in repr(errors)


def test_a_call_outlasts_metadata_without_a_controller(kraft_cluster):
    rule = kraft_cluster.on("Metadata", change={"brokers": [], "controller_id": -1}, times=2)
    admin = AdminClient({"bootstrap.servers": kraft_cluster.bootstrap_servers})
    call_controller(admin.create_topics, [NewTopic("orders", 1, 1)], request_timeout=20)
    assert len(rule.requests) == 2
    assert "orders" in admin.list_topics(timeout=60).topics
