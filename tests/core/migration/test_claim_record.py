"""A controller that takes over ZooKeeper stores a "claim record" there, which identifies its metadata log.

These tests check that controllers with other logs are refused while the record is valid.
"""

import json

import pytest
from msgspec.structs import replace

from pykraft.core.migration import claim_record, events, preconditions
from pykraft.core.migration.claim_record import CLOCK_DIFFERENCE_MS_MAX, Claimant, ClaimRecord, LogPosition
from pykraft.core.migration.log_guard import LogGuard
from pykraft.core.migration.operations import MULTI_OPERATIONS_MAX, ZkOperation, ZkOperationType
from pykraft.core.migration.refused_logs import EpochStart, Unreadable
from pykraft.core.migration.states import EMPTY
from pykraft.server.migration.fenced_writes import MigrationZooKeeper
from pykraft.server.migration.older_log_znodes import GUARD_PATHS, first_read
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.fake.server import Fault, FaultKind, On
from pykraft.zookeeper.fake.small_cluster import small_zookeeper
from pykraft.zookeeper.port import Create

NODE = 3000
NOW_MS = 1_700_000_000_000
FIRST = EpochStart(1, 0, NOW_MS)
CLAIMED = EpochStart(2, 40, NOW_MS + 1_000)
NEXT = EpochStart(3, 900, NOW_MS + 9_000)
OWN_LOG = [FIRST, CLAIMED, NEXT]
EARLIER_ATTEMPT = [EpochStart(1, 0, NOW_MS - 9_000), EpochStart(2, 40, NOW_MS - 8_000), NEXT]
MIGRATION = EMPTY.with_leader(NODE, 2).with_offset(50, 2)


class Site:
    """A fake ZooKeeper with helpers to claim its controller role and to check which metadata logs are then refused."""

    def __init__(self):
        self.server = small_zookeeper()
        self.port = self.server.connect()
        self.now_ms = NOW_MS + 2_000

    async def claim(self, first_record, state=MIGRATION):
        """Take over the controller role in ZooKeeper, as a newly started controller would.

        `first_record` identifies the controller's metadata log in the claim record. If it is None, no claim record is
        written, as with Kafka's controller.
        """
        self.now_ms += 1
        claimant = first_record and Claimant(NODE, first_record)
        self.zookeeper = MigrationZooKeeper(self.port, lambda: self.now_ms)
        self.state = await self.zookeeper.claim(state, None, claimant)

    async def write(self, count, offset):
        """Create znodes for a change at an offset of epoch 2. The last transaction stores that offset."""
        creations = [Create(f"/config/clients/{offset}-{number}", b"{}") for number in range(count)]
        operations = [ZkOperation(ZkOperationType.UPDATE_CLIENT_QUOTA, "clients", tuple(creations))]
        self.state = await self.zookeeper.write(operations, self.state.with_offset(offset, 2), store=True)

    async def interrupt_a_large_write(self, offset):
        self.server.inject(Fault(FaultKind.NO_AUTH, On.WRITE, f"/config/clients/{offset}-{MULTI_OPERATIONS_MAX}"))
        with pytest.raises(ZooKeeperError):
            await self.write(MULTI_OPERATIONS_MAX + 1, offset)
        assert f"{offset}-0" in self.server.get_children("/config/clients")

    async def refused_backups(self):
        """Return whether restarted backups that end with the offsets 59 and 60 are refused."""
        logs = ([FIRST, CLAIMED, EpochStart(9, offset, NOW_MS + 9_000)] for offset in (60, 61))
        return [bool((await self.guard(log)).objection()) for log in logs]

    async def guard(self, log):
        state, found = await MigrationZooKeeper(self.port, lambda: 0).read_migration_state_with(GUARD_PATHS, EMPTY)
        guard = LogGuard()
        epochs, times = [(each.epoch, each.offset) for each in log], {each.epoch: each.timestamp_ms for each in log}
        guard.on_leader_changed(events.LeaderChanged(NODE, log[-1].epoch, epochs, times))
        guard.on_read(await first_read(self.port, 1, state, found))
        return guard

    async def refused(self):
        """Return, for each of the logs OWN_LOG and EARLIER_ATTEMPT, whether it is barred from taking over ZooKeeper."""
        return [bool((await self.guard(log)).objection()) for log in (OWN_LOG, EARLIER_ATTEMPT)]

    def roll_back_by_hand(self):
        self.server.delete(paths.MIGRATION)
        self.server.delete(paths.CONTROLLER)


