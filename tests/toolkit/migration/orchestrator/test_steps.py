"""Tests how the orchestrator chooses its next step when migrating or rolling back, and when it waits instead."""

from collections.abc import Callable, Sequence
from typing import Any

import msgspec
import pytest

from pykraft.core.image.model import ZkMigrationState
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState
from pykraft.toolkit.migration.orchestrator.decisions.steps import FORWARD, ROLLBACK, Action, Phase, next_step
from pykraft.toolkit.migration.orchestrator.decisions.waits import Wait
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Mode
from pykraft.zookeeper.znodes import Controller
from tests.toolkit.migration.orchestrator.model_cluster import CONTROLLERS, TO_KRAFT, Cluster, ready_for_the_copy


def test_a_full_migration_restarts_the_nodes_in_the_expected_order() -> None:
    cluster = Cluster()
    step = cluster.go(FORWARD)
    assert step.action is Action.DONE, step.reasons
    assert cluster.done == TO_KRAFT
    assert cluster.state is ZkMigrationState.POST_MIGRATION


@pytest.mark.parametrize("phases", range(1, len(FORWARD) + 1))
def test_a_migration_stops_at_the_requested_stage(phases: int) -> None:
    cluster = Cluster()
    assert cluster.go(FORWARD[:phases]).action is Action.DONE
    assert cluster.done[-1].startswith(FORWARD[phases - 1].name)
    assert len(cluster.done) == 3 * phases


@pytest.mark.parametrize("steps", range(len(TO_KRAFT)))
def test_a_rollback_from_any_step_returns_all_nodes_to_zookeeper_mode(steps: int) -> None:
    cluster = Cluster()
    cluster.go(FORWARD, steps)
    was_claimed = cluster.migration is not None
    cluster.done.clear()
    step = cluster.go(ROLLBACK)
    assert step.action is Action.DONE, step.reasons
    assert set(cluster.modes.values()) == {Mode.ZOOKEEPER}
    assert cluster.done.count("release") == was_claimed
    assert len(cluster.done) == len(set(cluster.done))


@pytest.mark.parametrize("steps", range(len(TO_KRAFT) - 1))
def test_a_rollback_completes_when_a_node_does_not_start_with_its_new_settings(steps: int) -> None:
    cluster = Cluster()
    cluster.go(FORWARD, steps)
    failing = next_step(cluster.facts(), FORWARD)
    assert failing.node is not None
    cluster.down = failing.node.node_id
    cluster.execute(failing)
    assert next_step(cluster.facts(), FORWARD).action is Action.WAIT
    while (step := next_step(cluster.facts(), ROLLBACK)).action in (Action.CHANGE, Action.RELEASE):
        if step.node is not None and step.node.node_id == cluster.down:
            cluster.down = None
        cluster.execute(step)
    assert step.action is Action.DONE, step.reasons
    assert set(cluster.modes.values()) == {Mode.ZOOKEEPER}


@pytest.mark.parametrize(("steps", "mode"), [(0, Mode.ZOOKEEPER), (3, Mode.ZOOKEEPER), (6, Mode.MIGRATION)])
def test_a_rollback_begins_with_the_node_whose_restart_failed(steps: int, mode: Mode) -> None:
    """Before the metadata copy, the node goes straight to ZooKeeper mode, as it may keep failing in migration mode."""
    cluster = Cluster()
    cluster.go(FORWARD, steps)
    failing = next_step(cluster.facts(), FORWARD)
    assert failing.node is not None
    cluster.down = cluster.due = failing.node.node_id
    cluster.modes[cluster.due] = failing.mode
    step = next_step(cluster.facts(), ROLLBACK)
    assert step.node is not None
    assert (step.action, step.node.node_id, step.mode) == (Action.CHANGE, cluster.due, mode)


def test_a_registered_broker_is_not_treated_as_down_when_its_check_command_fails() -> None:
    """The migration plan's `check` command, which tests whether a node is up, can fail for a running broker."""
    cluster = Cluster()
    cluster.go(FORWARD, 7)
    nodes = [msgspec.structs.replace(node, runs=node.node_id != 0) for node in cluster.facts().nodes]
    assert next_step(cluster.facts(nodes=nodes), ROLLBACK).action is Action.WAIT


def test_a_rollback_is_refused_after_finalizing() -> None:
    cluster = Cluster()
    cluster.go(FORWARD)
    step = next_step(cluster.facts(), ROLLBACK)
    assert (step.action, step.reasons) == (Action.REFUSE, (Wait.FINALIZED(),))


