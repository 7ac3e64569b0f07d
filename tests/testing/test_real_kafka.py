"""How tests share running Kafka clusters, checked with a stub in place of Kafka."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from pykraft.lab.cluster import Lab, Node
from pykraft.lab.process import Process
from pykraft.testing import real_kafka
from pykraft.testing.plugin import watching
from pykraft.testing.real_kafka import SharedKafka


@dataclass
class Server:
    """A stub for a running Kafka cluster."""

    folder: Path
    options: dict[str, object]
    is_running: bool = True


@contextmanager
def start(folder: Path, **options: object) -> Iterator[Any]:
    server = Server(folder, options)
    yield server
    server.is_running = False


@pytest.fixture
def shared(tmp_path: Path) -> Iterator[SharedKafka]:
    shared = SharedKafka(tmp_path)
    yield shared
    shared.close()


def test_shared_kafka_returns_the_same_cluster_for_the_same_options(shared: SharedKafka) -> None:
    first = shared.get(start, release="3.9.1", brokers=2)
    assert first.options == {"release": "3.9.1", "brokers": 2}
    assert shared.get(start, brokers=2, release="3.9.1") is first
    with shared.use(start, brokers=2, release="3.9.1") as used:
        assert used is first
    assert first.is_running
    other = shared.get(start, release="4.4.0")
    assert other.folder != first.folder
    shared.close()
    assert not first.is_running
    assert not other.is_running


def test_a_cluster_requested_with_the_fresh_option_is_not_shared(shared: SharedKafka) -> None:
    first = shared.get(start)
    with shared.use(start, fresh=True) as own:
        assert own is not first
    assert not own.is_running
    assert shared.get(start, fresh=True) is not shared.get(start, fresh=True)
    assert shared.get(start) is first


def test_a_stopped_shared_cluster_is_replaced(shared: SharedKafka) -> None:
    first = shared.get(start)
    first.is_running = False
    assert shared.get(start) is not first
    assert shared.get(start).is_running


def test_a_failed_tests_report_shows_the_tail_of_each_kafka_nodes_log(tmp_path: Path) -> None:
    process = Process("broker-2", ["sh", "-c", "echo it starts; echo it ends"], tmp_path).start()
    process.wait_exit()
    lab = Lab(tmp_path)
    lab.nodes["broker-2"] = Node(process, 9, tmp_path)
    real_kafka.labs.add(lab)
    assert dict(watching.sections((), uses_shared=True))[f"log of broker-2: {process.log}"] == "it starts\nit ends"
    assert not dict(watching.sections((), uses_shared=False))
