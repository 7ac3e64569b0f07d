"""Apache Kafka neither loads nor removes the files that a recovery saves at the top of a log directory."""

import shutil

import pytest

from pykraft.lab import jars, tools
from pykraft.lab.cluster import Lab, new_cluster_id
from pykraft.lab.ports import HOST, free_port
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData
from tests.toolkit.log.plain_client import PlainClient, until


@pytest.mark.nightly
@pytest.mark.parametrize("version", ["3.9.1", "3.4.1", "4.4.0"])
def test_kafka_keeps_recovery_backup_files_through_a_kill_and_the_deletion_of_their_topic(
    version, tmp_path, kafka_class_path
):
    jars.ensure(version)
    port, controller = free_port(), f"{HOST}:{free_port()}"
    settings = {
        "process.roles": "broker,controller",
        "listeners": f"PLAINTEXT://{HOST}:{port},CONTROLLER://{controller}",
        "advertised.listeners": f"PLAINTEXT://{HOST}:{port}",
        "log.segment.delete.delay.ms": 100,
        "log.initial.task.delay.ms": 100,
        "log.retention.check.interval.ms": 500,
        "broker.session.timeout.ms": 3000,
        "broker.heartbeat.interval.ms": 300,
    }
    with Lab(tmp_path, version) as lab:
        node = lab.kraft_broker(1, new_cluster_id(), f"1@{controller}", extra=settings, wait=False)
        client, data = PlainClient({1: port}), node.folder / "data"
        client.create(1, "orders", [1])
        client.write(1, "orders", b"precious")
        node.kill()
        for directory in ("orders-0", "__cluster_metadata-0"):
            for file in (data / directory).iterdir():
                shutil.copy(file, data / f"{file.stem}.{directory}.saved-1001{file.suffix}")
        saved = {file: file.read_bytes() for file in data.glob("*.saved-*")}

        node.process.start()
        client.write(1, "orders", b"later")
        client.send(1, DeleteTopicsRequestData(topic_names=["orders"], timeout_ms=30_000), 4)
        until(lambda: not any(data.glob("orders-0*")), "the replica is removed")
        node.kill()
        node.process.start()
        client.create(1, "orders", [1])
        client.write(1, "orders", b"new")
        assert client.read(1, "orders") == {b"new"}
        node.stop()

    assert {file: file.read_bytes() for file in data.glob("*.saved-*")} == saved
    [segment] = data.glob("*.orders-0.saved-*.log")
    assert "precious" in tools.run(tools.DUMP_LOG, "--print-data-log", "--files", str(segment), version=version)
