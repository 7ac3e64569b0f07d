"""Tests pausing a migration before a chosen driver state, and advancing it one state at a time."""

import pytest

import pykraft.testing
from pykraft.core.migration.events import Event, HeldBefore, Poll
from pykraft.core.migration.states import MigrationDriverState
from pykraft.faults.errors import FaultError
from pykraft.faults.migration import MigrationHold
from pykraft.testing import ControllerError
from pykraft.testing.controllers.zookeeper_access import differences
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.server import FakeZooKeeper
from tests.core.migration.migrating_controller import make

from .migrating_cluster import migrating_cluster


@pytest.mark.integration
def test_stepping_a_paused_migration_advances_the_driver_by_one_state() -> None:
    with migrating_cluster(held_before="WAIT_FOR_BROKERS") as cluster:
        assert isinstance(cluster.zookeeper, FakeZooKeeper)
        migration, nodes = cluster.c.migration, cluster.zookeeper.tree.nodes
        assert migration.wait_held() == "WAIT_FOR_BROKERS"
        assert [migration.step() for _ in range(3)] == ["BECOME_CONTROLLER", "ZK_MIGRATION", "SYNC_KRAFT_TO_ZK"]
        assert paths.topic("leaving") in nodes
        assert migration.step() == "KRAFT_CONTROLLER_TO_BROKER_COMM"
        assert paths.topic("leaving") not in nodes, "the first work of SYNC_KRAFT_TO_ZK"
        assert not cluster.c.requests("UpdateMetadata")
        assert migration.step() == "DUAL_WRITE"
        cluster.c.wait_request("UpdateMetadata")
        assert cluster.create("orders")
        assert differences(cluster.c, cluster.zookeeper)
        assert migration.step() == "DUAL_WRITE"
        cluster.finish()
        migration.hold(before="DUAL_WRITE")
        assert cluster.create("later")
        assert "CreateTopic later" in differences(cluster.c, cluster.zookeeper)
        migration.go()
        cluster.finish()


@pytest.mark.integration
def test_a_topic_that_is_marked_for_deletion_while_it_is_copied_is_deleted() -> None:
    with migrating_cluster(held_before="SYNC_KRAFT_TO_ZK") as cluster:
        assert isinstance(cluster.zookeeper, FakeZooKeeper)
        assert cluster.c.migration.wait_held() == "SYNC_KRAFT_TO_ZK"
        make(cluster.zookeeper, {paths.delete_topic("old"): None})
        cluster.acknowledged.remove("old")
        assert paths.delete_topic("leaving") in cluster.zookeeper.tree.nodes
        assert cluster.create("leaving"), "another topic of the name of one that is marked, too"
        cluster.c.migration.go()
        cluster.finish()
        assert not cluster.c.read(lambda image: "old" in image.topics_by_name)
        assert not cluster.zookeeper.tree.nodes[paths.DELETE_TOPICS].children


def test_pausing_a_migration_raises_if_the_state_is_unknown_or_is_not_reached_in_time() -> None:
    with pykraft.testing.controller() as c:
        with pytest.raises(
            FaultError, match=r"'DUAL_WRITES' is not a known migration state: did you mean 'DUAL_WRITE'\?"
        ):
            c.migration.hold(before="DUAL_WRITES")
        c.migration.hold(before="DUAL_WRITE")
        with pytest.raises(ControllerError, match=r"is in UNINITIALIZED after 0.01 s; it is held before DUAL_WRITE"):
            c.migration.wait_held(timeout_s=0.01)


async def test_a_resume_that_races_with_a_pause_still_reaches_the_migration_driver() -> None:
    """Simulate resuming with `go()` at startup, while the pause event is still being delivered to the driver."""
    hold = MigrationHold()
    hold.before = frozenset({MigrationDriverState.UNINITIALIZED})
    delivered: list[Event] = []

    async def deliver(event: Event) -> None:
        delivered.append(event)
        if len(delivered) == 1:
            hold.before = frozenset()
            await hold.apply()

    await hold(Poll(), deliver)
    assert delivered == [HeldBefore(frozenset({MigrationDriverState.UNINITIALIZED})), HeldBefore(frozenset()), Poll()]
