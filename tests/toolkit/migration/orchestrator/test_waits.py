"""Each reason for the orchestrator to wait is transient or has a remedy, and a dead node is reported as dead."""

import re
from pathlib import Path

import pytest
import trio
import trio.testing
from msgspec.structs import replace

from pykraft.core.migration.states import ZkMigrationLeadershipState
from pykraft.toolkit.migration.findings import Acceptances
from pykraft.toolkit.migration.orchestrator.actions.managed_node import ManagedNode
from pykraft.toolkit.migration.orchestrator.actions.node_log import last_error
from pykraft.toolkit.migration.orchestrator.decisions import waits
from pykraft.toolkit.migration.orchestrator.decisions.steps import FORWARD, ROLLBACK, Action, next_step, warnings
from pykraft.toolkit.migration.orchestrator.decisions.waits import Reason, Wait
from pykraft.toolkit.migration.orchestrator.observation import partitions
from pykraft.toolkit.migration.orchestrator.observation.following import FENCED, Following, Lag
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode
from pykraft.toolkit.migration.orchestrator.plans.plan import Controllers, Nodes, Plan
from pykraft.toolkit.migration.progress.links import Link
from tests.toolkit.migration.orchestrator.model_cluster import Cluster
from tests.toolkit.migration.orchestrator.random_world import World

STATES = 1_500
LOG = """\
[2026-01-05 10:00:00,000] ERROR an earlier problem (kafka.log.LogManager)
java.io.IOException: long ago
[2026-01-05 10:02:11,120] INFO starting (kafka.server.KafkaServer)
[2026-01-05 10:02:12,407] ERROR Exiting Kafka due to fatal exception during startup. (kafka.Kafka$)
java.lang.RuntimeException: cannot load
\tat kafka.server.KafkaServer.startup(KafkaServer.scala:258)
Caused by: java.lang.RuntimeException: Found unexpected version in \x1b/data/meta.properties
[2026-01-05 10:02:12,409] WARN shutting down (kafka.server.KafkaServer)
java.lang.NullPointerException: only a warning
"""
ERROR = (
    "ERROR Exiting Kafka due to fatal exception during startup. (kafka.Kafka$): java.lang.RuntimeException: Found"
    " unexpected version in \\x1b/data/meta.properties"
)


@pytest.mark.parametrize("kind", [kind for kind in Wait if kind is not Wait.FINDING], ids=lambda kind: kind.name)
def test_each_wait_reason_is_either_transient_or_shown_with_a_remedy(kind):
    """Wait.FINDING is left out, because every preflight finding has its own remedy and id."""
    row = kind.value
    values = dict.fromkeys(re.findall(r"\{(\w+)", row.text + row.remedy), 1)
    reason = kind(id_=row.code and f"{row.code}:x", **values)
    shown = reason.advice if row.passes else reason
    assert row.passes or row.remedy
    assert row.remedy.format(**values) in shown
    assert (f'accept = ["{row.code}:x"]' in shown) is bool(row.code)


def test_every_wait_reason_is_used_by_the_orchestrator():
    source = "".join(path.read_text() for path in Path(waits.__file__).parents[1].rglob("*.py"))
    assert set(re.findall(r"\bWait\.([A-Z_]+)", source)) == Wait.__members__.keys()


@pytest.mark.integration
def test_every_wait_or_refusal_in_random_cluster_states_has_a_structured_reason():
    kinds = set()
    for seed in range(STATES):
        world = World(seed)
        step = next_step(world.state(), world.phases)
        if step.action in (Action.WAIT, Action.REFUSE):
            reasons = [*step.reasons, *step.advice]
            assert step.reasons, seed
            assert all(isinstance(each, Reason) for each in reasons), (seed, reasons)
            kinds.update(each.kind for each in reasons)
    assert kinds >= {Wait.NOT_RUNNING, Wait.NO_LEADER, Wait.NO_MAJORITY, Wait.UNDER_REPLICATED, Wait.BLOCKED_STAGE}


def in_dual_write(**facts):
    cluster = Cluster()
    cluster.go(FORWARD, 6)
    return cluster.facts(**facts)


