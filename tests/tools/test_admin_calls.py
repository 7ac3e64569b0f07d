"""The tests' helper for admin calls retries after NOT_CONTROLLER, and after no other error."""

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
