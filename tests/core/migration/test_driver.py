"""Unit tests of the migration driver that need parameters, loops or patched limits. The rest are in `scenarios/`."""

from dataclasses import FrozenInstanceError, fields
from typing import get_args

import pytest

from pykraft.core.image.delta import MetadataDelta
from pykraft.core.migration import effects, events, merged_changes
from pykraft.core.migration.states import MigrationDriverState as S
from pykraft.core.migration.zk_planner import ZkPlanner
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from tests.core.migration.driver_harness import NODE, DriverHarness, only, topic_id


@pytest.mark.parametrize(
    ("version", "users", "tokens", "expected"),
    [
        (8, ["u"], [], "SCRAM credentials of user u"),
        (10, ["u"], [], "SCRAM credentials of user u"),
        (11, ["u"], [], None),
        (13, ["u"], ["t"], "delegation token t"),
        (14, ["u"], ["t"], None),
    ],
)
def test_c16_credentials_and_tokens_need_a_metadata_version_that_supports_them(
    version: int, users: list[str], tokens: list[str], expected: str | None
) -> None:
    """Kafka 3.4 defines these records with a different, unused layout, so its brokers cannot read them."""
    harness = DriverHarness()
    harness.start(metadata_version=version)
    harness.zookeeper(scram_users=users, tokens=tokens)
    harness.reach(S.WAIT_FOR_BROKERS)
    harness.register_brokers([0, 1])
    harness.done()
    found = harness.done()
    assert harness.driver.state is (S.WAIT_FOR_BROKERS if expected else S.BECOME_CONTROLLER)
    if expected:
        assert expected in only(effects.ReportWaiting, found).reason


@pytest.mark.parametrize(
    ("state", "work"),
    [
        (S.INACTIVE, effects.ReadMigrationState),
        (S.WAIT_FOR_BROKERS, effects.ReadBrokerIds),
        (S.BECOME_CONTROLLER, effects.Claim),
        (S.ZK_MIGRATION, effects.CopyMetadata),
        (S.SYNC_KRAFT_TO_ZK, effects.Reconcile),
        (S.KRAFT_CONTROLLER_TO_BROKER_COMM, effects.SendFullRpcs),
    ],
)
def test_a_paused_driver_does_not_start_the_work_of_its_current_state_until_resumed(
    state: S, work: type[effects.Effect]
) -> None:
    harness = DriverHarness()
    harness.step(events.HeldBefore(frozenset({state})))
    if state is S.INACTIVE:
        harness.leader(NODE)
        harness.done()
    else:
        harness.reach(state)
    assert harness.driver.state is state
    assert harness.poll() == []
    only(work, harness.step(events.HeldBefore(frozenset())))


def test_a_driver_paused_in_uninitialized_discards_its_pending_read() -> None:
    harness = DriverHarness()
    only(effects.ReadMigrationState, harness.step(events.Poll()))
    harness.step(events.HeldBefore(frozenset({S.UNINITIALIZED})))
    harness.done()
    held = harness.driver.state
    only(effects.ReadMigrationState, harness.step(events.HeldBefore(frozenset())))
    harness.done()
    assert (held, harness.driver.state) == (S.UNINITIALIZED, S.INACTIVE)


def test_a_driver_paused_in_dual_write_updates_brokers_and_defers_zookeeper_writes() -> None:
    harness = DriverHarness()
    harness.reach(S.DUAL_WRITE)
    harness.step(events.HeldBefore(frozenset({S.DUAL_WRITE})))
    assert [type(effect) for effect in harness.create_topic("orders")] == [effects.PauseRpcs, effects.SendDeltaRpcs]
    assert only(effects.WriteZk, harness.step(events.HeldBefore(frozenset()))).operations