@pytest.mark.parametrize("count", [1, 2, 50])
@pytest.mark.parametrize("phases", [FORWARD, ROLLBACK])
def test_under_replicated_partitions_stop_blocking_once_the_operator_accepts_their_finding_id(count, phases):
    found = {f"junk-{number}": {9} for number in range(count)}
    [reason] = next_step(in_dual_write(under_replicated=found), phases).reasons
    acceptances = Acceptances([reason.split('"')[1]])
    state = in_dual_write(under_replicated=partitions.unaccepted(found, acceptances))
    assert next_step(state, phases).action is Action.CHANGE
    assert "orders-0" in partitions.unaccepted({**found, "orders-0": {2}}, acceptances)


@pytest.mark.parametrize("phases", [FORWARD, FORWARD[:2], ROLLBACK])
def test_restarting_the_leader_is_advised_if_a_running_broker_stays_outside_the_isr(phases):
    step = next_step(in_dual_write(under_replicated={"orders-0": [2]}, isr_leaders=[1]), phases)
    assert [reason.kind for reason in step.reasons] == [Wait.CATCHING_UP]
    assert "restart the leader, broker 1," in step.all_reasons[-1]


@pytest.mark.parametrize("is_still_registered", [True, False])
def test_a_restarted_node_is_reported_as_dead_if_its_health_check_fails(is_still_registered):
    cluster = Cluster()
    cluster.go(FORWARD, 7)
    cluster.down = None if is_still_registered else 0
    nodes = [
        replace(node, runs=False, is_starting=True, error=ERROR) if node.node_id == 0 else node
        for node in cluster.facts().nodes
    ]
    step = next_step(cluster.facts(nodes=nodes), FORWARD)
    reason = step.no_effect or step.reasons[0]
    assert (reason.kind, ERROR in reason) == (Wait.DIED, True)


def test_last_error_extracts_the_innermost_exception_from_a_server_log():
    assert (last_error(LOG), last_error("INFO started\n")) == (ERROR, "")


def test_last_error_caches_its_result_instead_of_fetching_the_nodes_log_again(tmp_path):
    (tmp_path / "1.log").write_text(LOG)
    commands = {"hosts": {1: "h"}, "properties": "{id}", "restart": "true", "check": "false"}
    brokers = Nodes(**commands, log="echo >> calls; cat {id}.log >&2  # docker logs does so")
    plan = Plan(zookeeper="zk", brokers=brokers, controllers=Controllers(**commands, stop="true"))

    async def errors():
        node = ManagedNode(plan, tmp_path, Kind.BROKER, 1, None)
        return [await node.last_error(), await node.last_error()]

    frozen = trio.testing.MockClock()
    assert (trio.run(errors, clock=frozen), (tmp_path / "calls").read_text()) == ([ERROR, ERROR], "\n")


@pytest.mark.parametrize(
    ("accepted", "left"),
    [
        ("partition-offline:a-0,a-1", "234"),
        ("partition-without-state:a-2", "0134"),
        ("reassignment:a-3,a-4", "0124"),
        ("partition-offline:a-3", "01234"),
    ],
)
def test_a_partition_accepted_in_the_preflight_does_not_block_later_as_under_replicated(accepted, left):
    states = (-1, [1], ()), (-1, [2], ()), (-1, [], ()), (1, [1, 2], [3]), (1, [1], [3])
    found = [
        partitions.Partition("a", number, leader, [1, 2, 3], isr, 1, adding)
        for number, (leader, isr, adding) in enumerate(states)
    ]
    excused = partitions.accepted_in_preflight(found, acceptances := Acceptances([accepted]))
    assert [*partitions.unaccepted(partitions.under_replicated(found), acceptances, excused)] == [
        f"a-{each}" for each in left
    ]


@pytest.mark.parametrize(("planned", "left"), [({1, 2}, {"a-1": {2}}), ({1, 2, 3}, {"a-0": {3}, "a-1": {2, 3}})])
def test_accepting_a_missing_broker_ignores_only_the_under_replication_that_it_causes(planned, left):
    found = [partitions.Partition("a", number, 1, [1, 2, 3], isr, 1) for number, isr in enumerate(([1, 2], [1]))]
    acceptances = Acceptances(["broker-with-replicas-missing:broker-3"])
    gone = partitions.accepted_as_gone(found, planned, acceptances)
    assert partitions.unaccepted(partitions.under_replicated(found), acceptances, gone=gone) == left


