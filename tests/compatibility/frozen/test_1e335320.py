"""A user's tests for 0.14.0. Never edit this file."""

import ipaddress
import json
import os
import subprocess
import sys
import time

import pytest

import pykraft
from pykraft import testing
from pykraft.testing.fake_zookeeper import Fault, FaultKind, On

pytestmark = pytest.mark.integration


def run(*words):
    return subprocess.run([sys.executable, "-m", "pykraft", *map(str, words)], capture_output=True, text=True)


def documents(done):
    return [json.loads(line) for line in done.stdout.splitlines()]


def batches(data):
    while data:
        size = 12 + int.from_bytes(data[8:12])
        yield int.from_bytes(data[:8]), data[:size]
        data = data[size:]


@pytest.fixture
def trimmed(tmp_path):
    """A log that begins with an unclean election, and has two changes of a config before its only snapshot."""
    with (
        testing.controller(data_directory=tmp_path, metadata_log_max_record_bytes_between_snapshots=1) as c,
        testing.simulated_brokers(c, 2),
    ):
        c.create_topic("orders", assignments=[[2, 3]], configs={"retention.ms": 1})
        c.fence(2, hold=True)
        c.fence(3, hold=True)
        c.unfence(2)
        c.wait(lambda image: not image.brokers[2].fenced, 60)
        start = c.read(lambda image: image.offset) + 1
        c.elect_leader("orders", 0, unclean=True)
        for value in 2, 3:
            c.alter_configs({"retention.ms": value}, topic="orders")
        end, deadline_s = c.read(lambda image: image.offset), time.monotonic() + 60
        while not any(int(each.name[:20]) > end for each in tmp_path.glob("*/*.checkpoint")):
            assert time.monotonic() < deadline_s
            time.sleep(0.05)
    for checkpoint in sorted(tmp_path.glob("*/*.checkpoint"))[:-1]:
        checkpoint.unlink()
    (segment,) = tmp_path.glob("*/*.log")
    kept = b"".join(batch for offset, batch in batches(segment.read_bytes()) if offset >= start)
    segment.with_name(f"{start:020}.log").write_bytes(kept)
    segment.unlink()
    return tmp_path


def test_the_history_of_a_trimmed_log_marks_changes_without_a_previous_state(trimmed):
    done = run("log", "history", "--json", "--topic", "orders", trimmed)
    election, first, second = (each for each in documents(done) if each["kind"] in ("first-seen", "config"))
    assert (done.returncode, bool(done.stderr)) == (0, True)
    assert (election["kind"], election["new"]["leader"], "old" in election) == ("first-seen", 2, False)
    assert (first["kind"], first["new"], "old" in first) == ("first-seen", "2", False)
    assert (second["kind"], second["old"], second["new"]) == ("config", "2", "3")
    *_, last = pykraft.open_log(trimmed).history(until=first["offset"])
    assert (last.kind, last.old, last.new) == ("first-seen", None, "2")


def test_an_unclean_election_before_the_snapshot_fails_the_diagnosis_unless_it_starts_later(trimmed):
    done = run("log", "diagnose", "--json", trimmed)
    (election,) = (each for each in documents(done) if each["kind"] == "unclean-election")
    assert done.returncode == 1
    later = run("log", "diagnose", "--json", "--from", election["offset"] + 1, trimmed)
    assert "unclean-election" not in [each["kind"] for each in documents(later)]


def test_damage_before_the_snapshot_does_not_stop_the_diagnosis(trimmed):
    (segment,) = trimmed.glob("*/*.log")
    segment.write_bytes(segment.read_bytes().replace(b"retention", b"detention", 1))
    done = run("log", "diagnose", "--json", trimmed)
    assert (done.returncode, segment.name in done.stderr) == (1, True)
    assert "unclean-election" in [each["kind"] for each in documents(done)]


def test_a_dump_decodes_the_records_of_kafka_4_unless_it_imitates_3_9(tmp_path):
    with testing.controller(data_directory=tmp_path, release="4.4") as c, testing.simulated_brokers(c, 1):
        c.create_topic("orders", 1, 1, configs={"min.insync.replicas": 2})
        c.alter_configs({"min.insync.replicas": 1}, topic="orders")
    default, old = run("log", "dump", tmp_path).stdout, run("log", "dump", "--release", "3.9", tmp_path).stdout
    assert "CLEAR_ELR_RECORD" in default
    assert "CLEAR_ELR_RECORD" not in old
    assert '"REGISTER_BROKER_RECORD","version":4' in default