@pytest.fixture
async def site():
    site = Site()
    await site.claim(CLAIMED)
    return site


async def test_taking_over_zookeeper_stores_the_metadata_logs_identity_as_versioned_json(site):
    first_record = {"epoch": 2, "offset": 40, "timestamp_ms": NOW_MS + 1_000}
    assert json.loads(site.server.get(claim_record.PATH)) == {
        "format": 1,
        "claimant": {"controller_id": NODE, "first_record": first_record},
        "timestamp_ms": NOW_MS + 2_001,
        "zk_controller_epoch": 5,
        "previous": None,
        "written": None,
    }


async def test_a_log_from_an_earlier_migration_attempt_is_refused_despite_matching_epochs_and_offsets(site):
    assert await site.refused() == [False, True]
    assert (await site.guard(EARLIER_ATTEMPT)).take_refusal_to_store().logs == (NEXT,)


async def test_a_log_from_another_migration_attempt_is_refused_even_before_the_first_zookeeper_sync(site):
    site.server.set(paths.MIGRATION, MIGRATION.with_offset(-1, -1).encode())
    assert await site.refused() == [False, True]


async def test_a_log_from_another_migration_attempt_is_refused_even_if_the_controller_znode_is_deleted(site):
    site.server.delete(paths.CONTROLLER)
    assert await site.refused() == [False, True]


async def test_a_log_from_another_migration_attempt_is_refused_even_if_the_migration_znode_is_stale(site):
    for epoch in 3, 4:
        await site.claim(EpochStart(epoch, 300 * epoch, site.now_ms), MIGRATION.with_leader(NODE, epoch))
        site.server.set(paths.MIGRATION, MIGRATION.encode())
        assert await site.refused() == [False, True]


async def test_a_controller_with_a_different_metadata_log_is_allowed_if_the_operator_accepts_data_loss(site):
    site.server.set(paths.MIGRATION, MIGRATION.with_offset(50, 0).encode())
    assert await site.refused() == [False, False]


@pytest.mark.parametrize("is_controller_deleted", [False, True])
async def test_the_stored_log_identity_is_ignored_after_an_apache_kafka_controller_takes_over_zookeeper(
    site, is_controller_deleted
):
    site.roll_back_by_hand()
    await site.claim(None)
    if is_controller_deleted:
        site.server.delete(paths.CONTROLLER)
    assert await site.refused() == [False, False]


async def test_taking_over_zookeeper_with_another_metadata_log_replaces_the_stored_log_identity(site):
    await site.claim(EARLIER_ATTEMPT[1])
    assert await site.refused() == [True, False]


async def test_taking_over_zookeeper_again_leaves_the_log_identity_and_controller_znodes_unchanged(site):
    before = site.server.get(claim_record.PATH), site.server.get(paths.CONTROLLER)
    await site.claim(CLAIMED)
    assert (site.server.get(claim_record.PATH), site.server.get(paths.CONTROLLER)) == before


async def test_controllers_are_refused_while_the_znode_that_identifies_the_metadata_log_is_corrupt(site):
    site.server.set(claim_record.PATH, b"{")
    assert await site.refused() == [True, True]
    assert (await site.guard(OWN_LOG)).take_refusal_to_store() is None
    site.server.delete(claim_record.PATH)
    assert not (await site.guard(OWN_LOG)).objection()


