"""Tests a test controller's methods for creating topics, altering configs, reassigning and electing leaders."""

import pytest

from pykraft.testing import ErrorCode, FaultError, RejectedError, controller

DEADLINE_S = 60


def partitions(c, topic):
    return c.read(lambda image: image.topics_by_name[topic].partitions)


@pytest.mark.integration
@pytest.mark.parametrize("release", ["3.4", "4.4"])
def test_each_set_up_method_changes_the_metadata(release, simulated_brokers):
    with controller(release=release, num_partitions=2) as c:
        first, _, _ = simulated_brokers(3)
        unused = c.on("CreateTopics", error="NOT_CONTROLLER", optional=True)
        c.create_topic("default")
        c.create_topic("sized", 3, 2)
        configs = {"retention.ms": 1000, "cleanup.policy": ["compact", "delete"], "preallocate": True}
        c.create_topic("orders", assignments=[[2, 3], [3, 4]], configs=configs)
        assert (unused.applied, c.requests("CreateTopics")) == (0, [])
        assert [[len(each.replicas) for each in partitions(c, name).values()] for name in ("default", "sized")] == [
            [1, 1],
            [2, 2, 2],
        ]
        c.delete_topic("default")
        assert c.read(lambda image: sorted(image.topics_by_name)) == ["orders", "sized"]

        c.alter_configs({"retention.ms": None, "min.insync.replicas": 1}, topic="orders")
        assert c.read(lambda image: image.topic_configs("orders")) == {
            "cleanup.policy": "compact,delete",
            "preallocate": "true",
            "min.insync.replicas": "1",
        }
        c.alter_configs({"log.retention.ms": 5}, broker="default")
        c.alter_configs({"log.retention.ms": 6}, broker=2)
        assert c.read(lambda image: [image.configs[4, name]["log.retention.ms"] for name in ("", "2")]) == ["5", "6"]

        c.create_partitions("orders", 3, assignments=[[4, 2]])
        assert [each.replicas for each in partitions(c, "orders").values()] == [(2, 3), (3, 4), (4, 2)]
        c.reassign("orders", 1, [3, 2])
        assert partitions(c, "orders")[1].adding_replicas == (2,)
        c.reassign("orders", 1, None)
        assert partitions(c, "orders")[1].replicas == (3, 4)
        c.reassign("orders", 2, [2, 4])
        assert c.elect_leader("orders", 2) == 2

        c.create_topic("audit", assignments=[[2, 3]])
        for broker_id in (2, 3):
            c.fence(broker_id, hold=True)
        c.unfence(2)
        c.wait(lambda image: not image.brokers[first.broker_id].fenced, DEADLINE_S)
        assert partitions(c, "audit")[0].leader == -1
        assert c.elect_leader("audit", 0, unclean=True) == 2


@pytest.mark.integration
@pytest.mark.kraft_controller(
    authorizer_class_name="org.apache.kafka.metadata.authorizer.StandardAuthorizer", super_users="User:nobody"
)
def test_set_up_methods_succeed_without_acls_when_the_authorizer_is_enabled(kraft_controller):
    kraft_controller.alter_configs({"log.retention.ms": 5}, broker="default")
    assert kraft_controller.read(lambda image: image.configs[4, ""]) == {"log.retention.ms": "5"}


@pytest.mark.integration
def test_invalid_set_up_calls_raise_with_kafkas_error_or_a_hint(kraft_controller, simulated_brokers):
    c = kraft_controller
    simulated_brokers(1)
    c.create_topic("orders")
    for code, call in [
        (ErrorCode.TOPIC_ALREADY_EXISTS, lambda: c.create_topic("orders")),
        (ErrorCode.INVALID_CONFIG, lambda: c.create_topic("other", configs={"retention.ms": "soon"})),
        (ErrorCode.INVALID_REPLICA_ASSIGNMENT, lambda: c.create_topic("other", assignments=[[9]])),
        (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, lambda: c.delete_topic("other")),
        (ErrorCode.INVALID_CONFIG, lambda: c.alter_configs({"retension.ms": 1}, topic="orders")),
        (ErrorCode.NO_REASSIGNMENT_IN_PROGRESS, lambda: c.reassign("orders", 0, None)),
        (ErrorCode.ELECTION_NOT_NEEDED, lambda: c.elect_leader("orders", 0)),
    ]:
        with pytest.raises(RejectedError, match=code.name) as failure:
            call()
        assert failure.value.code is code
    for message, call in [
        ("give only one", lambda: c.create_topic("other", 2, assignments=[[2]])),
        ("a list of broker ids", lambda: c.create_topic("other", assignments=[2, 3])),
        ("num_partitions|numPartitions", lambda: c.create_topic("other", 2**40)),
        ("give either topic", lambda: c.alter_configs({"retention.ms": 1})),
        ("did you mean 'log.retention.ms'", lambda: c.alter_configs({"log.retension.ms": 1}, broker=2)),
    ]:
        with pytest.raises(FaultError, match=message):
            call()
