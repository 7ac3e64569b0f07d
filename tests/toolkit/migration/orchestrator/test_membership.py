"""Brokers and controllers that are added, replaced or removed during a migration."""

import shutil

import pytest
from msgspec.structs import replace

from pykraft.core.image.model import ZkMigrationState
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.testing import ControllerError, WaitTimeoutError, kafka_migration
from pykraft.toolkit.migration.findings import Acceptances
from pykraft.toolkit.migration.log_history.directory_history import DirectoryHistory
from pykraft.toolkit.migration.orchestrator.decisions.state import NodeState
from pykraft.toolkit.migration.orchestrator.decisions.steps import FORWARD, ROLLBACK, Action, next_step
from pykraft.toolkit.migration.orchestrator.decisions.waits import Wait
from pykraft.toolkit.migration.orchestrator.observation import checks
from pykraft.toolkit.migration.orchestrator.plans.node_properties import BEFORE_MIGRATION, Kind, Mode
from pykraft.toolkit.migration.progress.status import StageName, stages
from pykraft.zookeeper import paths
from pykraft.zookeeper.acls import WORLD_ALL
from pykraft.zookeeper.port import Create
from tests.support.waiting import until
from tests.toolkit.migration.dual_write import DEADLINE_S
from tests.toolkit.migration.images import broker, image_of
from tests.toolkit.migration.orchestrator.model_cluster import Cluster

STAGES = pytest.mark.parametrize("stage", ["dual-write", pytest.param("kraft-brokers", marks=pytest.mark.nightly)])


@pytest.fixture
def m():
    with kafka_migration(simulated=True, topics={"orders": 2}) as migration:
        yield migration


def nodes(m):
    return m._stages.nodes


def plan_brokers(m, *ids):
    plan = nodes(m).plan
    nodes(m).plan = replace(plan, brokers=replace(plan.brokers, hosts=dict.fromkeys(ids, "127.0.0.1")))


def new_disk(m, broker_id):
    m.broker(broker_id).stop()
    nodes(m).groups[Kind.BROKER].format(broker_id)


@pytest.mark.integration
@STAGES
def test_a_broker_added_during_a_migration_is_included_in_the_rollback(stage):
    with kafka_migration(simulated=True) as m:
        m.broker(2).stop()
        plan_brokers(m, 1)
        m.advance(stage)
        plan_brokers(m, 1, 2)
        m.advance(stage)
        assert (m.broker(2).is_running, m.broker(2).mode) == (True, m.broker(1).mode)
        m.rollback()
        assert m.zookeeper.get_children(paths.BROKER_IDS) == ["1", "2"]


@pytest.mark.integration
@pytest.mark.parametrize("goes_on", [True, pytest.param(False, marks=pytest.mark.nightly)])
def test_a_broker_replaced_with_a_new_disk_and_pre_migration_properties_can_be_rolled_back(m, goes_on):
    m.advance("kraft-brokers")
    new_disk(m, 2)
    shutil.copy(f"{nodes(m).path(2)}{BEFORE_MIGRATION}", nodes(m).path(2))
    if goes_on:
        m.advance("kraft-brokers")
        assert m.broker(2).mode == "kraft"
    m.rollback()
    assert [each.mode for each in m.brokers] == ["zookeeper"] * 2


@pytest.mark.integration
def test_a_rollback_is_refused_before_any_change_if_a_disk_was_formatted_for_kraft(m):
    m.advance("kraft-brokers")
    new_disk(m, 2)
    m.broker(2).start()
    restarts = nodes(m).restarts.total()
    with pytest.raises(ControllerError, match=r'"formatted-for-kraft:2:[\w-]+"') as refused:
        m.rollback(accept=["formatted-for-kraft:1"])
    assert (nodes(m).restarts.total(), m.controller.is_running) == (restarts, True)
    m.rollback(accept=[str(refused.value).split('"')[1]])


@pytest.mark.integration
def test_a_rollback_is_refused_if_the_backup_of_a_brokers_properties_file_is_missing(m):
    m.advance("dual-write")
    nodes(m).path(2).with_name(nodes(m).path(2).name + BEFORE_MIGRATION).unlink()
    with pytest.raises(ControllerError, match="settings of broker 2"):
        m.rollback()
    assert m.controller.is_running


@pytest.mark.integration
@STAGES
def test_a_removed_broker_is_unregistered_once_it_has_no_replicas(m, stage):
    m.advance(stage)
    m.broker(2).stop()
    plan_brokers(m, 1)
    with pytest.raises(
        ControllerError, match="broker 2 is not in the plan and not running, but has replicas of orders"
    ):
        m.advance("finalized")
    m.controller.delete_topic("orders")
    m.advance("finalized")
    assert m.controller.read(lambda image: list(image.brokers)) == [1]


@pytest.mark.integration
def test_an_unregistration_that_keeps_getting_not_controller_times_out_with_that_error(m):
    def report(line):
        assert line not in lines, "each attempt is printed"
        lines.append(line)

    lines = []
    m.advance("dual-write")
    m.controller.delete_topic("orders")
    m.broker(2).stop()
    plan_brokers(m, 1)
    until(lambda: m.controller.read(lambda image: image.brokers[2].fenced), "the fencing", deadline_s=DEADLINE_S)
    rule = m.controller.on("UnregisterBroker", error="NOT_CONTROLLER", times=None)
    assert m._stages.run("dual-write", report, 0.5).outcome == "timed-out"
    assert "NOT_CONTROLLER" in lines[-2]
    rule.remove()
    m.controller.on("UnregisterBroker", error="NOT_CONTROLLER", times=1)
    m.advance("dual-write")
    assert m.controller.read(lambda image: list(image.brokers)) == [1]


