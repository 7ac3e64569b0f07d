"""The refusal of an outdated metadata log is stored in ZooKeeper, and applies only to that log."""

import json

import pytest
from msgspec.structs import replace

from pykraft.core.image.model import ZkMigrationState
from pykraft.core.migration import effects, events, preconditions, refused_logs
from pykraft.core.migration.refused_logs import EpochStart, RefusedLogs, Unreadable
from pykraft.core.migration.states import EMPTY
from pykraft.zookeeper.znodes import Controller
from tests.core.migration.driver_harness import NODE, DriverHarness

MIGRATION = EMPTY.with_leader(NODE, 5).with_offset(900, 5)
SHARED = EpochStart(1, 0, 1_000)
OWN = EpochStart(2, 40, 9_000)
REFUSAL = refused_logs.with_refusal(OWN, None, MIGRATION)
REFUSED_LOG = [SHARED, OWN, EpochStart(5, 70, 9_500), EpochStart(6, 2_000, 9_900)]
NEWEST_LOG = [SHARED, EpochStart(2, 40, 2_000), EpochStart(5, 70, 3_000), EpochStart(6, 2_000, 9_900)]


@pytest.mark.parametrize(
    ("log", "is_refused"),
    [
        (REFUSED_LOG, True),
        (NEWEST_LOG, False),
        ([EpochStart(5, 800, 9_600), REFUSED_LOG[-1]], True),
        ([EpochStart(5, 800, 4_000), NEWEST_LOG[-1]], False),
    ],
    ids=["refused", "newest", "refused-without-its-beginning", "newest-without-its-beginning"],
)
def test_a_refusal_stored_in_zookeeper_applies_to_the_outdated_log_but_not_to_the_newest_log(log, is_refused):
    assert bool(preconditions.log_refused_before(log, MIGRATION, REFUSAL)) == is_refused


@pytest.mark.parametrize("stored", [REFUSAL, Unreadable("cut short")])
@pytest.mark.parametrize("migration", [MIGRATION.with_offset(900, 0), EMPTY], ids=["accepted", "rolled-back"])
def test_a_log_is_no_longer_refused_after_the_operator_accepts_data_loss_or_rolls_back(stored, migration):
    assert preconditions.log_refused_before(REFUSED_LOG, MIGRATION, stored)
    assert preconditions.log_refused_before(REFUSED_LOG, migration, stored) is None
    assert refused_logs.after_claim(REFUSED_LOG, stored, migration) is None


def test_an_outdated_log_stays_refused_after_an_up_to_date_controller_takes_over_zookeeper():
    stored, later = refused_logs.after_claim(NEWEST_LOG, REFUSAL, MIGRATION), MIGRATION.with_offset(2_001, 6)
    assert refused_logs.is_refused(REFUSED_LOG, stored, later)
    assert not refused_logs.is_refused([EpochStart(6, 2_000, 9_900)], stored, later)


def test_a_log_is_no_longer_refused_once_a_later_leader_updates_the_migration_znode():
    assert not refused_logs.is_refused(REFUSED_LOG, REFUSAL, MIGRATION.with_leader(NODE, 6))


def test_refusing_a_second_restored_log_keeps_the_first_one_refused():
    other = EpochStart(2, 40, 12_000)
    stored = refused_logs.with_refusal(other, REFUSAL, MIGRATION)
    assert all(refused_logs.is_refused(log, stored, MIGRATION) for log in (REFUSED_LOG, [SHARED, other]))


def test_the_refused_logs_znode_round_trips_and_malformed_or_newer_data_decodes_as_unreadable():
    content = {"format": 1, "migration": [NODE, 5, 900, 5], "logs": [{"epoch": 2, "offset": 40, "timestamp_ms": 9_000}]}
    assert json.loads(REFUSAL.encode()) == content
    assert refused_logs.decode(json.dumps(content | {"later": 1}).encode()) == REFUSAL
    for data in (None, b"{", b"{}", b"\xff", replace(REFUSAL, format=2).encode()):
        assert isinstance(refused_logs.decode(data), Unreadable)


@pytest.mark.parametrize(
    ("log", "claimed_epoch", "is_repeated"),
    [(REFUSED_LOG, 5, True), (NEWEST_LOG, 5, False), (REFUSED_LOG, 6, False), (REFUSED_LOG[2:], 5, False)],
)
def test_epoch_reuse_is_detected_if_the_epochs_first_record_is_newer_than_the_controller_znode(
    log, claimed_epoch, is_repeated
):
    claim = Controller(broker_id=NODE, timestamp_ms=3_000, kraft_controller_epoch=claimed_epoch)
    assert bool(preconditions.log_repeats_claimed_epoch(log, MIGRATION, claim)) == is_repeated


def elected(log, migration):
    """Start a migration driver as the leader of `log`'s last epoch, with `migration` as the content of /migration.

    Return the `DriverHarness` and the driver's effects after it has read that znode.
    """
    harness = DriverHarness()
    harness.start(zk_migration_state=ZkMigrationState.MIGRATION)
    epochs, times = [(each.epoch, each.offset) for each in log], {each.epoch: each.timestamp_ms for each in log}
    (read,) = harness.step(events.LeaderChanged(NODE, log[-1].epoch, epochs, times))
    return harness, harness.step(events.MigrationStateRead(read.job, migration))


def test_an_outdated_log_is_reported_even_if_storing_its_refusal_in_zookeeper_fails():
    harness, (*_, store) = elected([SHARED, OWN], MIGRATION)
    assert store == effects.StoreRefusal(store.job, RefusedLogs((OWN,), (NODE, 5, 900, 5)))
    harness.step(events.JobFailed(store.job, events.ZkFailure.AUTH, "no permission"))
    report, _ = harness.wait()
    assert "keep a copy of the newest directory" in report.reason


def test_a_log_that_has_not_yet_reached_zookeepers_offset_is_not_recorded_as_refused():
    _, (*_, report, _) = elected(NEWEST_LOG, MIGRATION)
    assert "has not reached that" in report.reason
