"""`pykraft controller` as a process: kills, shutdowns, restarts and failures to start."""

import json
import resource
import signal
import socket
import subprocess
import sys
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest
import trio

import pykraft.testing
from pykraft.cli.main import main
from pykraft.core.log.metadata_log import MetadataLog
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.server.image_loader import replay
from pykraft.server.node import Node
from tests.server.client import Client, connected, fetch, registration
from tests.support.command import DEADLINE_S, PYKRAFT, Running, started

LISTEN = ("--listen", "127.0.0.1:0")
DESCRIPTORS_MAX = 160
PIPE_BYTES = 65_536


def controller(directory, *arguments, exit_code=0):
    return started("controller", "--data", directory / "data", *LISTEN, *arguments, exit_code=exit_code)


def as_node(running: Running) -> Node:
    """Return a stand-in `Node` with only the running controller's `cluster_id`, for the test client's helpers."""
    return cast("Node", SimpleNamespace(cluster_id=running.ready["cluster_id"]))


async def create_until_gone(running: Running, prefix: str, acknowledged: list[str], kill_at: int) -> None:
    """Create topics until the connection breaks, and kill the controller once `acknowledged` has `kill_at` names."""
    number = 0
    try:
        async with connected(running.ready["listener"]) as client:
            while True:
                name = f"{prefix}-{number}"
                topic = CreatableTopic(name=name, num_partitions=1, replication_factor=1)
                response = await client.ask(CreateTopicsRequestData(topics=[topic], timeout_ms=10_000))
                assert response.topics[0].error_code == 0
                acknowledged.append(name)
                if len(acknowledged) == kill_at:
                    running.process.kill()
                number += 1
    except EOFError, trio.BrokenResourceError:
        return


async def register_and_unfence(running: Running, client: Client) -> None:
    response = await client.ask(registration(as_node(running)))
    assert response.error_code == 0
    beat = BrokerHeartbeatRequestData(broker_id=1, broker_epoch=response.broker_epoch, current_metadata_offset=2**40)
    assert not (await client.ask(beat)).is_fenced


@pytest.mark.integration
async def test_acknowledged_topics_survive_sigkill(tmp_path: Path) -> None:
    acknowledged: list[str] = []
    for life, more in enumerate((1, 30)):
        goal = len(acknowledged) + more
        with controller(tmp_path, exit_code=-signal.SIGKILL) as running:
            async with connected(running.ready["listener"]) as client:
                await register_and_unfence(running, client)
            async with trio.open_nursery() as nursery:
                for writer in range(3):
                    nursery.start_soon(create_until_gone, running, f"topic-{life}-{writer}", acknowledged, goal)
        assert len(acknowledged) >= goal
    with controller(tmp_path) as running:
        async with connected(running.ready["listener"]) as client:
            node = as_node(running)
            partition = (await client.ask(fetch(node, 0, epoch=3))).responses[0].partitions[0]
            assert partition.current_leader.leader_epoch == 3
    with MetadataLog.open(tmp_path / "data") as log:
        image = replay(log)
    assert set(acknowledged) <= set(image.topics_by_name)


@pytest.mark.integration
async def test_sigterm_shuts_down_cleanly_with_a_fetch_pending(tmp_path: Path) -> None:
    with controller(tmp_path, "--override", "metadata.max.idle.interval.ms=0") as running:
        async with connected(running.ready["listener"]) as client:
            node = as_node(running)
            end = (await client.ask(fetch(node, 0))).responses[0].partitions[0].high_watermark

            async def wait() -> None:
                try:
                    await client.ask(fetch(node, end, max_wait_ms=60_000))
                except EOFError:
                    return

            async with trio.open_nursery() as nursery:
                nursery.start_soon(wait)
                await trio.sleep(0.05)
                running.process.terminate()
        assert running.process.wait(DEADLINE_S) == 0
        assert "SIGTERM: shutting down" in running.stderr
        assert "Traceback" not in running.stderr