def test_the_pseudonym_of_an_address_in_a_connection_limit_is_an_address(tmp_path):
    with testing.controller(data_directory=tmp_path / "log") as c:
        c.alter_configs({"max.connections.per.ip.overrides": "10.1.2.3:7"}, broker="default")
    names = tmp_path / "names.jsonl"
    assert run("log", "edit", "--anonymise", "--pseudonyms", names, tmp_path / "log", tmp_path / "copy").returncode == 0
    (line,) = (line for line in map(json.loads, names.read_text().splitlines()) if line["name"] == "10.1.2.3")
    assert line["kind"] == "host"
    assert ipaddress.ip_address(line["pseudonym"]) in ipaddress.ip_network("2001:db8::/32")


@pytest.mark.kafka_migration(simulated=True, brokers=1)
def test_a_rollback_whose_step_keeps_failing_times_out(kafka_migration):
    kafka_migration.advance("dual-write")
    kafka_migration.zookeeper.inject(Fault(FaultKind.NO_AUTH, On.WRITE, "/controller", times=999))
    with pytest.raises(testing.WaitTimeoutError):
        kafka_migration.rollback(timeout_s=2)


def test_a_listed_case_that_passes_is_marked_and_its_ability_works(kraft_controller, tmp_path):
    (tmp_path / "known.txt").write_text("C-PID-01\nC-MIG-59\n")
    options = "--case", "C-PID-01", "--skip", "C-MIG-59", "--known-failures", tmp_path / "known.txt"
    target = "--bootstrap-controller", kraft_controller.address
    assert run("conformance", "controller", *target, *options, "--report", tmp_path / "report.json").returncode == 1
    report = json.loads((tmp_path / "report.json").read_text())
    assert int(report["suite"]) >= 9
    assert [case["passed_but_listed"] for case in report["cases"]] == [True]
    assert [ability["works"] for ability in report["abilities"] if "C-PID-01" in ability["cases"]] == [True]


PRODUCER_WITHOUT_RETRIES = """
import itertools, os, time, kafka

producer = kafka.KafkaProducer(
    bootstrap_servers=os.environ["KAFKA_BOOTSTRAP_SERVERS"], acks="all", retries=0, enable_idempotence=False
)
for number in itertools.count():
    sent = producer.send("orders", f"{os.getpid()} {number}".encode(), partition=0)
    producer.flush()
    if sent.failed():
        producer.send("orders", b"after the failure", partition=0)
        producer.flush()
        time.sleep(600)
    time.sleep(0.05)
"""
FAILURE_AND_RESTART = """
[[step]]
at_s = 0.5
fault = "on"
api = "Produce"
error = "NOT_ENOUGH_REPLICAS"

[[step]]
at_s = 6
fault = "restart_application"
"""


@pytest.mark.nightly
def test_a_record_that_was_given_up_long_before_a_restart_fails_a_strict_run(tmp_path):
    pytest.importorskip("kafka")
    (tmp_path / "schedule.toml").write_text(FAILURE_AND_RESTART)
    options = "--schedule", tmp_path / "schedule.toml", "--topic", "orders:1", "--strict", "--catch-up", 5, "--json"
    done = run("chaos", "--duration", 7, *options, "--", sys.executable, "-c", PRODUCER_WITHOUT_RETRIES)
    assert done.returncode == 1, done.stdout + done.stderr
    assert "abandoned" in [finding["kind"] for finding in documents(done)[-1]["findings"]]


EXPECTED_FAILURE = """
import pytest

def test_not_yet(kraft_controller):
    kraft_controller.on("CreateTopics", drop=True)
    pytest.xfail("the client is not written yet")
"""


def test_a_call_of_xfail_excuses_a_rule_that_has_not_fired(tmp_path):
    (tmp_path / "test_user.py").write_text(EXPECTED_FAILURE)
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    command = [sys.executable, "-m", "pytest", "-p", "no:schemathesis"]
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
    assert (done.returncode, "1 xfailed" in done.stdout) == (0, True), done.stdout
