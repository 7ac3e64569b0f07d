"""Tests on random cluster states that no migration step stops a node that the cluster needs to stay available.

The effect of stopping a node is computed from the test's own model, independently of the orchestrator's checks.
"""

from collections import Counter

import pytest

from pykraft.toolkit.migration.findings import Acceptances
from pykraft.toolkit.migration.orchestrator.decisions.state import NodeState
from pykraft.toolkit.migration.orchestrator.decisions.steps import FORWARD, GOALS, ROLLBACK, Action, next_step
from pykraft.toolkit.migration.orchestrator.observation.partitions import Partition, without_spare_replica
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode
from tests.toolkit.migration.orchestrator.model_cluster import Cluster
from tests.toolkit.migration.orchestrator.random_world import World

STATES = 6_000


@pytest.mark.integration
def test_no_migration_step_stops_a_node_needed_for_min_isr_or_for_the_quorum_majority():
    stops = Counter()
    for seed in range(STATES):
        world = World(seed)
        step = next_step(state := world.state(), world.phases)
        if step.action is not Action.CHANGE:
            continue
        [node] = [each for each in world.nodes if each.id == step.node.node_id]
        if node.process is not None:
            assert not world.harm(node, step.mode, state), (seed, step)
            attempt = "resumed" if node.is_due else "repeated" if step.no_effect else "first"
            stops[node.kind, attempt, world.phases is ROLLBACK] += 1
    assert len(stops) == 2 * 3 * 2, f"a kind of stop was never tried: {stops}"


@pytest.mark.parametrize("goal", ["finalized", "back"])
@pytest.mark.parametrize("check_works", [True, False])
def test_retrying_a_controller_restart_waits_while_another_controller_is_down(goal, check_works):
    """The retried restart must wait even if the node's `check` command fails, which may only mean that ssh is down."""
    cluster = Cluster()
    cluster.go(FORWARD, 9)
    cluster.modes[3002], cluster.due, cluster.down = Mode.KRAFT, 3002, 3001
    nodes = [
        NodeState(3002, Kind.CONTROLLER, Mode.KRAFT, True, check_works) if node.node_id == 3002 else node
        for node in cluster.facts().nodes
    ]
    step = next_step(cluster.facts(nodes=nodes), GOALS[goal])
    assert step.action is Action.WAIT
    assert "the quorum would have no majority without controller 3002: controller 3001 is down" in step.reasons[-1]


@pytest.mark.parametrize(
    ("accept", "action"),
    [
        ([], Action.WAIT),
        (["no-spare-replica:order"], Action.WAIT),
        (["no-spare-replica:orders:1"], Action.WAIT),
        (["no-spare-replica:orders"], Action.CHANGE),
        (["no-spare-replica:orders:0"], Action.CHANGE),
        (["no-spare-replica"], Action.CHANGE),
    ],
)
def test_a_partition_at_min_isr_blocks_the_migration_until_the_operator_accepts_the_risk(accept, action):
    tight = without_spare_replica([Partition("orders", 0, 1, [1, 2], [1, 2], 2)], Acceptances(accept))
    step = next_step(Cluster().facts(without_spare=tight), FORWARD)
    assert step.action is action
    assert action is Action.CHANGE or 'accept = ["no-spare-replica:orders"]' in step.reasons[0]


def test_a_rollback_waits_if_a_controller_rejects_the_orchestrators_requests():
    cluster = Cluster()
    cluster.go(FORWARD, 6)
    cluster.modes |= dict.fromkeys((3000, 3001, 3002), Mode.ZOOKEEPER)
    assert next_step(cluster.facts(is_rejected=True), ROLLBACK).action is Action.WAIT