@pytest.mark.parametrize("phases", [FORWARD, ROLLBACK])
@pytest.mark.parametrize("steps", range(len(TO_KRAFT)))
def test_an_interrupted_node_restart_is_resumed_before_any_other_step(steps: int, phases: Sequence[Phase]) -> None:
    """Under-replicated partitions must not delay the restart, because the interrupted node may be their cause."""
    cluster = Cluster()
    step = cluster.go(FORWARD, steps)
    assert step.node is not None
    cluster.due = step.node.node_id
    cluster.modes[cluster.due] = step.mode
    again = next_step(cluster.facts(under_replicated={"orders-0": [cluster.due]}), phases)
    assert again.node is not None
    assert (again.action, again.node.node_id) == (Action.CHANGE, cluster.due)
    assert not again.is_urgent, "the node runs, so its restart needs approval like any other"
    # In a rollback a node does not go to KRaft mode any more: a controller could finalize the migration.
    back = Mode.MIGRATION if cluster.has_quorum else Mode.ZOOKEEPER
    assert again.mode is (back if phases is ROLLBACK else step.mode)
    cluster.down = cluster.due
    assert next_step(cluster.facts(), phases).is_urgent


@pytest.mark.parametrize(("runs", "expected"), [(True, Action.WAIT), (False, Action.CHANGE)])
def test_resuming_a_node_restart_waits_for_replicas_to_catch_up_unless_the_node_is_already_down(
    runs: bool, expected: Action
) -> None:
    """The cluster may have become unhealthy since the interrupted change began."""
    cluster = Cluster()
    cluster.go(FORWARD, 7)
    cluster.due = 0
    cluster.down = None if runs else 0
    assert next_step(cluster.facts(under_replicated={"orders-0": [0, 2]}), FORWARD).action is expected


def test_the_next_step_waits_while_another_orchestrator_holds_the_lock() -> None:
    step = next_step(Cluster().facts(lock_owner="host b, process 7"), FORWARD)
    assert (step.action, step.reasons) == (Action.WAIT, ("another orchestrator is running: host b, process 7",))


def stopped(facts: ClusterState) -> ClusterState:
    nodes = [msgspec.structs.replace(node, runs=node.node_id != 2) for node in facts.nodes]
    return msgspec.structs.replace(facts, nodes=nodes)


def without_node(facts: ClusterState) -> ClusterState:
    return msgspec.structs.replace(facts, nodes=[node for node in facts.nodes if node.node_id != 2])


def with_status(**changes: Any) -> Callable[[ClusterState], ClusterState]:
    def change(facts: ClusterState) -> ClusterState:
        assert facts.status is not None
        return msgspec.structs.replace(facts, status=msgspec.structs.replace(facts.status, **changes))

    return change


def with_zookeeper(**changes: Any) -> Callable[[ClusterState], ClusterState]:
    def change(facts: ClusterState) -> ClusterState:
        assert facts.zookeeper is not None
        return msgspec.structs.replace(facts, zookeeper=msgspec.structs.replace(facts.zookeeper, **changes))

    return change


def with_facts(**changes: Any) -> Callable[[ClusterState], ClusterState]:
    return lambda facts: msgspec.structs.replace(facts, **changes)


def as_after(steps: int) -> Callable[[ClusterState], ClusterState]:
    """Return a function that replaces a `ClusterState`'s `status` with that of a cluster after `steps`
    migration steps.
    """

    def change(facts: ClusterState) -> ClusterState:
        cluster = Cluster()
        cluster.go(FORWARD, steps)
        return msgspec.structs.replace(facts, status=cluster.facts().status)

    return change


