"""Tests `pykraft cluster` as a process: its output, options, HTTP control interface, request journal and web UI."""

import json
import re
import socket
import subprocess
import sys
import urllib.request
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AclBinding, AclOperation, AclPermissionType, ResourcePatternType, ResourceType

from pykraft.cli.main import main
from pykraft.journal.file import read_journal
from pykraft.testing.http.brokers import BROKERS
from tests.client_libraries.factories import Clients
from tests.support.command import PYKRAFT, send, started
from tests.support.waiting import until
from tests.toolkit.log.samples import CONTROLLER_DATA

pytestmark = pytest.mark.integration

WAIT_S = 60
CLUSTER = "cluster", "--port", "0"


def deliver(producer, topic):
    results = []
    producer.produce(topic, b"x", on_delivery=lambda e, message: results.append(e.name() if e else message.offset()))
    assert producer.flush(WAIT_S) == 0
    return results[0]


def test_the_cluster_prints_its_address_and_warns_of_settings_without_effect():
    with started(*CLUSTER, "--topic", "orders", "--override", "log.retention.ms=1") as running:
        lines = [" ".join(running.line().split()) for _ in range(6)]
        assert lines[1].startswith("bootstrap.servers 127.0.0.1:")
        assert (lines[2], lines[5]) == ("broker ids 1, 2, 3", "topics orders")
    (warning,) = running.stderr.splitlines()
    assert "log.retention.ms has no effect" in warning


def test_clients_see_the_cluster_that_the_options_describe():
    arguments = "--json --broker-ids 5,7 --controllers 3 --racks a,b --topic orders:4:2 --topic plain --authorizer"
    more = "--release 4.0 --advertised-host localhost --override num.partitions=2 --max-stored-bytes 100"
    more += " --override allow.everyone.if.no.acl.found=true"
    with started(*CLUSTER, *arguments.split(), *more.split()) as running:
        ready = running.ready
        assert [(each["id"], each["rack"]) for each in ready["brokers"]] == [(5, "a"), (7, "b")]
        assert ready["bootstrap_servers"].startswith("localhost:")
        assert len(ready["voters"].split(",")) == 3
        with closing(Clients(ready["bootstrap_servers"], "group")) as clients:
            admin = clients.confluent_admin({"broker.address.family": "v4"})
            listed = admin.list_topics(timeout=WAIT_S)
            replicas = {
                name: [len(p.replicas) for p in each.partitions.values()] for name, each in listed.topics.items()
            }
            assert (listed.cluster_id, replicas) == (ready["cluster_id"], {"orders": [2] * 4, "plain": [1] * 2})
            producer = clients.confluent_producer({"broker.address.family": "v4"})
            assert [deliver(producer, "orders") for _ in range(2)] == [0, "POLICY_VIOLATION"]
            acl = AclBinding(
                ResourceType.TOPIC,
                "plain",
                ResourcePatternType.LITERAL,
                "User:ann",
                "*",
                AclOperation.ALL,
                AclPermissionType.ALLOW,
            )
            admin.create_acls([acl])[acl].result(WAIT_S)
            until(lambda: "plain" not in admin.list_topics(timeout=WAIT_S).topics, "the ACL holds", deadline_s=WAIT_S)


def test_compaction_and_retention_can_be_triggered_over_http():
    with started(*CLUSTER, "--json", "--control", "127.0.0.1:0", "--brokers", "1") as running:
        ready = running.ready
        send(ready, "POST", "/topics", {"name": "t", "configs": {"cleanup.policy": "compact,delete"}})
        with closing(Clients(ready["bootstrap_servers"], "group")) as clients:
            producer = clients.confluent_producer()
            for _ in range(3):
                producer.produce("t", b"x", b"key")
            assert producer.flush(WAIT_S) == 0
        assert send(ready, "POST", "/compact", {"topic": "t"}) == (200, {"removed": 2})
        assert send(ready, "POST", "/apply_retention", {"topic": "t", "after_ms": 10**10}) == (200, {"removed": 1})
        assert send(ready, "POST", "/compact", {"topic": "other"})[0] == 400


