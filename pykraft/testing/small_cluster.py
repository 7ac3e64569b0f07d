"""An in-memory ZooKeeper with a cluster to migrate, for a test's own controller."""

from collections.abc import Collection, Mapping, Sequence

from pykraft.faults.errors import FaultError
from pykraft.testing.clusters.cluster_topics import check_topics
from pykraft.zookeeper.fake import small_cluster
from pykraft.zookeeper.fake.server import FakeZooKeeper


def small_zookeeper(
    brokers: Sequence[int] = small_cluster.BROKERS, topics: Mapping[str, int] = small_cluster.TOPICS
) -> FakeZooKeeper:
    """Create an in-memory ZooKeeper that holds a cluster to migrate.

    Every partition has all brokers as in-sync replicas, and the first one as its leader. Raises ValueError for a
    cluster that Kafka could not have.

    Args:
        brokers: The ids of the registered brokers.
        topics: The number of partitions by topic name.
    """
    if not _are_ids(brokers):
        raise FaultError(f"brokers={brokers!r}: give the brokers' ids, such as [1, 2]")
    check_topics(topics)
    return small_cluster.small_zookeeper(brokers, topics)


def _are_ids(brokers: object) -> bool:
    return isinstance(brokers, Collection) and all(isinstance(broker, int) for broker in brokers)
