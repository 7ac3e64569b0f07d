"""Tests the decisions about the further restart in migration mode, with which a broker discards its metadata log."""

import pytest
from msgspec.structs import replace

from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import blocker
from pykraft.toolkit.migration.orchestrator.decisions.state import is_seen
from pykraft.toolkit.migration.orchestrator.decisions.steps import FORWARD, ROLLBACK, Action, changes_left, next_step
from pykraft.toolkit.migration.orchestrator.decisions.waits import Wait
from pykraft.toolkit.migration.orchestrator.observation.discarded_logs import POLL_PAUSE_S_MAX, DiscardedLogs
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Mode
from tests.toolkit.migration.orchestrator.model_cluster import Cluster

EPOCH = 7
HAZARDS = [blocker(Code.REPLAYED_LOG, "orders", "was recreated", "repair it")]


def state_with(*, epoch=EPOCH, is_up=True, unchecked=(0, 2), **node):
    """Return a state in dual write. `epoch` and `is_up` describe the registration of broker 0, and `node` its node."""
    cluster = Cluster()
    cluster.go(FORWARD, 6)
    first, *others = cluster.facts().nodes
    cluster.down = None if is_up else 0
    state = cluster.facts(unchecked_brokers=unchecked, nodes=[replace(first, **node), *others])
    registration = RegisterBrokerRecord(0, is_migrating_zk_broker=True, broker_epoch=epoch, fenced=not is_up)
    state.status.image.apply(registration, 100, 1)
    return state


def test_only_unchecked_brokers_restart_twice_and_only_on_the_way_to_kraft_mode():
    def restarts(phases, **facts):
        return [f"{node.node_id} {phase.mode.label}" for phase, node in changes_left(state_with(**facts), phases)]

    expected = ["0 migration", "0 KRaft", "1 KRaft", "2 migration", "2 KRaft"]
    assert restarts(FORWARD[:3]) == restarts(FORWARD[:3], is_due=True) == expected
    assert restarts(FORWARD[:2]) == []
    assert restarts(ROLLBACK) == restarts(ROLLBACK, unchecked=())


@pytest.mark.parametrize("node", [{}, {"is_due": True}, {"is_due": True, "mode": Mode.KRAFT}])
@pytest.mark.parametrize("problem", [{"hazards": HAZARDS}, {"under_replicated": {"a-0": [1]}}, {"missing": ["a"]}])
def test_the_restart_of_a_running_broker_passes_the_gates_of_a_restart_in_kraft_mode(node, problem):
    step = next_step(state := state_with(**node), FORWARD)
    assert (step.action, step.discards_log) == (Action.CHANGE, True)
    assert next_step(replace(state, **problem), FORWARD).action is Action.WAIT


@pytest.mark.parametrize("mode", [Mode.MIGRATION, Mode.KRAFT])
@pytest.mark.parametrize("unfinished", ["is_due", "is_starting"])
def test_a_broker_that_a_run_has_left_down_starts_in_migration_mode_despite_other_findings(mode, unfinished):
    state = state_with(is_up=False, runs=False, mode=mode, **{unfinished: True})
    step = next_step(replace(state, hazards=HAZARDS), FORWARD)
    assert (step.action, step.node.node_id, step.mode) == (Action.CHANGE, 0, Mode.MIGRATION)


@pytest.mark.parametrize(("epoch", "unchecked"), [(EPOCH, [0]), (EPOCH + 1, [])])
def test_a_broker_that_is_still_starting_is_not_restarted_again(epoch, unchecked):
    state = state_with(epoch=epoch, unchecked=unchecked, is_up=False, is_starting=True, epoch_before=EPOCH)
    assert [reason.kind for reason in next_step(state, FORWARD).reasons] == [Wait.STARTING]


def test_the_restart_counts_only_with_a_higher_epoch():
    same, higher = (state_with(epoch=each, is_starting=True, epoch_before=EPOCH) for each in (EPOCH, EPOCH + 1))
    assert (is_seen(same, same.nodes[0]), is_seen(higher, higher.nodes[0])) == (False, True)
    assert next_step(same, FORWARD).no_effect.kind is Wait.OLD_EPOCH


@pytest.mark.parametrize(
    ("epoch", "pause_s", "hazards", "due"),
    [
        (EPOCH + 1, POLL_PAUSE_S_MAX, [], [2]),
        (EPOCH, 1, [], [0, 2]),
        (EPOCH + 1, POLL_PAUSE_S_MAX + 1, [], [0, 2]),
        (EPOCH + 1, 1, HAZARDS, [0, 2]),
    ],
)
def test_further_trimming_repeats_a_restart_only_after_a_long_pause_or_a_harmful_deletion(epoch, pause_s, hazards, due):
    logs, status = DiscardedLogs(), replace(state_with(epoch=epoch).status, unchecked_brokers=[0, 2])
    logs.still_due(status, 5000)
    logs.epochs_before[0] = EPOCH
    logs.still_due(replace(status, hazards=hazards), 5000)
    assert logs.still_due(status, 5000 + pause_s) == due