def test_broker_faults_can_be_injected_over_http():
    settings = ["--override=replica.lag.time.max.ms=1000", "--override=broker.heartbeat.interval.ms=100"]
    with started(*CLUSTER, "--json", "--control", "127.0.0.1:0", *settings) as running:
        ready = running.ready

        def post(broker, action):
            status, state = send(ready, "POST", f"/brokers/{broker}/{action}")
            assert status == 200, state
            return state

        def wait_partition(leader, isr):
            def is_reached():
                try:
                    partition = admin.list_topics("orders", 2).topics["orders"].partitions.get(0)
                except KafkaException:  # The client has chosen a broker before it noticed that broker's end.
                    return False
                return partition and (partition.leader, sorted(partition.isrs)) == (leader, isr)

            until(is_reached, f"leader {leader} and ISR {isr}", deadline_s=WAIT_S, poll_s=0.02)

        assert send(ready, "POST", "/topics", {"name": "orders", "assignments": [[1, 2, 3]]})[0] in (200, 201)
        with closing(Clients(ready["bootstrap_servers"], "group")) as clients:
            quick = {"topic.metadata.refresh.interval.ms": 100, "log_level": 0}
            admin, producer = clients.confluent_admin(quick), clients.confluent_producer(quick)
            assert post(3, "pause_replication")["replication_paused"]
            assert deliver(producer, "orders") == 0
            wait_partition(1, [1, 2])
            assert not post(3, "resume_replication")["replication_paused"]
            wait_partition(1, [1, 2, 3])
            assert not post(1, "kill")["running"]
            wait_partition(2, [2, 3])
            assert post(1, "start")["running"]
            assert send(ready, "POST", "/brokers/1/start")[0] == 409
            wait_partition(2, [1, 2, 3])
            assert not post(2, "shut_down")["running"]
            wait_partition(1, [1, 3])
            mark = send(ready, "GET", "/mark")[1]["mark"]
            assert post(3, "cut_off")["cut_off"]
            assert send(ready, "GET", f"/events?event=broker_fenced&broker=3&since={mark}&wait_s={WAIT_S}")[0] == 200
            described = send(ready, "GET", "/cluster")[1]
            assert [(each["running"], each["cut_off"]) for each in described["brokers"]] == [
                (True, False),
                (False, False),
                (True, True),
            ]
            assert not post(3, "reconnect")["cut_off"]
            assert send(ready, "GET", f"/events?event=broker_unfenced&broker=3&since={mark}&wait_s={WAIT_S}")[0] == 200
            assert deliver(producer, "orders") == 1
        assert send(ready, "POST", "/brokers/9/kill")[0] == 404
        for path in ("/brokers/x/kill", "/brokers/-1/start", f"/brokers/{2**31}/cut_off"):
            assert send(ready, "POST", path)[0] == 400
        paths = send(ready, "GET", "/openapi.json")[1]["paths"]
        page = (Path(__file__).parents[2] / "docs/reference/cluster.md").read_text()
        assert [each.path for each in BROKERS if each.path not in paths] == []
        routes = {re.sub(r"/inject/\w+", "/inject/NAME", f"{each.method} {each.path}") for each in BROKERS}
        assert [each for each in routes if each not in page] == []
    assert {"event": "broker_fenced", "broker_id": 1} in map(json.loads, running.rest.splitlines())


def test_client_requests_are_subject_to_the_fault_plan_and_appear_in_the_journal_and_the_ui(tmp_path):
    plan, journal = tmp_path / "plan.toml", tmp_path / "journal"
    plan.write_text('[[on]]\napi = "Produce"\nerror = "NOT_ENOUGH_REPLICAS"\ntimes = 2\n')
    with started(
        *CLUSTER, "--json", "--topic", "orders", "--faults", plan, "--journal", journal, "--ui", "127.0.0.1:0"
    ) as running:
        ready = running.ready
        with closing(Clients(ready["bootstrap_servers"], "group")) as clients:
            assert deliver(clients.confluent_producer(), "orders") == 0
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor())

        def page():
            with opener.open(f"{ready['ui']}?page=requests&only=errors", timeout=WAIT_S) as response:
                return response.read().decode()

        until(lambda: "NOT_ENOUGH_REPLICAS" in page(), "the page shows the rejection", deadline_s=WAIT_S)
    with journal.open("rb") as stream:
        produced = [each.errors for each in read_journal(stream, "journal") if each.api == "Produce"]
    assert produced == [["NOT_ENOUGH_REPLICAS"]] * 2 + [[]]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--override min.insync.replica=2", "did you mean min.insync.replicas?"),
        ("--topic orders:1:4", "topic orders: "),
        ("--cluster-id=", "cluster id"),
        ("--brokers 2 --port 0,TAKEN", "TAKEN: the port is in use"),
        ("--control 127.0.0.1:TAKEN", "TAKEN"),
    ],
)
def test_a_cluster_that_cannot_start_says_why_in_one_line(arguments, message):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        arguments, message = (each.replace("TAKEN", str(taken.getsockname()[1])) for each in (arguments, message))
        done = subprocess.run(
            [*PYKRAFT, *CLUSTER, *arguments.split()], capture_output=True, text=True, timeout=WAIT_S, check=False
        )
    assert (done.returncode, done.stdout) == (2, "")
    (line,) = done.stderr.splitlines()
    assert message in line


