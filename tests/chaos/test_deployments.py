"""Chaos runs with rebalances, rolling restarts and pauses of a service, and the input generated for it."""

import json
import subprocess
import sys
from uuid import UUID

import pytest
from confluent_kafka import Consumer

from pykraft.chaos import faults as f
from pykraft.chaos import remedies
from pykraft.chaos.schedule import Schedule, Step
from pykraft.testing import FaultError, cluster
from pykraft.testing.clusters.records import partition_of
from tests.chaos.accounts.generated import HERE, Case, run
from tests.chaos.wire import PATIENT
from tests.support.command import PYKRAFT
from tests.support.waiting import until

pytestmark = [pytest.mark.integration, pytest.mark.expiry]
CLASSIC = {"heartbeat.interval.ms": 200}
PROTOCOLS = {
    "eager": CLASSIC,
    "cooperative": CLASSIC | {"partition.assignment.strategy": "cooperative-sticky"},
    "kip-848": {"group.protocol": "consumer"},
}
DETACHED = """
import subprocess, sys
subprocess.run(sys.argv[1:], start_new_session=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
"""
UNTIL_TOLD = """
import os, time, confluent_kafka
producer = confluent_kafka.Producer({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]})
while os.path.exists("running"):
    producer.produce("orders", os.urandom(8))
    time.sleep(0.05)
os._exit(0)
"""
LATE_BESIDE_IDLE_CLIENTS = """
import os, time, confluent_kafka
settings = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
if os.environ["PYKRAFT_INSTANCE"] == "1":
    time.sleep(2)
else:  # These connections only ask for a producer id, as the bootstrap connection of Java's producer may.
    idle = [confluent_kafka.Producer(settings | {"enable.idempotence": True}) for _ in range(4)]
producer = confluent_kafka.Producer(settings)
while True:
    producer.produce("late-orders", os.urandom(8))
    time.sleep(0.05)
"""


@pytest.fixture(scope="module")
def shared():
    with cluster(release="4.1", **PATIENT) as c:
        yield c


@pytest.fixture
def c(shared):
    shared.create_topic("orders", 4, 3)
    yield shared
    shared.reset(data=True)


def consumer_of(c, **settings):
    own = {"group.id": "billing", "auto.offset.reset": "earliest", "auto.commit.interval.ms": 200, "log_level": 0}
    return Consumer(c.client_settings("librdkafka") | own | settings)


def service(directory, flaw, duration_s, *steps, instances=1, restarts=0, settings=PATIENT):
    case = Case(0, "confluent", "transform", flaw, "none", instances)
    options = {"seed": None, "schedule": Schedule("own", "", duration_s, steps), "duration_s": None}
    outcome = run(case, directory / "run", [case.library], settings, restarts=restarts, **options)
    assert (outcome.mistakes, outcome.report.no_verdict) == ([], None), str(outcome.report)
    return outcome.report


def chaos(directory, *words):
    command = [*PYKRAFT, "chaos", "--json", "--topic", "orders:3", *map(str, words)]
    done = subprocess.run(command, cwd=directory, stdout=subprocess.PIPE, text=True)
    return done.returncode, json.loads(done.stdout)["runs"][0]


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_the_rebalance_fault_revokes_a_live_members_partitions_and_returns_them(c, protocol):
    def has(count):
        consumer.poll(0.05)
        return len(consumer.assignment()) == count

    lost = []
    with consumer_of(c, **PROTOCOLS[protocol]) as consumer:
        consumer.subscribe(["orders"], on_lost=lambda _, partitions: lost.append(partitions))
        until(lambda: has(4))
        member = consumer.memberid()
        with c.inject("rebalance"):
            until(lambda: has(2))
        until(lambda: has(4))
        assert (consumer.memberid(), lost) == (member, [])