def test_c40_the_waiting_reason_is_reported_once_and_polls_back_off_to_a_minute() -> None:
    harness = DriverHarness()
    harness.reach(S.WAIT_FOR_BROKERS)
    waits, reasons = [], 0
    for _ in range(12):
        found = harness.done()
        reasons += any(isinstance(effect, effects.ReportWaiting) for effect in found)
        waits.append(only(effects.SetTimer, found).at_ms - harness.now_ms)
        harness.wait()
    assert reasons == 1
    for wait, expected in zip(
        waits, [100, 200, 400, 800, 1600, 3200, 6400, 12800, 25600, 51200, 60000, 60000], strict=True
    ):
        assert abs(wait - expected) <= 0.02 * expected + 1


def test_c28_merging_does_not_mutate_the_published_deltas() -> None:
    harness = DriverHarness()
    harness.reach(S.DUAL_WRITE)
    harness.create_topic("t")
    delta = harness.commit(PartitionChangeRecord(topic_id=topic_id("t"), partition_id=0, isr=[0]))
    before = repr(delta)
    harness.step(events.MetadataChanged(delta))
    harness.delete_topic("t")
    assert repr(delta) == before


def test_no_changes_are_buffered_while_a_reconcile_is_pending() -> None:
    harness = DriverHarness()
    harness.reach(S.DUAL_WRITE)
    harness.set_config("2")
    harness.failed(events.ZkFailure.CONNECTION, "away")
    harness.set_config("3")
    assert harness.driver._term.writes.changes.delta is None


