"""Seeds ZooKeeper with the znodes of a small cluster, as brokers of Kafka 3.x write them."""

import json
from collections.abc import Mapping, Sequence
from typing import Final

from pykraft.common.topic_names import topic_name_problem
from pykraft.protocol.uuids import uuid_to_text
from pykraft.zookeeper import paths
from pykraft.zookeeper.acls import WORLD_ALL
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.port import Create

CLUSTER_ID: Final = "X-9PC9aZTaKjyjLnbX3gmA"
BROKERS: Final = (0, 1)
TOPICS: Final = {"orders": 3, "payments": 2}
"""The number of partitions by topic."""
CONTROLLER_EPOCH: Final = 4
"""The epoch of the ZooKeeper-mode controller."""


def cluster_znodes(cluster_id: str, brokers: Sequence[int], topics: Mapping[str, int]) -> dict[str, bytes | None]:
    """Return the data of a cluster's znodes by path, parents first; `topics` has the number of partitions by topic.

    Every partition has all brokers as in-sync replicas. The first broker is its leader, and the controller.
    """
    leader, replicas = brokers[0], list(brokers)
    state = {"version": 1, "leader": leader, "leader_epoch": 1, "controller_epoch": CONTROLLER_EPOCH, "isr": replicas}
    znodes: dict[str, object] = {
        "/cluster": None,
        "/cluster/id": {"version": "1", "id": cluster_id},
        "/config": None,
        **{f"/config/{kind}": None for kind in ("topics", "brokers", "clients", "users", "ips", "changes")},
        "/admin": None,
        paths.DELETE_TOPICS: None,
        "/isr_change_notification": None,
        paths.CONTROLLER_EPOCH: CONTROLLER_EPOCH,
        paths.CONTROLLER: {"version": 2, "brokerid": leader, "timestamp": "1", "kraftControllerEpoch": -1},
        "/brokers": None,
        paths.BROKER_IDS: None,
        **{f"{paths.BROKER_IDS}/{broker}": {} for broker in brokers},
        paths.BROKER_TOPICS: None,
    }
    for number, (topic, partitions) in enumerate(topics.items(), 2):  # Topic id 1 is that of the metadata log.
        assignment = {str(partition): replicas for partition in range(partitions)}
        topic_id = uuid_to_text(number.to_bytes(16, "big"))
        znodes[paths.topic(topic)] = {"version": 3, "topic_id": topic_id, "partitions": assignment}
        znodes[paths.topic_config(topic)] = {"version": 1, "config": {"retention.ms": "3600000"}}
        znodes[paths.topic_partitions(topic)] = None
        for partition in range(partitions):
            znodes[paths.topic_partition(topic, partition)] = None
            znodes[paths.topic_partition_state(topic, partition)] = state
    return {
        path: None if value is None else json.dumps(value, separators=(",", ":")).encode()
        for path, value in znodes.items()
    }


def small_zookeeper(brokers: Sequence[int] = BROKERS, topics: Mapping[str, int] = TOPICS) -> FakeZooKeeper:
    """Create an in-memory ZooKeeper that holds a cluster to migrate.

    `brokers` are the ids of the registered brokers, and `topics` has the number of partitions by topic name. Every
    partition has all brokers as in-sync replicas, and the first one as its leader. Raises ValueError for a cluster that
    Kafka could not have.
    """
    if not brokers or min(brokers) < 0 or len(set(brokers)) < len(brokers):
        raise ValueError(f"brokers must be distinct broker ids, at least one, such as (0, 1); got {brokers!r}")
    for topic, partitions in topics.items():
        if problem := topic_name_problem(topic):
            raise ValueError(problem)
        if partitions < 1:
            raise ValueError(f"topic {topic} needs at least 1 partition; got {partitions}")
    server = FakeZooKeeper()
    znodes = cluster_znodes(CLUSTER_ID, brokers, topics)
    server.tree.multi([Create(path, data, acls=WORLD_ALL) for path, data in znodes.items()], 0, ())
    return server
