"""The driver delays the broker requests for a new replica or transaction coordinator until ZooKeeper is ready."""

import pytest

from pykraft.core.migration import effects, events, held_changes
from pykraft.core.migration.states import MigrationDriverState
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from tests.core.migration.driver_harness import DriverHarness, only, topic_id


@pytest.fixture
def harness():
    harness = DriverHarness()
    harness.reach(MigrationDriverState.DUAL_WRITE)
    harness.create_topic("old", configured=True)
    harness.done()
    return harness


def pauses(found):
    return [effect.from_offset for effect in found if isinstance(effect, effects.PauseRpcs)]


def test_broker_requests_for_a_topic_with_a_config_wait_for_its_zookeeper_write(harness):
    assert pauses(harness.change_isr("old", [0])) == []
    assert pauses(harness.create_topic("new", configured=True)) == [harness.image.offset]
    assert pauses(harness.responded() + harness.done()) == []
    assert pauses(harness.done()) == [None]


def test_a_new_topic_without_configs_is_sent_to_brokers_as_soon_as_zookeeper_proves_reachable(harness):
    before = harness.image.offset
    harness.create_topic("new")
    assert pauses(harness.step(events.ZooKeeperResponded(before))) == []
    assert pauses(harness.responded()) == [None]


def test_broker_requests_for_a_recreated_topic_wait_until_zookeeper_has_the_deletion(harness):
    harness.delete_topic("old")
    harness.create_topic("old")
    assert pauses(harness.responded()) == []
    assert pauses(harness.done()) == [None]


@pytest.mark.parametrize(("replicas", "waits"), [([0, 1, 2], True), ([1, 0], False), ([0], False)])
def test_broker_requests_for_a_reassignment_wait_for_zookeeper_only_if_it_adds_a_replica(harness, replicas, waits):
    change = PartitionChangeRecord(topic_id=topic_id("old"), partition_id=0, replicas=replicas, isr=[0])
    assert bool(pauses(harness.change(change))) == waits


@pytest.mark.parametrize(
    ("name", "change", "waits"),
    [
        pytest.param("__transaction_state", {"leader": 1}, True, id="election"),
        pytest.param("__transaction_state", {"leader": 1, "isr": [1], "replicas": [1]}, True, id="reassignment"),
        pytest.param("__transaction_state", {"leader": 1, "isr": [1]}, False, id="slice of a fencing"),
        pytest.param("__transaction_state", {"leader": -1, "isr": [0]}, False, id="last replica fenced"),
        pytest.param("__transaction_state", {"leader": 0, "isr": [0]}, False, id="same leader"),
        pytest.param("__consumer_offsets", {"leader": 1}, False, id="group coordinator"),
    ],
)
def test_a_leader_change_waits_only_if_it_replaces_a_working_transaction_coordinator(harness, name, change, waits):
    harness.create_topic(name)
    harness.done()
    assert bool(pauses(harness.change(PartitionChangeRecord(0, topic_id(name), **change)))) == waits
    assert pauses(harness.responded()) == [None] * waits


def test_an_offline_transaction_coordinator_returns_without_waiting_for_zookeeper(harness):
    harness.create_topic("__transaction_state")
    harness.done()
    for leader in -1, 0:
        assert not pauses(harness.change(PartitionChangeRecord(0, topic_id("__transaction_state"), leader=leader)))


def test_a_topic_deleted_before_its_zookeeper_write_does_not_delay_broker_requests(harness):
    harness.change_isr("old", [0])
    harness.create_topic("brief", configured=True)
    harness.delete_topic("brief")
    assert pauses(harness.done() + harness.responded()) == [None]


def test_broker_requests_for_a_new_topic_wait_for_the_next_sync_if_zookeeper_disconnects(harness):
    harness.create_topic("new", configured=True)
    assert pauses(harness.failed(events.ZkFailure.CONNECTION, "lost") + harness.wait()) == []
    assert pauses(harness.done()) == [None]


def test_deferred_broker_requests_are_sent_anyway_if_zookeeper_rejects_the_write(harness):
    written = harness.driver.leadership.kraft_metadata_offset
    harness.create_topic("first", configured=True)
    harness.create_topic("second", configured=True)
    for paused_from in harness.image.offset, None:
        found = harness.failed(events.ZkFailure.AUTH, "closed")
        assert (pauses(found), only(effects.ReportUnwrittenRelease, found).reason) == ([paused_from], "closed")
    retry = only(effects.Reconcile, harness.create_topic("third", configured=True))
    assert retry.state.kraft_metadata_offset == written


def test_full_broker_updates_wait_until_a_topic_created_during_the_sync_is_in_zookeeper():
    harness = DriverHarness()
    harness.reach(MigrationDriverState.SYNC_KRAFT_TO_ZK)
    assert pauses(harness.create_topic("new", configured=True)) == [harness.image.offset]
    found = harness.done()
    only(effects.SendFullRpcs, found)
    assert (pauses(found), pauses(harness.done())) == ([], [None])


@pytest.mark.parametrize(("limit", "value"), [("HELD_CHANGES_MAX", 1), ("UNWRITTEN_NAMES_MAX", 0)])
def test_broker_requests_keep_waiting_for_zookeeper_even_if_too_many_changes_are_pending(
    harness, monkeypatch, limit, value
):
    monkeypatch.setattr(held_changes, limit, value)
    harness.create_topic("first", configured=True)
    harness.create_topic("second", configured=True)
    assert None not in pauses(harness.responded() + harness.done())
    assert pauses(harness.done()) == [None]
