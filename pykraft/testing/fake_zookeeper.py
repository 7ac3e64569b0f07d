"""The public home of `FakeZooKeeper`, an in-memory ZooKeeper for tests of migrations."""

from pykraft.zookeeper.fake.server import FakeZooKeeper

__all__ = ["FakeZooKeeper"]
