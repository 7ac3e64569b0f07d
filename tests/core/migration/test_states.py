"""Tests the migration driver's state transitions and `ZkMigrationLeadershipState`."""

from random import Random

import pytest

from pykraft.core.migration.driver import MigrationDriver
from pykraft.core.migration.states import EMPTY, TRANSITIONS, IllegalTransitionError, Trigger
from pykraft.core.migration.states import MigrationDriverState as S
from pykraft.zookeeper import znodes

KAFKA_3_9 = """
UNINITIALIZED                    INACTIVE
INACTIVE                         WAIT_FOR_CONTROLLER_QUORUM
WAIT_FOR_CONTROLLER_QUORUM       INACTIVE WAIT_FOR_BROKERS BECOME_CONTROLLER
WAIT_FOR_BROKERS                 INACTIVE BECOME_CONTROLLER
BECOME_CONTROLLER                INACTIVE ZK_MIGRATION SYNC_KRAFT_TO_ZK
ZK_MIGRATION                     INACTIVE SYNC_KRAFT_TO_ZK
SYNC_KRAFT_TO_ZK                 INACTIVE KRAFT_CONTROLLER_TO_BROKER_COMM
KRAFT_CONTROLLER_TO_BROKER_COMM  INACTIVE DUAL_WRITE
DUAL_WRITE                       INACTIVE
"""


def test_the_transition_table_matches_kafka_3_9() -> None:
    rows = [row.split() for row in KAFKA_3_9.strip().splitlines()]
    assert {S(state): set(map(S, following)) for state, *following in rows} == {
        state: set(moves.values()) for state, moves in TRANSITIONS.items()
    }


@pytest.mark.parametrize("trigger", Trigger)
@pytest.mark.parametrize("current", S)
def test_an_invalid_transition_raises_and_changes_nothing(current: S, trigger: Trigger) -> None:
    driver = MigrationDriver(1, [1], Random(1))
    driver.state = current
    if trigger in TRANSITIONS[current]:
        driver._follow(trigger)
        assert driver.state is TRANSITIONS[current][trigger]
        return
    message = f"Invalid transition in migration driver from {current.name} on {trigger.name}"
    with pytest.raises(IllegalTransitionError, match=message):
        driver._follow(trigger)
    assert driver.state is current
    assert driver._effects == []


def test_the_initial_leadership_state_has_unknown_znode_versions_and_no_migration() -> None:
    assert (EMPTY.migration_zk_version, EMPTY.controller_epoch_zk_version) == (-2, -2)
    assert not EMPTY.initial_migration_complete
    assert not EMPTY.with_offset(0, 0).initial_migration_complete
    assert EMPTY.with_offset(1, 0).initial_migration_complete


def test_a_leader_change_resets_the_zookeeper_controller_epoch_but_keeps_the_migrated_offset() -> None:
    claimed = EMPTY.with_leader(3, 4).with_offset(100, 4).with_zk_controller(7, 9).with_migration_version(5)
    followed = claimed.with_leader(8, 5)
    assert (followed.kraft_controller_id, followed.kraft_controller_epoch) == (8, 5)
    assert (followed.kraft_metadata_offset, followed.migration_zk_version) == (100, 5)
    assert (followed.zk_controller_epoch, followed.controller_epoch_zk_version) == (-1, -2)


def test_the_migration_znode_stores_controller_id_controller_epoch_and_log_position() -> None:
    state = EMPTY.with_leader(3, 4).with_offset(100, 2).with_zk_controller(7, 9)
    stored = znodes.decode_migration(state.encode())
    assert (stored.kraft_controller_id, stored.kraft_controller_epoch) == (3, 4)
    assert (stored.kraft_metadata_offset, stored.kraft_metadata_epoch) == (100, 2)
