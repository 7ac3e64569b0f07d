"""Kafka Streams, Spring Kafka and Kafka Connect in their exactly-once modes."""

import json
from contextlib import closing
from urllib.request import Request

import pytest

from pykraft.lab import jars
from pykraft.lab.jvm import jvm_command
from pykraft.lab.ports import free_port
from pykraft.lab.process import Process
from pykraft.testing import cluster
from tests.chaos.counting import PATIENCE_S, Committed, counts_after, streams_command
from tests.chaos.runs import HERE, verdict_of
from tests.lab.helpers import ensure_more
from tests.support.proxies import open_directly

pytestmark = [pytest.mark.nightly, pytest.mark.oracle]


def test_kafka_streams_counts_each_record_once_while_brokers_and_coordinators_are_killed(tmp_path):
    counted, right, report = counts_after(tmp_path, seed=1)
    assert counted == right
    assert {"kill", "kill_in_commit"} <= {each.name for each in report.faults}


def spring_command(directory, servers):
    version = jars.DEFAULT_VERSION
    spring = ensure_more(version, "spring", [("org.springframework.kafka", "spring-kafka", "3.3.10")])
    libraries = f"{jars.ensure(version)}:{spring}"
    class_path = f"{libraries}:{jars.compile_sources(version, HERE / 'spring', libraries)}"
    return jvm_command(version, directory, "Copier", [servers], class_path=class_path, heap_mb=96, log_level="WARN")


@pytest.mark.parametrize("command", [streams_command, spring_command])
def test_exactly_once_streams_and_spring_applications_survive_three_restarts_without_findings(tmp_path, command):
    service = ("--topic", "counts:3", "--input", "orders", "--output-topic", "counts", "--exactly-once", "--strict")
    options = ("--seed", 1, "--instances", 2, "--restarts", 3, "--start-timeout", PATIENCE_S, "--html", "run.html")
    [run] = verdict_of(tmp_path, command(tmp_path, "{bootstrap_servers}"), *service, *options)["runs"]
    assert run["findings"] == []
    assert [each["took_effect"] for each in run["faults"] if each["name"] == "restart_application"] == [True] * 3
    assert {"missing", "repeated", "stalled"} <= {each["kind"] for each in run["checks"] if each["result"] == "passed"}


def connect_worker(directory, servers, port):
    """Return the process of a distributed Kafka Connect worker with the file connectors and exactly-once support."""
    version, converter = jars.DEFAULT_VERSION, "org.apache.kafka.connect.storage.StringConverter"
    files = ensure_more(version, "connect-file", [("org.apache.kafka", "connect-file", version)])
    settings = {
        "bootstrap.servers": servers,
        "group.id": "connect",
        "exactly.once.source.support": "enabled",
        "listeners": f"http://127.0.0.1:{port}",
        "key.converter": converter,
        "value.converter": converter,
        "plugin.discovery": "service_load",
        "offset.storage.partitions": 2,
        "status.storage.partitions": 1,
        **{f"{each}.storage.topic": f"connect-{each}" for each in ("config", "offset", "status")},
    }
    (path := directory / "worker.properties").write_text("".join(f"{key}={each}\n" for key, each in settings.items()))
    main, class_path = "org.apache.kafka.connect.cli.ConnectDistributed", f"{jars.ensure(version)}:{files}"
    return Process("connect", jvm_command(version, directory, main, [str(path)], class_path=class_path), directory)


def test_a_kafka_connect_exactly_once_source_connector_writes_each_line_of_a_file_once(tmp_path):
    lines, port = [b"line %d" % each for each in range(100)], free_port()
    (source := tmp_path / "lines.txt").write_bytes(b"".join(each + b"\n" for each in lines))
    connector = {
        "connector.class": "FileStreamSource",
        "file": str(source),
        "topic": "lines",
        "exactly.once.support": "required",
    }
    request = Request(
        f"http://127.0.0.1:{port}/connectors/lines/config",
        json.dumps(connector).encode(),
        {"Content-Type": "application/json"},
        method="PUT",
    )
    with cluster() as c, closing(Committed(c.bootstrap_servers, "lines", 1)) as output:
        c.create_topic("lines", 1, 3)
        worker = connect_worker(tmp_path, c.bootstrap_servers, port).start()
        try:
            worker.wait_log("Kafka Connect started", PATIENCE_S)
            with open_directly(request, timeout=PATIENCE_S) as response:
                assert response.status == 201
            worker.wait_for(lambda: len(output.read()[None]) >= len(lines), "copied the file", PATIENCE_S)
        finally:
            worker.kill()
        assert output.values[None] == lines
        assert "connect-lines-0" in {each.message.transactional_id for each in c.requests("Produce")}
