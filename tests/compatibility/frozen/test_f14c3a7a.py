"""A user's tests for 0.9.0. Never edit this file."""

import json
import os
import signal
import subprocess
import sys

import pytest

from pykraft import testing

PYKRAFT = [sys.executable, "-m", "pykraft"]
LARGEST_ID = 2147483647


def pykraft(*words):
    return subprocess.run([*PYKRAFT, *map(str, words)], capture_output=True, text=True)


def exit_code_without_a_reader(*words):
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb") as closed:
        return subprocess.run([*PYKRAFT, *map(str, words)], stdout=closed, stderr=subprocess.DEVNULL).returncode


@pytest.mark.kafka_migration(simulated=True)
def test_a_new_topic_is_announced_and_the_rollback_deletes_the_record_of_the_claim(kafka_migration):
    m = kafka_migration
    m.advance("dual-write")
    assert json.loads(m.zookeeper.get("/pykraft-claiming-log"))["format"] == 1
    announced = m.controller.on_zookeeper("create", "/config/changes/*", delay_s=0.01)
    m.controller.create_topic("fresh")
    announced.wait(timeout_s=60)
    m.rollback()
    assert "pykraft-claiming-log" not in m.zookeeper.get_children("/")


@pytest.mark.kafka_migration(simulated=True)
def test_a_finalized_migration_keeps_the_record_of_the_claim(kafka_migration):
    m = kafka_migration
    m.advance("finalized")
    assert "pykraft-claiming-log" in m.zookeeper.get_children("/")
    status = pykraft("migration", "status", "--bootstrap-controller", m.controller.address, "--json")
    assert (status.returncode, json.loads(status.stdout)["verdict"]) == (0, "complete")


@pytest.mark.kafka_migration(simulated=True, like_kafka=True)
def test_a_zookeeper_mode_broker_blocks_a_finalized_migration_until_it_is_fenced(kafka_migration):
    def status():
        result = pykraft("migration", "status", *quorum, "--json")
        return result.returncode, json.loads(result.stdout)

    m = kafka_migration
    m.advance("dual-write")
    m.controllers.restart("kraft")
    m.controller.wait(lambda image: image.zk_migration_state.name == "POST_MIGRATION", timeout_s=60)
    quorum = "--bootstrap-controller", m.controller.address
    code, found = status()
    assert (code, found["verdict"], found["stages"][-1]["steps"]) == (1, "blocked", [])
    assert "zookeeper-mode-broker" in pykraft("log", "diagnose", *quorum, "--json").stdout
    for broker in m.brokers:
        broker.kill()
    m.controller.wait(lambda image: all(broker.fenced for broker in image.brokers.values()), timeout_s=60)
    code, found = status()
    assert (code, found["verdict"]) == (0, "complete")
    assert "leftover-broker" in pykraft("log", "diagnose", *quorum, "--json", "--risks").stdout


def test_a_closed_pipe_changes_no_verdict_and_ends_a_command_that_only_prints():
    with testing.controller() as c:
        assert exit_code_without_a_reader("migration", "status", "--bootstrap-controller", c.address) == 1
        assert exit_code_without_a_reader("log", "dump", c.data_directory) == 0


def test_sighup_ends_a_controller_as_sigterm_does(tmp_path):
    command = [*PYKRAFT, "controller", "--listen", "127.0.0.1:0", "--data", str(tmp_path)]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, preexec_fn=lambda: signal.signal(signal.SIGHUP, signal.SIG_DFL)
    ) as process:
        assert json.loads(process.stdout.readline())["event"] == "ready"
        process.send_signal(signal.SIGHUP)
        process.communicate(timeout=60)
    assert process.returncode == 0


def test_a_rule_takes_a_broker_id_of_ten_digits():
    with testing.controller() as c:
        rule = c.on("BrokerHeartbeat", broker=LARGEST_ID, delay_s=0.01)
        with testing.simulated_brokers(c, [LARGEST_ID]):
            rule.wait(timeout_s=60)
        assert rule.requests
