"""Re-exports `FakeZooKeeper`, an in-memory ZooKeeper for migration tests, and its fault injection types."""

from pykraft.zookeeper.fake.server import FakeZooKeeper, Fault, FaultKind, On

__all__ = ["FakeZooKeeper", "Fault", "FaultKind", "On"]
