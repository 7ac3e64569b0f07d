"""Tests that error messages begin with Kafka's text, which users search for and application tests match.

`tests/with_kafka/kafka/test_admin_differential.py` compares thousands of messages with Kafka's own.
"""

from typing import Any

import pytest

from pykraft.core.controller.authorizer import AclOperation, AclResourceType
from pykraft.core.controller.election import elect_leaders
from pykraft.core.controller.partitions import create_partitions
from pykraft.core.controller.reassignment import alter_partition_reassignments
from pykraft.core.controller.topics import create_topics, delete_topics
from pykraft.protocol.messages.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequestData,
    ReassignablePartition,
    ReassignableTopic,
)
from pykraft.protocol.messages.create_partitions_request import CreatePartitionsRequestData, CreatePartitionsTopic
from pykraft.protocol.messages.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequestData,
)
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData, TopicPartitions
from tests.core.controller.cluster import Cluster


@pytest.fixture
def cluster() -> Cluster:
    """Two brokers, and the topic `orders.eu` with one partition."""
    cluster = Cluster()
    cluster.start(1, 2)
    cluster.create("orders.eu", [1, 2])
    return cluster


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"name": "orders.eu"}, "Topic 'orders.eu' already exists."),
        ({"name": "orders_eu"}, "Topic 'orders_eu' collides with existing topic: orders.eu"),
        ({"name": ""}, "Topic name is invalid: the empty string is not allowed"),
        (
            {"name": "a b"},
            "Topic name is invalid: 'a b' contains one or more characters other than ASCII alphanumerics",
        ),
        ({"num_partitions": 0}, "Number of partitions was set to an invalid non-positive value."),
        ({"replication_factor": 0}, "Replication factor must be larger than 0, or -1 to use the default value."),
        ({"replication_factor": 3}, "Unable to replicate the partition 3 time(s): The target replication factor of 3"),
        (
            {"assignments": [CreatableReplicaAssignment(0, [9])]},
            "The manual partition assignment includes broker 9, but no such broker is registered.",
        ),
        ({"configs": [CreatableTopicConfig("retention", "1")]}, "Unknown topic config name: retention"),
        (
            {"configs": [CreatableTopicConfig("retention.ms", "week")]},
            "Invalid value week for configuration retention.ms: Not a number of type LONG",
        ),
        ({"configs": [CreatableTopicConfig("retention.ms", None)]}, "Null value not supported for topic configs: re"),
    ],
)
def test_create_topics_errors_begin_with_kafkas_message(cluster: Cluster, fields: dict[str, Any], message: str) -> None:
    defaults: dict[str, Any] = {"name": "new", "num_partitions": -1, "replication_factor": -1}
    topic = CreatableTopic(**(defaults | fields))
    [result] = cluster.run(lambda ctx: create_topics(ctx, CreateTopicsRequestData(topics=[topic]), 7)).topics
    assert (result.error_message or "").startswith(message)


def test_delete_topics_and_elect_leaders_errors_have_kafkas_messages(cluster: Cluster) -> None:
    def authorize(operation: AclOperation, resource_type: AclResourceType, name: str) -> bool:
        return name == "no-such"

    names = DeleteTopicsRequestData(topic_names=["no-such", "orders.eu"])
    deleted = cluster.run(lambda ctx: delete_topics(ctx, names, 5, authorize)).responses
    assert {each.name: each.error_message for each in deleted} == {
        "no-such": "This server does not host this topic-partition.",
        "orders.eu": "Topic authorization failed.",
    }
    election = ElectLeadersRequestData(topic_partitions=[TopicPartitions(topic="orders.eu", partitions=[0, 1])])
    [elected] = cluster.run(lambda ctx: elect_leaders(ctx, election)).replica_election_results
    assert [each.error_message for each in elected.partition_result] == [
        "Leader election not needed for topic partition.",
        "No such partition as orders.eu-1",
    ]


def test_create_partitions_and_reassignment_errors_have_kafkas_messages(cluster: Cluster) -> None:
    growth = [CreatePartitionsTopic(name="orders.eu", count=1, assignments=None)]
    [grown] = cluster.run(lambda ctx: create_partitions(ctx, CreatePartitionsRequestData(topics=growth))).results
    assert grown.error_message == "Topic already has 1 partition(s)."
    moves = [ReassignablePartition(partition_index=0, replicas=None), ReassignablePartition(partition_index=5)]
    request = AlterPartitionReassignmentsRequestData(topics=[ReassignableTopic(name="orders.eu", partitions=moves)])
    [moved] = cluster.run(lambda ctx: alter_partition_reassignments(ctx, request)).responses
    assert [each.error_message for each in moved.partitions] == [
        "No partition reassignment is in progress.",
        "Unable to find partition orders.eu:5.",
    ]