def test_too_many_buffered_changes_trigger_a_reconcile(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(merged_changes, "PENDING_KEYS_MAX", 1_000)
    harness = DriverHarness()
    harness.reach(S.DUAL_WRITE)
    harness.set_config("2")
    names = map(str, range(1_001))
    harness.change(*(ConfigRecord(resource_type=4, resource_name=name, name="k", value="v") for name in names))
    assert harness.driver._term.writes.changes.delta == MetadataDelta()
    only(effects.Reconcile, harness.done())


def test_the_driver_reconciles_again_if_the_whole_image_is_replaced_during_the_zookeeper_sync() -> None:
    harness = DriverHarness()
    harness.reach(S.SYNC_KRAFT_TO_ZK)
    harness.step(events.MetadataChanged(None))
    only(effects.Reconcile, harness.done())


@pytest.mark.defect("no such thing")
def test_a_delta_whose_zookeeper_writes_cannot_be_planned_triggers_a_reconcile(monkeypatch: pytest.MonkeyPatch) -> None:
    """A full reconciliation runs as soon as the retry timer fires."""
    harness = DriverHarness()
    harness.reach(S.DUAL_WRITE)

    def refuse(*_: object) -> None:
        raise ValueError("no such thing")

    with monkeypatch.context() as patched:
        patched.setattr(ZkPlanner, "delta", refuse)
        found = harness.create_topic("t")
    assert [type(effect) for effect in found] == [
        effects.PauseRpcs,
        effects.SendDeltaRpcs,
        effects.ReportWaiting,
        effects.SetTimer,
    ]
    assert "ValueError: no such thing" in only(effects.ReportWaiting, found).reason
    assert harness.driver.is_writing
    only(effects.Reconcile, harness.wait())


@pytest.mark.parametrize("module", [events, effects])
def test_events_and_effects_are_immutable_and_hashable(module):
    for kind in get_args(events.Event if module is events else effects.Effect):
        made = kind(*(None for _ in fields(kind)))
        for each in fields(kind):
            with pytest.raises(FrozenInstanceError):
                setattr(made, each.name, 1)
        assert not hasattr(made, "__dict__")
        assert hash(made) == hash(kind(*(None for _ in fields(kind))))


@pytest.mark.parametrize(("leader_id", "stored"), [(None, -1), (3001, 3001), (int("3000"), NODE)])
def test_the_driver_records_the_quorum_leaders_id_or_minus_1_if_there_is_no_leader(leader_id, stored):
    harness = DriverHarness()
    harness.leader(leader_id)
    ids = [harness.driver.leadership.kraft_controller_id]
    harness.done()
    assert [*ids, harness.driver.leadership.kraft_controller_id] == [stored] * 2
    assert (harness.driver.state is S.INACTIVE) == (stored != NODE)


@pytest.mark.parametrize(("topics", "configs", "job"), [(1, 2, "WriteZk"), (3, 0, "Reconcile"), (1, 3, "Reconcile")])
def test_the_driver_does_a_full_reconcile_if_pending_topic_and_config_changes_exceed_the_limit(
    monkeypatch, topics, configs, job
):
    monkeypatch.setattr(merged_changes, "PENDING_KEYS_MAX", 4)
    harness = DriverHarness()
    harness.reach(S.DUAL_WRITE)
    harness.set_config("2")
    for each in range(topics):
        harness.create_topic(f"t{each}")
    for each in range(configs):
        harness.change(ConfigRecord(4, str(each), "k", "v"))
    assert type(only(effects.Job, harness.done())).__name__ == job


def test_the_driver_reports_duration_and_lag_for_each_of_hundreds_of_zookeeper_writes():
    harness = DriverHarness()
    harness.reach(S.DUAL_WRITE)
    for number in range(260):
        job = only(effects.WriteZk, harness.set_config(str(number)))
        harness.wait(number * 37)
        assert harness.driver.lag(harness.image) == 1
        report = only(effects.ReportWrites, harness.step(events.Written(int(str(job.job)), job.state, {})))
        assert (report.duration_ms, report.lag, report.snapshot) == (number * 37, 0, False)


def test_the_poll_interval_of_a_long_wait_is_one_minute_with_jitter():
    harness, waits = DriverHarness(), []
    harness.reach(S.WAIT_FOR_BROKERS)
    for _ in range(200):
        waits.append(only(effects.SetTimer, harness.done()).at_ms - harness.now_ms)
        harness.wait()
    assert 58_800 <= min(waits[10:]) < 59_000 < 61_000 < max(waits) <= 61_200


def test_a_loaded_snapshot_makes_a_waiting_driver_look_for_brokers_at_once() -> None:
    harness = DriverHarness()
    harness.reach(S.WAIT_FOR_BROKERS)
    only(effects.SetTimer, harness.done())
    only(effects.ReadBrokerIds, harness.load_image())


def test_a_backlog_of_deltas_is_merged_into_one_zookeeper_write():
    harness = DriverHarness()
    harness.reach(S.DUAL_WRITE)
    harness.create_topic("orders")
    harness.done()
    topic_id = harness.image.topics_by_name["orders"].id
    change = harness.commit(PartitionChangeRecord(partition_id=0, topic_id=topic_id, isr=[0]))
    first = harness.step(events.MetadataChanged(change, is_latest=False))
    assert [type(effect) for effect in first] == [effects.SendDeltaRpcs]
    deletion = harness.commit(RemoveTopicRecord(topic_id))
    write = only(effects.WriteZk, harness.step(events.MetadataChanged(deletion)))
    assert [operation.type.name for operation in write.operations] == ["DELETE_TOPIC"]


def test_a_driver_waiting_for_brokers_rechecks_at_once_when_a_snapshot_has_their_registrations() -> None:
    harness = DriverHarness()
    harness.reach(S.WAIT_FOR_BROKERS)
    only(effects.ReportWaiting, harness.done())
    harness.commit(*(RegisterBrokerRecord(broker_id=broker_id, is_migrating_zk_broker=True) for broker_id in (0, 1)))
    only(effects.ReadBrokerIds, harness.load_image())


def test_changes_are_buffered_for_zookeeper_only_after_a_reconcile_has_started() -> None:
    merged, change = merged_changes.MergedChanges(), DriverHarness().commit(ConfigRecord(4, "0", "k", "v"))
    merged.add(change)
    assert not merged.concerns_zookeeper
    merged.on_reconcile_started()
    merged.add(change)
    assert merged.concerns_zookeeper