@pytest.mark.integration
@pytest.mark.parametrize("goal", ["rollback", "finalized"])
def test_a_quota_missing_from_the_log_blocks_finalization_and_rollback_until_accepted(m, monkeypatch, goal):
    monkeypatch.setattr(checks, "MISSING_SETTLE_S", 0)
    m.advance("kraft-brokers")
    quota = b'{"version":1,"config":{"producer_byte_rate":"1000"}}'
    with m.zookeeper.lock:
        m.zookeeper.tree.multi([Create("/config/clients/loader", quota, acls=WORLD_ALL)], 0, ())
    go = m.rollback if goal == "rollback" else lambda **options: m.advance("finalized", **options)
    with pytest.raises(WaitTimeoutError, match="clients/loader"):
        go(timeout_s=0)
    assert [each.mode for each in m.brokers] == ["kraft"] * 2
    go(accept=["zookeeper-lacks:clients/loader"])


@pytest.mark.nightly
@pytest.mark.integration
def test_a_controller_is_replaced_by_one_with_an_empty_disk():
    with kafka_migration(simulated=True, controllers=3, topics={"orders": 1}) as m:
        m.advance("dual-write")
        follower = next(each for each in m.controller.controllers if each != m.controller.node_id)
        for action in ("stop", "format", "restart"):
            nodes(m).operate(action, follower)
        m.advance("finalized")
        assert m.controller[follower].read(lambda image: list(image.topics_by_name)) == ["orders"]


def after(steps, *, add=(), remove=None, lag=0, accept=()):
    cluster = Cluster()
    cluster.go(FORWARD, steps)
    state = cluster.facts(accepts=Acceptances(accept).accepts)
    status = replace(state.status, voters={**state.status.voters, 3002: lag})
    return replace(state, status=status, nodes=[*(each for each in state.nodes if each.node_id != remove), *add])


NEW_CONTROLLER = [NodeState(3003, Kind.CONTROLLER, Mode.ZOOKEEPER, runs=False)]
NEW_BROKER = [NodeState(7, Kind.BROKER, Mode.ZOOKEEPER, runs=False)]


@pytest.mark.parametrize(
    ("state", "phases", "refusal"),
    [
        (after(6, add=NEW_CONTROLLER), FORWARD, Wait.NOT_A_VOTER),
        (after(9, remove=3002), FORWARD, Wait.VOTER_NOT_IN_PLAN),
        (after(6, remove=3002), FORWARD[:3], None),
        (after(6, remove=3002, lag=5000), FORWARD[:3], Wait.VOTER_NOT_IN_PLAN),
        (after(9, remove=3002), ROLLBACK, Wait.VOTER_NOT_STOPPED),
        (after(9, remove=3002, add=NEW_CONTROLLER), ROLLBACK, Wait.VOTER_NOT_STOPPED),
        (after(9, remove=3002, lag=5000), ROLLBACK, None),
        (after(9, remove=3002, accept=["voter-not-in-plan:3002"]), ROLLBACK, None),
        (after(10, add=NEW_BROKER), FORWARD, Wait.ADDED_TOO_LATE),
    ],
)
def test_unsupported_node_additions_and_removals_during_a_migration_are_refused(state, phases, refusal):
    step = next_step(state, phases)
    expected = (Action.CHANGE, []) if refusal is None else (Action.REFUSE, [refusal])
    assert (step.action, [reason.kind for reason in step.reasons]) == expected


def test_migration_status_shows_the_command_to_unregister_a_fenced_broker():
    image = image_of(ZkMigrationState.MIGRATION, broker(11, zk=False), broker(12, zk=False, fenced=True))
    details = {each.stage: each.detail for each in stages(replace(after(9).status, image=image))}
    assert "kafka-cluster unregister --id 12" in details[StageName.KRAFT_BROKERS]


def registration(directory, *, zk):
    return RegisterBrokerRecord(
        broker_id=1, is_migrating_zk_broker=zk, log_dirs=[bytes([each]) * 16 for each in directory]
    )


@pytest.mark.parametrize(
    ("records", "is_snapshot", "verdict"),
    [
        ([registration([1], zk=True), registration([1], zk=False)], False, "safe"),
        ([registration([1], zk=True), registration([1, 2], zk=False)], False, "formatted"),
        ([registration([1], zk=False), registration([1], zk=True)], False, "formatted"),
        ([registration([1], zk=False), registration([2], zk=True), registration([2], zk=False)], False, "safe"),
        ([registration([], zk=True)], False, "safe"),
        ([registration([], zk=True), registration([], zk=False)], False, "unknown"),
        ([registration([], zk=True), registration([1], zk=False)], False, "unknown"),
        ([registration([1], zk=False)], True, "unknown"),
        ([registration([1], zk=True)], True, "unknown"),
    ],
)
def test_broker_registrations_show_whether_a_log_directory_was_formatted_for_kraft(records, is_snapshot, verdict):
    history, image = DirectoryHistory(), image_of(ZkMigrationState.MIGRATION, *records)
    for offset, record in enumerate([NoOpRecord(), *records]):
        history.add(record, 50 if is_snapshot else offset)
    assert (bool(history.formatted(image)), bool(history.unknown(image))) == (
        verdict == "formatted",
        verdict == "unknown",
    )
