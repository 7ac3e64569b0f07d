"""A user's tests for 0.13.0. Never edit this file."""

import json
import os
import socket
import subprocess
import sys
import time
import zipfile

import pytest

from pykraft import testing
from pykraft.lab import jars
from pykraft.protocol.api import response_class
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import fetch_request, vote_request
from pykraft.protocol.messages.request_header import RequestHeaderData

pytestmark = pytest.mark.integration


def run(*words):
    return subprocess.run([sys.executable, "-m", "pykraft", *map(str, words)], capture_output=True, text=True)


def ask(address, request, version):
    host, _, port = address.rpartition(":")
    frame = RequestHeaderData(request.API_KEY, version, 1, "user").encode(2) + request.encode(version)
    with socket.create_connection((host, int(port)), 60) as connection, connection.makefile("rb") as stream:
        connection.sendall(len(frame).to_bytes(4) + frame)
        return response_class(request.API_KEY).decode(stream.read(int.from_bytes(stream.read(4)))[5:], version)


def test_a_controller_that_loses_one_write_fails_the_generated_histories(kraft_controller):
    kraft_controller.on("AlterClientQuotas", change_request={"validate_only": True})
    target = "--bootstrap-controller", kraft_controller.address
    assert run("conformance", "controller", *target, "--case", "C-GEN-372").returncode == 1


def test_a_controller_with_two_required_replicas_passes_the_isr_cases(tmp_path):
    with testing.controller(min_insync_replicas=2) as c:
        options = "--case", "C-ISR", "--report", tmp_path / "report.json"
        assert run("conformance", "controller", "--bootstrap-controller", c.address, *options).returncode == 0
    report = json.loads((tmp_path / "report.json").read_text())
    assert int(report["suite"]) >= 8
    assert {"works", "cases", "departures"} <= report["abilities"][0].keys()


def test_a_voter_that_is_no_super_user_is_admitted():
    authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    settings = {"super_users": "User:admin", "allow_everyone_if_no_acl_found": True}
    with testing.quorum(2, authorizer_class_name=authorizer, **settings) as q:
        assert q.leader


@pytest.mark.parametrize(("release", "is_rejected"), [("3.7", True), ("3.8", False)])
def test_a_vote_request_of_a_non_voter_is_processed_from_3_8_on(release, is_rejected):
    with testing.controller(release=release) as c:
        candidate = vote_request.PartitionData(candidate_id=c.node_id + 1, candidate_epoch=c.read(lambda image: image.epoch))
        topics = [vote_request.TopicData(topic_name="__cluster_metadata", partitions=[candidate])]
        response = ask(c.address, vote_request.VoteRequestData(cluster_id=c.cluster_id, topics=topics), 0)
    assert (response.topics[0].partitions[0].error_code == ErrorCode.INCONSISTENT_VOTER_SET) == is_rejected


def test_a_replay_stops_at_a_cluster_wide_config_and_serves_more_than_128_kib_at_once(tmp_path):
    with testing.controller(data_directory=tmp_path) as c, testing.simulated_brokers(c, 1):
        for number in range(4):
            c.create_topic(f"topic-{number}", 1000, 1)
        c.alter_configs({"log.cleaner.threads": 2}, broker="default")
        c.create_topic("later", 1, 1)
    with testing.replay(tmp_path) as r:
        r.advance(broker=99, config="log.cleaner.threads")
        assert r.read(lambda image: set(image.topics_by_name)) == {f"topic-{number}" for number in range(4)}
        partition = fetch_request.FetchPartition(partition_max_bytes=2**23, last_fetched_epoch=0)
        topics = [fetch_request.FetchTopic(topic_id=(1).to_bytes(16), partitions=[partition])]
        request = fetch_request.FetchRequestData(replica_id=7, topics=topics)
        partition.current_leader_epoch = ask(r.address, request, 13).responses[0].partitions[0].current_leader.leader_epoch
        assert len(ask(r.address, request, 13).responses[0].partitions[0].records) > 128 * 1024


@pytest.mark.parametrize(("times", "exit_code"), [(1, 0), (None, 2)])
def test_a_failed_fetch_of_a_snapshot_is_retried_but_not_forever(tmp_path, times, exit_code):
    with testing.controller(data_directory=tmp_path, metadata_log_max_record_bytes_between_snapshots=1):
        deadline_s = time.monotonic() + 60
        while not any(tmp_path.glob("*/*[1-9]*.checkpoint")):
            assert time.monotonic() < deadline_s
            time.sleep(0.05)
    with testing.replay(max(tmp_path.glob("*/*.checkpoint"))) as r:
        r.on("FetchSnapshot", error="UNKNOWN_SERVER_ERROR", times=times)
        assert run("log", "image", "--bootstrap-controller", r.address).returncode == exit_code


