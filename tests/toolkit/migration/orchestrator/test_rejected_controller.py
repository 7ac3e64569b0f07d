"""The checks of `migration run` for brokers that reject the controller, and for rollbacks that would lose a change."""

import base64
import logging

import pytest

from pykraft.testing import kafka_migration
from pykraft.testing.migration.handle import LINES_SHOWN_MAX, stages_of
from pykraft.toolkit.migration.orchestrator.actions.probe_topic import PREFIX
from pykraft.toolkit.migration.orchestrator.decisions.steps import GOALS, ROLLBACK_GOAL
from pykraft.toolkit.migration.orchestrator.observation.following import UNPROVEN_ID
from pykraft.toolkit.migration.orchestrator.plans.node_files import NodeFile
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind
from pykraft.toolkit.migration.orchestrator.runner import Outcome, dry_run
from pykraft.zookeeper.acls import WORLD_ALL
from pykraft.zookeeper.port import ANY_VERSION, Create, SetData
from pykraft.zookeeper.znodes import encode_config
from tests.support.waiting import until

pytestmark = pytest.mark.integration

LINK = "controller-to-broker connection"


@pytest.fixture
def m(request, caplog, monkeypatch):
    caplog.set_level(logging.INFO, "pykraft.testing")
    monkeypatch.setattr("pykraft.toolkit.migration.orchestrator.observation.checks.MISSING_SETTLE_S", 0.1)
    with kafka_migration(simulated=True, like_kafka=True, topics={"orders": 2}, **getattr(request, "param", {})) as m:
        yield m


def reject(m, apis=("LeaderAndIsr", "UpdateMetadata")):
    return [m.controller.on(api, error="CLUSTER_AUTHORIZATION_FAILED", times=None) for api in apis]


def run(m, goal, timeout_s=120, accept=()):
    """Run the orchestrator towards `goal`, and return its outcome and output lines.

    Like `pykraft migration run`, it has no access to the test's fault rules or the nodes' disks.
    """
    lines = []

    def report(text):
        logging.getLogger("pykraft.testing").info("%s", text)
        lines.append(text)

    return stages_of(m).run(goal, report, timeout_s, accept).outcome, lines


def reach(m, goal, accept=()):
    outcome, lines = run(m, goal, accept=accept)
    assert outcome is Outcome.REACHED, lines


def stops(m, goal, reason, accept=()):
    """Rerun the orchestrator until it times out with `reason` in its output, and return the end of that output.

    Several runs may be needed, because an earlier step can time out on a slow machine.
    """
    errors = []

    def has_stopped():
        outcome, lines = run(m, goal, timeout_s=1.5, accept=accept)
        assert outcome is Outcome.TIMED_OUT
        errors.append("\n".join(lines[-LINES_SHOWN_MAX:-1]))
        return reason in errors[-1]

    until(has_stopped, reason, lambda: errors[-1], deadline_s=30)
    return errors[-1]


def modes(m):
    return [broker.mode for broker in m.brokers]


def write(m, op):
    with m.zookeeper.lock:
        m.zookeeper.tree.multi([op], 0, ())


def test_a_healthy_migration_and_rollback_log_no_skipped_checks(m, caplog):
    reach(m, "kraft-brokers")
    reach(m, ROLLBACK_GOAL)
    assert "restart broker 1 in KRaft mode" in caplog.text
    assert "not checked" not in caplog.text


def test_rejected_controller_requests_block_dual_write_but_not_rollback(m):
    reject(m)
    stops(m, "dual-write", LINK)
    assert "restart the leader" not in stops(m, "kraft-brokers", LINK)
    assert modes(m) == ["migration", "migration"]
    reach(m, ROLLBACK_GOAL)
    assert modes(m) == ["zookeeper", "zookeeper"]


def test_the_migration_waits_if_brokers_reject_the_controller_unless_the_operator_accepts_the_risk(m):
    rules = reject(m)
    stops(m, "dual-write", 'accept = ["not-following:3000"]')
    reach(m, "dual-write", accept=["not-following:3000"])
    for rule in rules:
        rule.remove()
    m.controller.restart()
    reach(m, "kraft-brokers")
    assert modes(m) == ["kraft", "kraft"]


@pytest.mark.parametrize("apis", [("LeaderAndIsr", "UpdateMetadata"), ("LeaderAndIsr",)], ids="+".join)
def test_no_broker_restarts_if_brokers_reject_a_restarted_controller(m, apis):
    reach(m, "dual-write")
    reject(m, apis)
    m.controller.restart()
    assert "not-following:3000" in stops(m, "kraft-brokers", LINK, accept=[UNPROVEN_ID])
    assert (modes(m), topics(m)) == (["migration", "migration"], ["orders"])
    reach(m, ROLLBACK_GOAL)
    assert modes(m) == ["zookeeper", "zookeeper"]


def topics(m):
    return m.controller.read(lambda image: sorted(image.topics_by_name))


def fail_over(m):
    reach(m, "dual-write")
    m.controller.restart()
    m.controller.migration.wait("DUAL_WRITE", timeout_s=60)


def test_after_a_failover_a_run_gets_the_proof_that_its_dry_run_announces(m):
    fail_over(m)
    reach(m, "dual-write")
    dry = stages_of(m)._with_cluster(lambda cluster: dry_run(cluster, GOALS["kraft-brokers"]))
    assert (dry.waiting_for, PREFIX in str(dry), m.controller.requests("CreateTopics")) == ([], True, [])
    outcome, lines = run(m, "kraft-brokers")
    assert (outcome, "not checked" in "".join(lines)) == (Outcome.REACHED, False)
    assert (len(m.controller.requests("CreateTopics")), topics(m), m.zk_diff(timeout_s=60)) == (1, ["orders"], [])


