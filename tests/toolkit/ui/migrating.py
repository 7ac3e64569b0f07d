"""Helpers for UI tests that start a cluster in dual-write mode and modify its znodes directly."""

from collections.abc import Iterator
from contextlib import contextmanager

from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.port import ANY_VERSION, SetData, failed_index
from tests.faults.migrating_cluster import MigratingCluster, migrating_cluster
from tests.zookeeper.fixture_trees import texts


def write(cluster: MigratingCluster, path: str, text: str) -> None:
    """Set the data of the znode at `path` directly, bypassing the controller."""
    assert isinstance(cluster.zookeeper, FakeZooKeeper)
    results = cluster.zookeeper.tree.multi([SetData(path, text.encode(), ANY_VERSION)], 0, ())
    assert failed_index(results) is None


@contextmanager
def in_dual_write() -> Iterator[MigratingCluster]:
    """Yield a cluster in dual write, with two brokers in ZooKeeper mode."""
    with migrating_cluster() as cluster:
        for broker in (0, 1):
            write(cluster, f"/brokers/ids/{broker}", texts("before")["/brokers/ids/0"])
        cluster.finish()
        yield cluster


@contextmanager
def migration_page() -> Iterator[str]:
    """Yield the UI URL of a dual-write controller whose log differs from ZooKeeper in one topic's config."""
    with in_dual_write() as cluster:
        for name in ("orders", "payments"):
            cluster.create(name)
        write(cluster, "/config/topics/old", '{"version":1,"config":{"retention.ms":"86400000"}}')
        yield cluster.c.ui()