@pytest.mark.parametrize(
    "facts",
    [
        {"needed_brokers": [1]},
        {"following": Following(unproven={0: "no login"})},
        {"following": Following(lags={0: Lag(FENCED)})},
    ],
)
def test_restarting_a_leader_is_not_advised_if_no_other_broker_can_take_over(facts):
    step = next_step(in_dual_write(under_replicated={"orders-0": [2]}, isr_leaders=[1], **facts), FORWARD)
    assert step.action is Action.WAIT
    assert Wait.STUCK_ISR not in [reason.kind for reason in step.advice]


def test_brokers_that_cannot_be_queried_stop_a_run_until_that_is_accepted_and_never_a_rollback():
    gaps = dict.fromkeys([0, 1, 2], "no login")
    following = Following(unproven=gaps, unqueried=gaps)
    state = in_dual_write(following=following)
    assert [reason.id for reason in next_step(state, FORWARD).reasons] == ["not-compared:following"]
    assert next_step(state, ROLLBACK).action is Action.CHANGE
    state = in_dual_write(following=following, accepts=Acceptances(["not-compared:following"]).accepts)
    assert next_step(state, FORWARD).action is Action.CHANGE
    assert any("not checked" in text for text in warnings(state, FORWARD))


def test_a_rollback_waits_if_one_broker_gets_no_metadata_updates_and_another_cannot_be_queried():
    following = Following(lags={0: Lag(FENCED, is_cut_off=True)}, unqueried={1: "no login"})
    [reason] = next_step(in_dual_write(following=following), ROLLBACK).reasons
    assert reason.kind is Wait.LEADERS_UNKNOWN
    accepts = Acceptances([reason.split('"')[1]]).accepts
    assert next_step(in_dual_write(following=following, accepts=accepts), ROLLBACK).action is Action.CHANGE


@pytest.mark.parametrize(("steps", "failed"), [(3, 3002), (4, 0)])
def test_before_the_copy_a_rollback_does_not_retry_a_node_that_fails_in_migration_mode(steps, failed):
    cluster = Cluster()
    cluster.go(FORWARD, steps)
    cluster.down = failed
    state = cluster.facts()
    nodes = [replace(node, is_starting=node.node_id == failed) for node in state.nodes]
    zookeeper = replace(state.zookeeper, migration=ZkMigrationLeadershipState())
    step = next_step(replace(state, nodes=nodes, zookeeper=zookeeper), ROLLBACK)
    assert (step.action, step.node.node_id, step.mode) == (Action.CHANGE, failed, Mode.ZOOKEEPER)


def test_the_migration_waits_until_a_newly_elected_controller_has_taken_over_zookeeper():
    state = in_dual_write()
    state = replace(state, status=replace(state.status, leader_epoch=2))
    assert [reason.kind for reason in next_step(state, FORWARD).reasons] == [Wait.NOT_CLAIMED]
    assert next_step(state, ROLLBACK).action is Action.CHANGE


@pytest.mark.parametrize(
    ("closed", "link"), [([], Link.CONTROLLER_TO_CONTROLLER), (["c:9093"], Link.CONTROLLER_TO_ZOOKEEPER)]
)
def test_without_a_quorum_leader_the_wait_message_says_which_network_connection_to_check(closed, link):
    cluster = Cluster()
    cluster.go(FORWARD, 3)
    text = "".join(next_step(cluster.facts(status=None, closed_addresses=closed), FORWARD).all_reasons)
    assert [named for named in Link if named in text] == [link]


@pytest.mark.parametrize("down", [None, 0])
@pytest.mark.parametrize(
    ("steps", "facts"), [(2, {"other_cluster_id": ""}), (4, {"other_cluster_id": "x"}), (7, {"is_log_behind": True})]
)
def test_an_outdated_log_or_a_wrong_cluster_id_blocks_the_next_migration_step_but_not_a_rollback(steps, facts, down):
    cluster = Cluster()
    cluster.go(FORWARD, steps)
    cluster.down = cluster.due = down
    state = cluster.facts(accepts=lambda _: True)
    state = replace(state, status=replace(state.status, **facts))
    assert [reason.kind for reason in next_step(state, FORWARD).reasons] == [Wait.WRONG_LOG]
    assert Wait.WRONG_LOG not in [reason.kind for reason in next_step(state, ROLLBACK).reasons]