@pytest.mark.parametrize("arguments", ["--topic a:b", "--topic a:1:2:3", "--port x", "--brokers 1 --broker-ids 1"])
def test_a_malformed_argument_is_refused(arguments, capsys):
    with pytest.raises(SystemExit, match="2"):
        main(["cluster", *arguments.split()])
    assert arguments.split()[0] in capsys.readouterr().err.splitlines()[-1]


def test_a_cluster_with_default_options_does_not_import_the_modules_of_optional_features():
    code = """
import sys, threading
from pykraft.cli.main import main
threading.Thread(target=lambda: (input(), print(*sys.modules, flush=True)), daemon=True).start()
main(sys.argv[1:])
"""
    with started(*CLUSTER, "--json", program=[sys.executable, "-c", code]) as running:
        running.line()
        print(file=running.process.stdin, flush=True)
        modules = set(running.line().split())
    assert "pykraft.testing.clusters.cluster_handle" in modules
    libraries = ["asyncio", "cryptography", "h11", "kazoo", "multiprocessing"]
    packages = ["conformance", "lab", "toolkit.ui.page_process", "server.migration", "testing.clusters.chaos.run"]
    assert modules & {*libraries, *(f"pykraft.{name}" for name in packages)} == set()


def test_a_cluster_started_from_a_log_serves_its_topics_and_reports_omitted_metadata():
    with started(*CLUSTER, "--from-log", CONTROLLER_DATA, "--until", "-1s", "--json") as running:
        ready = running.ready
        assert [(each["id"], each["rack"]) for each in ready["brokers"]] == [
            (0, "rack-0"),
            (1, "rack-1"),
            (2, "rack-0"),
        ]
        assert any("SCRAM" in each for each in ready["left_out"])
        with closing(Clients(ready["bootstrap_servers"], "g")) as clients:
            assert "payments.v1" in clients.confluent_admin().list_topics(timeout=WAIT_S).topics


@pytest.mark.parametrize(
    "arguments",
    [
        ["--until", "5"],
        ["--from-log"],
        ["--from-log", "missing"],
        ["--from-log", str(CONTROLLER_DATA), "--brokers", "3"],
    ],
)
def test_invalid_options_for_a_cluster_from_a_log_exit_2(arguments):
    assert (
        subprocess.run([*PYKRAFT, *CLUSTER, *arguments], capture_output=True, timeout=WAIT_S, check=False).returncode
        == 2
    )


def test_the_http_interface_writes_and_reads_records_and_waits_for_a_groups_offset_commit():
    options = "--json --brokers 1 --topic orders:2 --security sasl_plaintext --control 127.0.0.1:0 --kafka-defaults"
    with started(*CLUSTER, *options.split(), "--override", "group.initial.rebalance.delay.ms=0") as running:
        ready = running.ready
        record = {"topic": "orders", "key": "é", "value_base64": "/w==", "headers": [{"name": "a", "value": "b"}]}
        _, written = send(ready, "POST", "/records", record)
        assert (written["offset"], written["key"], written["value"]) == (0, "é", None)
        assert send(ready, "POST", "/records", record | {"value": "other"})[0] == 400
        assert send(ready, "GET", "/records?topic=orders&wait_s=60") == (200, [written])
        assert send(ready, "GET", "/records?topic=orders&count=2")[0] == 404
        with closing(Clients("", "g")) as clients:
            consumer = clients.confluent_consumer(
                ready["client_settings"]["librdkafka"] | {"enable.auto.commit": False}
            )
            consumer.subscribe(["orders"])
            message = consumer.poll(WAIT_S)
            assert (message.value(), message.headers()) == (b"\xff", [("a", b"b")])
            assert [each["partition"] for each in send(ready, "GET", "/groups/assigned?group=g")[1]] == [0, 1]
            assert send(ready, "GET", "/groups/consumed?group=g")[0] == 404
            consumer.commit(message, asynchronous=False)
            assert send(ready, "GET", "/groups/consumed?group=g&wait_s=60")[0] == 200
        for body, left in (None, [written]), ({"data": True}, []):
            assert send(ready, "POST", "/reset", body)[0] == 200
            assert send(ready, "GET", "/records?topic=orders") == (200, left)
        assert send(ready, "POST", "/records", {"topic": "orders", "partition": 1})[0] == 200
