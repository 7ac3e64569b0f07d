"""Tests a migration from `small_zookeeper`, using only pykraft's public API and no Java."""

import pytest

from pykraft.testing import controller, simulated_brokers, small_zookeeper


@pytest.mark.integration
def test_a_small_in_memory_cluster_migrates_and_dual_writes():
    zookeeper = small_zookeeper(brokers=[10, 11, 12], topics={"orders": 3})
    with controller(zookeeper=zookeeper) as c, simulated_brokers(c, [10, 11, 12], mode="zk") as brokers:
        c.migration.wait("DUAL_WRITE")
        assert c.read(lambda image: list(image.topics_by_name)) == ["orders"]

        brokers[0].create_topic("payments", replication_factor=3)
        brokers[1].wait(lambda broker: ("payments", 0) in broker.partitions)  # by LeaderAndIsr
        zookeeper.wait(lambda zk: zk.get_children("/brokers/topics") == ["orders", "payments"])  # by dual write
        assert b'"kraftControllerEpoch":1' in zookeeper.get("/controller")


def test_waiting_for_a_change_that_never_comes_times_out():
    with pytest.raises(TimeoutError, match="waiting for a change in ZooKeeper"):
        small_zookeeper().wait(lambda zk: "3" in zk.get_children("/brokers/ids"), timeout_s=0)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"brokers": []}, "at least one"),
        ({"brokers": [1, 1]}, "distinct"),
        ({"topics": {"a/b": 1}}, "Topic name is invalid"),
        ({"topics": {"orders": 0}}, "at least 1 partition"),
    ],
)
def test_small_zookeeper_rejects_invalid_brokers_and_topics(options, message):
    with pytest.raises(ValueError, match=message):
        small_zookeeper(**options)