@pytest.mark.integration
@pytest.mark.skipif(sys.platform != "linux", reason="needs prlimit")
async def test_connections_cannot_use_up_the_file_descriptors_that_the_log_needs(tmp_path: Path) -> None:
    """The node needs new file descriptors here: each change rolls a segment, and handlers are imported lazily."""
    with controller(tmp_path, "--override", "metadata.log.segment.ms=1") as running:
        address = running.ready["listener"]
        resource.prlimit(running.process.pid, resource.RLIMIT_NOFILE, (DESCRIPTORS_MAX, DESCRIPTORS_MAX))
        async with AsyncExitStack() as stack:
            accepted = []
            for _ in range(DESCRIPTORS_MAX):
                client = await stack.enter_async_context(connected(address))
                with suppress(EOFError, trio.BrokenResourceError):
                    await client.ask(ApiVersionsRequestData(), 0)
                    accepted.append(client)
            assert DESCRIPTORS_MAX // 4 < len(accepted) < DESCRIPTORS_MAX
            await register_and_unfence(running, accepted[0])
            topic = CreatableTopic(name="t", num_partitions=1, replication_factor=1)
            response = await accepted[1].ask(CreateTopicsRequestData(topics=[topic], timeout_ms=10_000))
            assert response.topics[0].error_code == 0
    assert "(RLIMIT_NOFILE, see ulimit -n)" in running.stderr
    assert len(list((tmp_path / "data/__cluster_metadata-0").glob("*.log"))) > 2


