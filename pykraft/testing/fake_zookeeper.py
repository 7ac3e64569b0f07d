"""The public home of `FakeZooKeeper`, an in-memory ZooKeeper for tests of migrations, and of its faults."""

from pykraft.zookeeper.fake.server import FakeZooKeeper, Fault, FaultKind, On

__all__ = ["FakeZooKeeper", "Fault", "FaultKind", "On"]
