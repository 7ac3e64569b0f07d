"""Starting lab nodes: a node is ready once it responds, not once its port is open."""

import socket
import sys
import threading
from pathlib import Path

import pytest

from pykraft.lab import nodes
from pykraft.lab.cluster import Lab, PykraftNode, ZooKeeperNode
from pykraft.lab.errors import LabError
from pykraft.lab.nodes import serves_zookeeper
from pykraft.lab.ports import HOST
from pykraft.lab.process import EventProcess, Process

SERVING = b"Zookeeper version: 3.8.4\nLatency min/avg/max: 0/0.0/0\nMode: standalone\nNode count: 5\n"
NOT_SERVING = b"This ZooKeeper instance is not currently serving requests\n"


def answer_once(listener: socket.socket, answer: bytes) -> None:
    connection, _ = listener.accept()
    with connection:
        assert connection.recv(4) == b"srvr"
        for at in range(0, len(answer), 20):
            connection.sendall(answer[at : at + 20])


@pytest.mark.parametrize(("answer", "serves"), [(SERVING, True), (NOT_SERVING, False), (b"", False)])
def test_zookeeper_is_ready_when_srvr_reports_its_mode(answer: bytes, serves: bool) -> None:
    with socket.create_server((HOST, 0)) as listener:
        server = threading.Thread(target=answer_once, args=(listener, answer))
        server.start()
        assert serves_zookeeper(listener.getsockname()[1]) is serves
        server.join()


def test_an_open_port_without_a_response_does_not_count_as_ready(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(nodes, "SRVR_TIMEOUT_S", 0.05)
    with socket.create_server((HOST, 0)) as listener:
        port = listener.getsockname()[1]
        process = Process("zookeeper", [sys.executable, "-c", "import time; time.sleep(600)"], tmp_path)
        node = ZooKeeperNode(process, port, tmp_path)
        with pytest.raises(LabError, match="has not responded to srvr within 0 s"):
            node.start(timeout_s=0.1)
        process.kill()


@pytest.mark.integration
def test_finalize_raises_lab_error_with_the_reason_if_the_command_is_rejected(tmp_path: Path) -> None:
    node = PykraftNode(EventProcess("controller-1", ["true"], tmp_path), 1, tmp_path)
    with pytest.raises(LabError, match=r"controller-1-finalize: was rejected(.|\n)*data"):
        node.finalize(60.0)


@pytest.mark.oracle
def test_a_cluster_id_may_begin_with_a_dash(tmp_path: Path) -> None:
    """ZooKeeper-mode brokers sometimes generate a cluster id with a leading dash, which looks like an option."""
    cluster_id = "-gQHPQh8SxSWHV6MTe3ufw"
    with Lab(tmp_path) as lab:
        started = lab.kraft_controller(1, cluster_id), lab.pykraft(2, cluster_id=cluster_id)
        for node in started:
            assert f"cluster.id={cluster_id}\n" in (node.folder / "data" / "meta.properties").read_text()


@pytest.mark.integration
def test_zookeeper_keeps_its_tls_port_when_the_lab_starts_it_again(tmp_path: Path, monkeypatch) -> None:
    """The brokers' `zookeeper.connect` has that port."""
    monkeypatch.setattr(Lab, "_jvm", lambda *_: Process("zookeeper", ["true"], tmp_path))
    with Lab(tmp_path, security="ssl") as lab:
        first, second = lab.zookeeper(wait=False), lab.zookeeper(wait=False)
    assert first.connect != first.address
    assert second.connect == first.connect
