"""A user's tests for 0.12.0. Never edit this file."""

import json
import os
import subprocess
import sys

import pytest

import pykraft
from pykraft import testing

pytestmark = pytest.mark.integration


def run(*words, **options):
    command = [sys.executable, "-m", "pykraft", *map(str, words)]
    return subprocess.run(command, capture_output=True, text=True, **options)


def documents(done):
    return [json.loads(line) for line in done.stdout.splitlines()]


def wait_for_leader(c, topic, leader, at_broker, timeout_s=60):
    states = {"topic_name": topic, "partition_states": {"leader": leader}}
    c.wait_request("LeaderAndIsr", broker=at_broker, topic_states=states, timeout_s=timeout_s)


@pytest.mark.kafka_migration(simulated=True, topics={"orders": 1})
def test_a_rejected_znode_holds_back_no_other_topic(kafka_migration):
    kafka_migration.advance("dual-write")
    c = kafka_migration.controller
    rule = c.on_zookeeper("set", "/config/topics/orders", error="NoAuth", times=None)
    c.alter_configs({"retention.ms": 777}, topic="orders")
    rule.wait(timeout_s=60)
    c.create_topic("later")
    kafka_migration.zookeeper.wait(lambda zk: "later" in zk.get_children("/brokers/topics"), timeout_s=60)
    assert b"777" not in kafka_migration.zookeeper.get("/config/topics/orders")


@pytest.mark.kafka_migration(simulated=True)
def test_a_fenced_transaction_coordinator_is_replaced_and_demoted_without_zookeeper(kafka_migration):
    kafka_migration.advance("dual-write")
    c = kafka_migration.controller
    c.create_topic("__transaction_state", assignments=[[1, 2]])
    wait_for_leader(c, "__transaction_state", leader=1, at_broker=2)
    kafka_migration.zookeeper.stop()
    c.fence(1, hold=True)
    wait_for_leader(c, "__transaction_state", leader=2, at_broker=2)
    c.create_topic("waiting", assignments=[[2]])
    c.unfence(1)
    wait_for_leader(c, "__transaction_state", leader=2, at_broker=1)
    kafka_migration.zookeeper.start()


@pytest.mark.kafka_migration(simulated=True)
def test_a_working_transaction_coordinator_is_replaced_only_with_zookeeper(kafka_migration):
    kafka_migration.advance("dual-write")
    c = kafka_migration.controller
    c.create_topic("__transaction_state", assignments=[[1, 2]])
    wait_for_leader(c, "__transaction_state", leader=1, at_broker=2)
    kafka_migration.zookeeper.stop()
    c.reassign("__transaction_state", 0, [2, 1])
    c.elect_leader("__transaction_state", 0)
    with pytest.raises(testing.WaitTimeoutError):
        wait_for_leader(c, "__transaction_state", leader=2, at_broker=2, timeout_s=0.5)
    kafka_migration.zookeeper.start()
    wait_for_leader(c, "__transaction_state", leader=2, at_broker=2)


@pytest.mark.kafka_migration(simulated=True, topics={"orders": 1})
def test_a_recreated_topic_blocks_neither_advance_nor_a_rollback(kafka_migration):
    kafka_migration.advance("dual-write")
    c = kafka_migration.controller
    c.alter_configs({"retention.ms": 10_000}, topic="orders")
    c.delete_topic("orders")
    assert kafka_migration.zk_diff(timeout_s=60) == []
    c.create_topic("orders")
    kafka_migration.advance("kraft-brokers")
    assert {broker.mode for broker in kafka_migration.brokers} == {"kraft"}
    kafka_migration.rollback()
    assert "migration" not in kafka_migration.zookeeper.get_children("/")


def test_a_drop_that_causes_a_contradiction_names_it(tmp_path):
    done = run("log", "edit", "--json", "--drop", "TOPIC_RECORD", testing.EXAMPLE_LOG, tmp_path / "copy")
    assert done.returncode == 0
    assert documents(done)[0]["contradiction"].keys() >= {"file", "offset", "position", "finding"}


@pytest.mark.parametrize("kind", ["split-quorum", "mixed-cluster-ids"])
def test_the_diagnosis_of_two_separate_controllers_exits_with_1(kind):
    with testing.controller() as one:
        same_cluster = {"cluster_id": one.cluster_id} if kind == "split-quorum" else {}
        with testing.controller(node_id=one.node_id + 1, **same_cluster) as two:
            done = run("log", "diagnose", "--json", "--bootstrap-controller", f"{one.address},{two.address}")
    assert done.returncode == 1
    assert kind in [problem["kind"] for problem in documents(done)]


def test_generated_histories_can_be_skipped_and_a_pattern_among_known_failures_only_warns(kraft_controller, tmp_path):
    (tmp_path / "known.txt").write_text("C-REG-*\n")
    target = "--bootstrap-controller", kraft_controller.address, "--seed", 5, "--se", 9
    cases = "--case", "C-AV-01", "--case", "C-GEN-101", "--skip", "C-GEN", "--skip", "C-GEN-14"
    files = "--known-failures", tmp_path / "known.txt", "--report", tmp_path / "report.json"
    assert run("conformance", "controller", *target, *cases, *files).returncode == 0
    assert [case["id"] for case in json.loads((tmp_path / "report.json").read_text())["cases"]] == ["C-AV-01"]


def test_a_replay_refuses_to_advance_to_an_unknown_partition():
    topic = min(pykraft.open_log(testing.EXAMPLE_LOG).image().topics_by_name)
    with testing.replay(testing.EXAMPLE_LOG) as r, pytest.raises(LookupError):
        r.advance(topic=topic, partition=9999)


INTERRUPTED = """
import os, signal, pytest

@pytest.fixture(scope="session")
def shared(kraft_controller_factory):
    return kraft_controller_factory()

@pytest.fixture
def broken(shared):
    shared.on("CreateTopics", error="POLICY_VIOLATION", times=None)
    raise RuntimeError

def test_with_a_failed_fixture(broken):
    pass

def test_no_rule_is_left(shared):
    assert not list(shared.rules)

@pytest.mark.kafka_migration(simulated=True)
def test_interrupted(kafka_migration):
    signal.signal(signal.SIGINT, signal.default_int_handler)
    kafka_migration.advance("quorum")

    def interrupt(request, sent=[]):
        if not sent:
            sent.append(os.kill(os.getpid(), signal.SIGINT))
        return True

    kafka_migration.controller.on("BrokerRegistration", when=interrupt, delay_s=1)
    kafka_migration.advance("dual-write")
"""


def test_a_failed_fixture_leaves_no_rule_and_ctrl_c_ends_pytest_with_2(tmp_path):
    (tmp_path / "test_user.py").write_text(INTERRUPTED)
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    done = subprocess.run([sys.executable, "-m", "pytest"], cwd=tmp_path, env=environment, capture_output=True, text=True)
    assert done.returncode == 2, done.stdout
    assert "1 passed, 1 error" in done.stdout
