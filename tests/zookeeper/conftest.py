"""The ZooKeepers of these tests: a fake for each test, and one real server that tests share."""

import itertools
from collections.abc import Iterator
from pathlib import Path

import pytest

from pykraft.lab.cluster import Lab, Node
from pykraft.zookeeper.fake.server import FakeZooKeeper

from .harness import FakeHarness, Harness, RealHarness

_chroots = itertools.count()


@pytest.fixture(scope="session")
def zookeeper_node(tmp_path_factory: pytest.TempPathFactory, kafka_class_path: str) -> Iterator[Node]:
    """A real ZooKeeper, the one in Kafka 3.9.1."""
    directory: Path = tmp_path_factory.mktemp("zookeeper")
    with Lab(directory) as lab:
        yield lab.zookeeper()


@pytest.fixture
def real_harness(zookeeper_node: Node) -> RealHarness:
    # Tests share no parent: a client with `zookeeper.set.acl` would create it, and lock the other clients out.
    return RealHarness(zookeeper_node, f"/test-{next(_chroots)}/tree")


@pytest.fixture
def listening() -> Iterator[FakeZooKeeper]:
    """An in-memory ZooKeeper, whose port is closed after the test."""
    yield (server := FakeZooKeeper())
    server.stop_listening()


@pytest.fixture(
    params=[
        "fake",
        pytest.param("listener", marks=pytest.mark.integration),
        pytest.param("real", marks=pytest.mark.kafka),
    ]
)
def harness(request: pytest.FixtureRequest) -> Iterator[Harness]:
    """Run the test on the fake ZooKeeper, in this process and through its address, and on a real one."""
    if request.param == "listener":
        yield RealHarness(server := FakeZooKeeper(), "/test/tree")
        server.stop_listening()
    else:
        yield FakeHarness() if request.param == "fake" else request.getfixturevalue("real_harness")