def test_generated_input_records_can_have_a_key_headers_and_a_binary_value(c, tmp_path, monkeypatch):
    # Otherwise all four keys may select partitions that the consumer has not fetched yet.
    monkeypatch.setattr("pykraft.testing.clusters.chaos.input_writer.POSITIONING_S", -1)
    (tmp_path / "order.avro").write_bytes(b"\0\0\0\0\1\x1e{id}")
    shape = {"input_key": "{uuid}", "input_headers": {"type": "order"}, "input_file": tmp_path / "order.avro"}
    stored = []
    with consumer_of(c) as consumer:
        consumer.subscribe(["orders"])
        with c.chaos(
            schedule=Schedule("calm", "", 1.0, ()), input="orders", input_rate=4, output=stored.copy, **shape
        ) as run:
            while run.is_running:
                for order in consumer.consume(10, 0.05):
                    assert (order.value()[:6], len(order.value())) == (b"\0\0\0\0\1\x1e", 21)
                    assert (order.headers(), order.partition()) == ([("type", b"order")], partition_of(order.key(), 4))
                    stored.append(UUID(order.key().decode()).hex)
    assert 0 < run.report.figures.inputs_found == run.report.figures.inputs <= 4 * run.report.duration_s + 1


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"input_rate": 0}, "records a second"),
        ({"input_rate": float("nan")}, "records a second"),
        ({"input_file": "absent.avro"}, "absent.avro"),
        ({"input_file": "order.avro", "input_value": "{id}"}, "either"),
        ({"input_value": "x", "input_key": "y", "output": list}, "for the token"),
        ({"input": None, "input_key": "{id}"}, "needs an input topic"),
    ],
)
def test_invalid_options_for_generated_input_raise_fault_error(shared, options, message):
    with pytest.raises(FaultError, match=message), shared.chaos(**{"input": "orders", **options}):
        pass


def test_a_chaos_run_is_inconclusive_if_sigkill_does_not_reach_the_client_process(tmp_path):
    (tmp_path / "kill.toml").write_text(Schedule("", "", 2.0, (Step(1, f.RestartApplication()),)).to_toml())
    (tmp_path / "running").touch()
    try:
        command = [sys.executable, "-c", DETACHED, sys.executable, "-c", UNTIL_TOLD]
        code, report = chaos(tmp_path, "--schedule", "kill.toml", "--", *command)
    finally:
        (tmp_path / "running").unlink()
    assert code == 2
    assert "SIGKILL did not reach" in report["no_verdict"]


def test_a_restart_fault_waits_for_a_slow_starting_instance_that_uses_no_consumer_group(tmp_path):
    (tmp_path / "kill.toml").write_text(Schedule("", "", 1.0, (Step(0, f.RestartApplication()),)).to_toml())
    options = ("--topic", "late-orders:1", "--schedule", "kill.toml", "--instances", 2)
    code, report = chaos(tmp_path, *options, "--", sys.executable, "-c", LATE_BESIDE_IDLE_CLIENTS)
    assert (code, report["no_verdict"]) == (0, None)


def test_pausing_one_instance_and_restarting_both_in_turn_gives_no_finding_for_a_correct_service(tmp_path):
    report = service(tmp_path, "none", 3, Step(0, f.PauseApplication()), instances=2, restarts=2)
    assert report.findings == []
    assert [(row.description[:10], row.took_effect) for row in report.faults] == [
        (f"instance {number}", True) for number in (2, 1, 2)
    ]
    account = (tmp_path / "run/account.log").read_text()
    assert [account.count(f"started {number}") for number in (1, 2)] == [2, 2]


@pytest.mark.nightly
def test_a_fault_scheduled_after_the_service_is_killed_is_delayed_until_the_service_has_resumed(tmp_path):
    isolation = Step(5, f.Isolate(broker="leader", topic="invoices", for_s=6))
    report = service(tmp_path, "acks-1", 11, isolation, restarts=2, settings={})
    assert ("lost", remedies.ACKS_ALL) in {(finding.kind, finding.advice) for finding in report.findings}


@pytest.mark.nightly
def test_the_built_in_rebalances_schedule_detects_records_dropped_when_partitions_are_revoked(tmp_path):
    options = ("--topic", "invoices:3", "--input", "orders", "--output-topic", "invoices", "--schedule", "rebalances")
    command = [sys.executable, HERE / "application.py", "transform", "drops-on-revoke", "none", "confluent"]
    code, report = chaos(tmp_path, *options, "--", *command)
    assert (code, {finding["advice"] for finding in report["findings"]}) == (1, {remedies.COMMIT_LAST})
