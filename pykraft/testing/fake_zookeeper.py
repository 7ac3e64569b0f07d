"""The public home of `FakeZooKeeper`, an in-memory ZooKeeper for tests of migrations."""

from pykraft.fakes.zookeeper.fake import FakeZooKeeper

__all__ = ["FakeZooKeeper"]