def test_the_segments_replace_a_damaged_snapshot(tmp_path):
    with testing.controller(data_directory=(log := tmp_path / "log")) as c, testing.simulated_brokers(c, 1):
        c.create_topic("orders", 1, 1)
    expected = run("log", "history", "--json", log).stdout
    next(log.rglob("0*.log")).with_name(f"{3:020}-{1:010}.checkpoint").write_bytes(bytes(200))
    done = run("log", "history", "--json", log)
    assert expected
    assert (done.returncode, done.stdout) == (0, expected)


@pytest.mark.kafka_migration(simulated=True)
def test_changes_during_a_rejection_do_not_delay_the_next_write_to_zookeeper(kafka_migration):
    kafka_migration.advance("dual-write")
    c = kafka_migration.controller
    rule = c.on_zookeeper("multi", error="NoAuth", times=None)
    for number in range(15):
        c.create_topic(f"new-{number}", assignments=[[2]], configs={"retention.ms": 777})
        c.wait_request("LeaderAndIsr", broker=2, topic_states={"topic_name": f"new-{number}"}, timeout_s=60)
    rule.remove()
    kafka_migration.zookeeper.wait(lambda zk: "new-14" in zk.get_children("/brokers/topics"), timeout_s=40)


@pytest.mark.kafka_migration(simulated=True, topics={"orders": 2})
def test_a_bad_znode_is_reported_before_the_copy_while_a_broker_is_down(kafka_migration):
    kafka_migration.advance("quorum")
    kafka_migration.zookeeper.create("/config/users/bad", "{")
    kafka_migration.broker(2).stop()
    kafka_migration.broker(1).restart("migration")
    deadline_s = time.monotonic() + 60
    while "/config/users/bad" not in str(kafka_migration.controller.events):
        assert time.monotonic() < deadline_s
        time.sleep(0.05)


def test_a_jar_cache_may_have_a_relative_path_and_hidden_files(tmp_path, monkeypatch):
    libs = tmp_path / "cache/3.9.1/libs"
    libs.mkdir(parents=True)
    zipfile.ZipFile(libs / "kafka.jar", "w").close()
    (libs / "._kafka.jar").write_text("attributes from macOS")
    (libs.parent / "complete").touch()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYKRAFT_JARS", "cache")
    monkeypatch.setenv("PATH", "")
    monkeypatch.delenv("PYKRAFT_KAFKA_HOME", raising=False)
    assert jars.ensure("3.9.1") == f"{libs}/*"


USERS_TESTS = """
import signal, threading, pytest

def test_skipped_after_a_rule(kraft_controller):
    kraft_controller.on("CreateTopics", drop=True)
    pytest.skip("the client is missing")

def test_with_a_skipped_subtest(kraft_controller, subtests):
    kraft_controller.on("CreateTopics", drop=True)
    with subtests.test():
        pytest.skip("the client is missing")

@pytest.mark.kafka_migration(simulated=True, brokers=1)
def test_restart_after_a_timeout(kafka_migration):
    kafka_migration.advance("kraft-brokers")
    rule = kafka_migration.controller.on("BrokerHeartbeat", want_shut_down=True, hold=True, times=None)
    signal.signal(signal.SIGUSR1, lambda *_: pytest.fail("timeout"))

    def time_out():
        rule.wait(timeout_s=60)
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    threading.Thread(target=time_out).start()
    with pytest.raises(pytest.fail.Exception):
        kafka_migration.brokers[0].restart()
    rule.remove()
    kafka_migration.brokers[0].restart()
"""


@pytest.mark.parametrize(("selection", "exit_code"), [("not subtest", 0), ("subtest", 1)])
def test_a_skip_excuses_a_rule_unlike_a_skipped_subtest_and_a_timeout_ends_a_restart(tmp_path, selection, exit_code):
    if selection == "subtest" and not hasattr(pytest, "Subtests"):
        pytest.skip("subtests need pytest 9")
    (tmp_path / "test_user.py").write_text(USERS_TESTS)
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    command = [sys.executable, "-m", "pytest", "-p", "no:schemathesis", "-k", selection]
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
    assert (done.returncode, "UnmetRuleError" in done.stdout) == (exit_code, exit_code == 1), done.stdout