def test_the_fixture_only_names_a_doubt(m, caplog):
    fail_over(m)
    m.advance("kraft-brokers")
    assert ("not checked" in caplog.text, m.controller.requests("CreateTopics")) == (True, [])


def test_a_run_that_may_not_create_a_topic_waits_under_its_own_id(m):
    fail_over(m)
    m.controller.on("CreateTopics", error="POLICY_VIOLATION", times=None)
    assert "POLICY_VIOLATION" in stops(m, "kraft-brokers", UNPROVEN_ID)
    assert modes(m) == ["migration", "migration"]
    reach(m, "kraft-brokers", accept=[UNPROVEN_ID])


def test_a_run_names_the_topic_that_it_may_not_delete(m):
    fail_over(m)
    m.controller.on("DeleteTopics", error="TOPIC_DELETION_DISABLED")
    outcome, lines = run(m, "kraft-brokers")
    _, left = topics(m)
    assert (outcome, left.startswith(PREFIX), left in "".join(lines)) == (Outcome.REACHED, True, True)


def test_the_check_for_stale_brokers_is_skipped_after_a_failover_until_the_metadata_changes(m, caplog):
    reach(m, "dual-write")
    m.controller.restart()
    reach(m, "dual-write")
    assert "not checked" in caplog.text
    caplog.clear()
    m.controller.create_topic("news")
    reach(m, "kraft-brokers")
    assert "not checked" not in caplog.text


def test_a_rollback_restarts_the_last_in_sync_replica_only_if_unclean_elections_are_disabled(m, caplog):
    reach(m, "kraft-brokers")
    m.controller.alter_configs({"unclean.leader.election.enable": "true"}, topic="orders")
    reject(m)
    stops(m, ROLLBACK_GOAL, "unreplicated-messages:orders-0,orders-1")
    assert modes(m) == ["migration", "kraft"]
    m.controller.alter_configs({"unclean.leader.election.enable": "false"}, topic="orders")
    reach(m, ROLLBACK_GOAL)
    assert "may take no writes" in caplog.text


def test_a_rollback_does_not_resume_an_interrupted_restart_while_messages_are_unreplicated(m):
    reach(m, "kraft-brokers")
    m.controller.alter_configs({"unclean.leader.election.enable": "true"}, topic="orders")
    reject(m)
    m.broker(1).restart("migration", wait=False)
    file = NodeFile(stages_of(m).nodes.path(2), Kind.BROKER)
    file.begin(file.read().text)
    stops(m, ROLLBACK_GOAL, "unreplicated-messages:orders-0,orders-1")


def test_a_rollback_does_not_wait_for_brokers_that_the_controller_rejects(m):
    reach(m, "dual-write")
    m.controller.on("BrokerHeartbeat", error="CLUSTER_AUTHORIZATION_FAILED", times=None)
    for broker in m.brokers:
        m.controller.fence(broker.broker_id)
    stops(m, "kraft-brokers", "broker-to-controller connection")
    reach(m, ROLLBACK_GOAL)
    assert modes(m) == ["zookeeper", "zookeeper"]


@pytest.mark.parametrize("is_accepted", [False, True])
def test_an_unreadable_metadata_log_blocks_a_rollback_unless_the_operator_accepts_the_risk(m, is_accepted):
    reach(m, "dual-write")
    m.controller.kill()
    stops(m, ROLLBACK_GOAL, "log-unreadable")
    if not is_accepted:
        m.controller.start()
    reach(m, ROLLBACK_GOAL, accept=["log-unreadable"] if is_accepted else [])
    assert modes(m) == ["zookeeper", "zookeeper"]


def test_an_external_znode_edit_blocks_the_migration_until_the_admin_api_makes_the_same_change(m):
    reach(m, "dual-write")
    m.controller.alter_configs({"retention.ms": 3_600_000}, topic="orders")
    assert m.zk_diff() == []
    write(m, SetData("/config/topics/orders", encode_config({"retention.ms": "-1"}), ANY_VERSION))
    text = stops(m, "kraft-brokers", "another program")
    assert text.index('"-1"') < text.index('"3600000"') < text.index("Admin API") < text.index("restart the active")
    m.controller.alter_configs({"retention.ms": -1}, topic="orders")
    reach(m, "kraft-brokers")
    assert b'"-1"' in m.zookeeper.get("/config/topics/orders")


@pytest.mark.parametrize("m", [{"controllers": 3}], indirect=True)
def test_scram_credentials_missing_from_zookeeper_block_a_rollback_even_if_a_standby_is_down(m):
    key = base64.b64encode(bytes(range(32))).decode()
    credential = f"salt={key},stored_key={key},server_key={key},iterations=4096"
    write(m, Create("/config/users/alice", encode_config({"SCRAM-SHA-256": credential}), acls=WORLD_ALL))
    reach(m, "dual-write")
    next(controller for controller in m.controller.controllers.values() if not controller.is_active).kill()
    write(m, SetData("/config/users/alice", encode_config({}), ANY_VERSION))
    text = stops(m, ROLLBACK_GOAL, "zookeeper-lacks:users/alice")
    assert "SCRAM-SHA-256" in text
    assert key not in text