@pytest.mark.integration
def test_an_unread_stderr_does_not_block_the_controller(tmp_path: Path) -> None:
    with subprocess.Popen(
        [*PYKRAFT, "controller", "--data", str(tmp_path), *LISTEN],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    ) as process:
        assert process.stdout is not None
        try:
            host, port = json.loads(process.stdout.readline())["listener"].split(":")
            for _ in range(PIPE_BYTES // 100):
                with socket.create_connection((host, int(port)), timeout=10) as client:
                    client.sendall(b"GET / HTTP/1.1\r\n\r\n")
                    assert client.recv(1) == b""
            process.terminate()
            assert process.wait(10) == 0
        finally:
            process.kill()


def refused(caplog: pytest.LogCaptureFixture, directory: Path, *arguments: str) -> str:
    """Run `pykraft controller` in this process, assert exit code 2, and return its single CRITICAL log message."""
    caplog.clear()
    assert main(["controller", "--data", str(directory), *arguments]) == 2
    (record,) = [record for record in caplog.records if record.levelname == "CRITICAL"]
    assert not record.exc_info
    return record.getMessage()


def test_a_port_in_use_fails_the_start(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with socket.socket() as holder:
        holder.bind(("127.0.0.1", 0))
        holder.listen()
        address = f"127.0.0.1:{holder.getsockname()[1]}"
        assert f"cannot listen on {address}" in refused(caplog, tmp_path, "--listen", address)


def test_a_locked_data_directory_fails_the_start(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with pykraft.testing.controller(data_directory=tmp_path):
        assert "is locked by" in refused(caplog, tmp_path, *LISTEN)


def test_a_data_directory_of_another_node_or_cluster_fails_the_start(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with pykraft.testing.controller(data_directory=tmp_path):
        pass
    assert "belongs to node 1, this is node 2" in refused(caplog, tmp_path, *LISTEN, "--node-id", "2")
    other = refused(caplog, tmp_path, *LISTEN, "--cluster-id", "AAAAAAAAAAAAAAAAAAAAAA")
    assert "give the node another directory or the right cluster id" in other


def test_a_corrupt_log_fails_the_start_and_stays_unchanged(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with pykraft.testing.controller(data_directory=tmp_path):
        pass
    (segment,) = (tmp_path / "__cluster_metadata-0").glob("*.log")
    data = bytearray(segment.read_bytes())
    data[30] ^= 0xFF
    segment.write_bytes(data)
    assert f"{segment} is corrupt at byte 0" in refused(caplog, tmp_path, *LISTEN)
    assert segment.read_bytes() == data


@pytest.mark.integration
def test_a_corrupt_last_record_is_removed_only_with_truncate_damaged(tmp_path: Path) -> None:
    with controller(tmp_path, exit_code=-signal.SIGKILL) as running:
        assert running.ready["event"] == "ready"
        running.process.kill()
    (segment,) = (tmp_path / "data/__cluster_metadata-0").glob("*.log")
    content = bytearray(segment.read_bytes())
    content[-5] ^= 1
    segment.write_bytes(content)
    with controller(tmp_path, exit_code=2) as running:
        running.process.wait(DEADLINE_S)
    assert f"{segment} is corrupt at byte" in running.stderr
    assert "--truncate-damaged" in running.stderr
    with controller(tmp_path, "--truncate-damaged") as running:
        assert running.ready["event"] == "ready"
    assert "left out everything from offset" in running.stderr
    (kept,) = segment.parent.glob("*.log.damaged")
    assert content.endswith(kept.read_bytes())


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (["--override", "node.id=x"], "node.id=x"),
        (["--override", "broker.sesion.timeout.ms=1"], "did you mean broker.session.timeout.ms?"),
        (["--release", "2.8"], "2.8"),
        (["--override", "zookeeper.metadata.migration.enable=true"], "zookeeper.connect"),
        (["missing.properties"], "missing.properties"),
        (["--override", "process.roles=broker,controller"], "run brokers by themselves"),
        (["--override", "controller.quorum.voters=1@a:1,2@b:2"], "give all the same --cluster-id"),
        (["--voters", "2@a:1,3@b:2"], "node 1 is not among them"),
        (["--voters", "1@a:1,1@b:2"], "ID@HOST:PORT"),
        (["--override", "listener.security.protocol.map=CONTROLLER:SSL"], "TLS needs ssl.keystore.location"),
        (["--override", "listener.security.protocol.map=CONTROLLER:SASL_SSL"], "TLS needs ssl.keystore.location"),
        (["--override", "listener.security.protocol.map=CONTROLLER:SASL_PLAINTEXT"], "GSSAPI is not supported without"),
        (["--override", "listener.security.protocol.map=CONTROLLER:TLS"], "name:PLAINTEXT|SSL|SASL_PLAINTEXT|SASL_SSL"),
        (["--override", "listener.security.protocol.map=OTHER:SSL"], "has no CONTROLLER"),
        (["--override", "listeners=PLAINTEXT://:9092"], "has no CONTROLLER"),
        (["--override", "advertised.listeners=CONTROLLER://here"], "HOST:PORT"),
    ],
)
def test_an_invalid_configuration_fails_the_start_with_the_reason(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, arguments: list[str], reason: str
) -> None:
    assert reason in refused(caplog, tmp_path, *LISTEN, *arguments)


@pytest.mark.parametrize("arguments", [["--listen", "here"], ["--override", "k"], ["--node-id", "x"], ["--no-such"]])
def test_an_invalid_option_exits_with_2_and_the_error_mentions_the_option(
    capsys: pytest.CaptureFixture[str], arguments: list[str]
) -> None:
    with pytest.raises(SystemExit) as ended:
        main(["controller", *arguments])
    assert ended.value.code == 2
    assert arguments[0] in capsys.readouterr().err


@pytest.mark.integration
def test_a_kafka_properties_file_configures_the_controller(tmp_path: Path) -> None:
    properties = tmp_path / "server.properties"
    properties.write_text(
        f"process.roles=controller\nnode.id=42\nlisteners=CONTROLLER://127.0.0.1:0\nlog.dirs={tmp_path}/kafka\n"
        "controller.listener.names=CONTROLLER\nnum.partitions=4\nadvertised.listeners=CONTROLLER://kafka-1:19093\n"
    )
    with started("controller", properties) as running:
        ready = running.ready
    assert (ready["event"], ready["node_id"], ready["listener"]) == ("ready", 42, "kafka-1:19093")
    assert (tmp_path / "kafka" / "meta.properties").exists()