async def test_a_backup_that_lacks_an_interrupted_write_is_refused_until_the_operator_accepts_the_loss(site):
    assert await site.refused_backups() == [False, False]
    await site.interrupt_a_large_write(60)
    assert await site.refused_backups() == [True, False]
    site.server.set(paths.MIGRATION, MIGRATION.with_offset(50, 0).encode())
    assert await site.refused_backups() == [False, False]


@pytest.mark.parametrize(("metadata_epoch", "kept"), [(2, LogPosition(2, 60)), (0, None)])
async def test_a_new_claim_keeps_the_written_position_unless_a_loss_was_accepted(site, metadata_epoch, kept):
    await site.interrupt_a_large_write(60)
    stored = MIGRATION.with_offset(50, metadata_epoch)
    site.server.set(paths.MIGRATION, stored.encode())
    await site.claim(NEXT, stored.with_leader(NODE, 3))
    assert claim_record.decode(site.server.get(claim_record.PATH)).written == kept


async def test_a_write_that_moves_the_migration_znode_in_one_transaction_leaves_the_claim_record_alone(site):
    await site.write(1, 60)
    assert claim_record.decode(site.server.get(claim_record.PATH)).written is None


@pytest.mark.parametrize("trouble", ["missing", "malformed", On.READ, On.WRITE])
async def test_dual_write_goes_on_if_the_written_position_cannot_be_stored(site, caplog, trouble):
    if trouble == "missing":
        site.server.delete(claim_record.PATH)
    elif trouble == "malformed":
        site.server.set(claim_record.PATH, b"{")
    else:
        site.server.inject(Fault(FaultKind.NO_AUTH, trouble, claim_record.PATH, times=100))
    for offset in 60, 61:
        await site.write(MULTI_OPERATIONS_MAX + 1, offset)
    assert json.loads(site.server.get(paths.MIGRATION))["kraft_metadata_offset"] == 61
    assert caplog.text.count(f"{claim_record.PATH} cannot be updated") == 1


def test_the_log_identity_znode_decodes_as_unreadable_if_its_format_version_is_too_new():
    record = ClaimRecord(Claimant(NODE, CLAIMED), NOW_MS, 5)
    assert claim_record.decode(record.encode()) == record
    assert isinstance(claim_record.decode(replace(record, format=2).encode()), Unreadable)


@pytest.mark.parametrize(
    ("first", "may_have_had"),
    [
        (EpochStart(2, 41, CLAIMED.timestamp_ms), True),
        (EpochStart(2, 41, CLAIMED.timestamp_ms - 1), False),
        (EpochStart(2, 40, CLAIMED.timestamp_ms + 1), False),
        (EpochStart(1, 41, CLAIMED.timestamp_ms + 1), False),
        (EpochStart(3, 41, CLAIMED.timestamp_ms - CLOCK_DIFFERENCE_MS_MAX), True),
        (EpochStart(3, 41, CLAIMED.timestamp_ms - CLOCK_DIFFERENCE_MS_MAX - 1), False),
    ],
)
def test_a_log_may_lack_its_identifying_record_only_if_retention_could_have_deleted_the_record(first, may_have_had):
    assert claim_record.may_have_had([first, EpochStart(4, 900, NOW_MS + 9_000)], CLAIMED) == may_have_had


@pytest.mark.parametrize(("written_after_claim_ms", "is_refused"), [(-5_000, True), (999, True), (1_000, False)])
def test_a_log_is_not_taken_for_a_backup_if_the_migration_znode_is_newer_than_the_controller_znode(
    written_after_claim_ms, is_refused
):
    """If an operator has accepted losing the newest log, /controller can still hold the lost log's leader and epoch."""
    claim = znodes.Controller(broker_id=NODE, timestamp_ms=NOW_MS, kraft_controller_epoch=2)
    assert (
        bool(preconditions.log_repeats_claimed_epoch(OWN_LOG, MIGRATION, claim, written_after_claim_ms)) == is_refused
    )