@pytest.mark.parametrize(
    ("steps", "change", "reason"),
    [
        (0, with_facts(blockers=["b.properties has no zookeeper.connect"]), "has no zookeeper.connect"),
        (0, with_facts(under_replicated={"orders-0": [2]}), "under-replicated or offline partitions: orders-0"),
        (0, stopped, "broker 2 is not running: its `check` command fails"),
        (0, without_node, "broker 2 is registered but not in the plan: add or stop it"),
        (0, with_zookeeper(controller=None), "/controller does not exist"),
        (0, with_zookeeper(not_ready=[0, 2]), "broker 1 still runs in migration mode"),
        (3, with_facts(status=None), "nobody leads"),
        (3, with_status(voters={3000: 0, 3001: 0, 3002: 500}), "3002 is 500 records behind"),
        (4, with_zookeeper(brokers={1: "", 2: ""}), "broker 0 is not registered in ZooKeeper"),
        (4, as_after(3), "broker 0 is not registered with the controllers in migration mode"),
        (6, with_facts(missing=["orders"]), "zookeeper-lacks:orders"),
        (6, with_status(unwritten=2000), "ZooKeeper is 2000 records behind"),
        (7, with_facts(under_replicated={"orders-0": [2]}), "under-replicated or offline partitions: orders-0"),
        (8, as_after(7), "broker 1 is not registered with the controllers in KRaft mode"),
        (9, as_after(8), "kraft-brokers waiting: broker 2 is in ZooKeeper mode"),
        (9, with_facts(missing=["orders"]), "zookeeper-lacks:orders"),
        (9, with_facts(reversible_until="Friday"), "the rollback window is open until Friday"),
        (10, as_after(9), "controller 3001 has not registered since its restart: check its log"),
        (10, stopped, "broker 2 is not running"),
    ],
)
def test_an_unready_cluster_makes_the_next_step_wait_with_a_reason(
    steps: int, change: Callable[[ClusterState], ClusterState], reason: str
) -> None:
    cluster = Cluster()
    assert cluster.go(FORWARD, steps).action is Action.CHANGE
    step = next_step(change(cluster.facts()), FORWARD)
    assert step.action is Action.WAIT
    assert reason in " ".join((*step.reasons, *step.advice))


def test_a_rollback_does_not_release_the_controller_znode_while_a_kraft_controller_still_leads() -> None:
    """The migration plan's `check` command, which tests whether a node is up, can fail for a running controller."""
    cluster = Cluster()
    cluster.go(FORWARD, 6)
    status = cluster.facts().status
    cluster.modes |= dict.fromkeys(CONTROLLERS, Mode.ZOOKEEPER)
    assert next_step(cluster.facts(status=status), ROLLBACK).reasons[0].kind is Wait.UNSEEN_CONTROLLER
    assert next_step(cluster.facts(), ROLLBACK).action is Action.RELEASE


def test_a_rollback_ignores_under_replicated_partitions_while_there_is_no_active_controller() -> None:
    """The KRaft quorum has claimed ZooKeeper and lost its majority, so nobody can elect partition leaders."""
    cluster = Cluster()
    cluster.go(FORWARD, 6)
    for left in (2, 1):
        step = next_step(
            cluster.facts(status=None), ROLLBACK
        )  # None: it may only be this machine that reaches no leader
        assert not step.is_urgent
        cluster.execute(step)
        assert sum(cluster.modes[node_id] > 0 for node_id in CONTROLLERS) == left
    for _ in range(2):
        step = next_step(cluster.facts(under_replicated={"orders-0": [2]}), ROLLBACK)
        assert step.is_urgent, step
        cluster.execute(step)
    assert cluster.done[-1] == "release"
    step = next_step(cluster.facts(under_replicated={"orders-0": [2]}, isr_leaders=[1]), ROLLBACK)
    assert step.action is Action.WAIT
    assert step.advice[-1].kind is Wait.STUCK_ISR, "a broker may have lost the thread that reports who is in sync"


def test_the_waiting_period_before_finalization_is_ignored_once_finalization_has_begun() -> None:
    """Finalization waits for a period after the last node restart, but its own restarts must not renew that wait."""
    cluster = Cluster()
    cluster.go(FORWARD, 10)
    assert next_step(cluster.facts(reversible_until="Friday"), FORWARD).action is Action.CHANGE


def test_a_controller_election_is_proposed_if_the_copy_does_not_start_at_metadata_version_3_6() -> None:
    step = next_step(ready_for_the_copy(), FORWARD)
    assert (step.action, step.remedy) == (Action.WAIT, Action.ELECT)
    assert "Missing apiVersion from nodes" in step.reasons[0]


@pytest.mark.parametrize(
    "changes",
    [
        pytest.param({"level": 15}, id="controllers register"),
        pytest.param({"down": 3002}, id="a controller is down"),
        pytest.param({"down": 2}, id="a broker is down"),
        pytest.param({"holder": Controller(broker_id=3000, kraft_controller_epoch=1)}, id="the copy has begun"),
    ],
)
def test_no_controller_election_is_proposed_unless_it_would_unblock_the_metadata_copy(changes: dict[str, Any]) -> None:
    step = next_step(ready_for_the_copy(**changes), FORWARD)
    assert (step.action, step.remedy) == (Action.WAIT, None)
