"""Generates the znodes of a ZooKeeper-mode cluster of any size, and writes them directly into a ZooKeeper."""

import json
import random
from collections import deque
from collections.abc import Iterator
from itertools import islice

from pykraft.lab.cluster import new_cluster_id
from pykraft.lab.errors import LabError
from pykraft.lab.facts import zookeeper_client
from pykraft.protocol.uuids import random_uuid, uuid_to_text

PARTITIONS_PER_TOPIC = 25
REPLICATION = 3
BROKERS = 3
MULTI_OPERATIONS = 400
MULTIS_IN_FLIGHT_MAX = 16
ANSWER_TIMEOUT_S = 60.0

_EMPTY_PATHS = [
    "/consumers",
    "/brokers",
    "/brokers/ids",
    "/brokers/topics",
    "/brokers/seqid",
    "/config",
    "/config/changes",
    "/config/topics",
    "/config/clients",
    "/config/users",
    "/config/brokers",
    "/config/ips",
    "/admin",
    "/admin/delete_topics",
    "/isr_change_notification",
    "/log_dir_event_notification",
    "/cluster",
]

Nodes = Iterator[tuple[str, bytes]]


def compact(content: object) -> bytes:
    return json.dumps(content, separators=(",", ":")).encode()


def of_empty_cluster(cluster_id: str, brokers: int) -> Nodes:
    """Yield the path and data of each znode of a cluster without topics, parents first."""
    yield from ((path, b"") for path in _EMPTY_PATHS)
    yield "/cluster/id", compact({"version": "1", "id": cluster_id})
    yield "/controller_epoch", b"1"
    block = {"version": 1, "broker": 0, "block_start": "0", "block_end": "999"}
    yield "/latest_producer_id_block", compact(block)
    for broker in range(brokers):
        yield f"/brokers/ids/{broker}", registration(9092 + broker)


def nodes(partitions: int, cluster_id: str) -> Nodes:
    """Yield the path and data of each znode of a three-broker cluster, parents first.

    Its topics have up to 25 partitions and one config each.
    """
    rng = random.Random(partitions)
    yield from of_empty_cluster(cluster_id, BROKERS)
    for first in range(0, partitions, PARTITIONS_PER_TOPIC):
        count = min(PARTITIONS_PER_TOPIC, partitions - first)
        assignment = [[(partition + step) % BROKERS for step in range(REPLICATION)] for partition in range(count)]
        name = f"bench-{first // PARTITIONS_PER_TOPIC:05}"
        yield from of_topic(name, uuid_to_text(random_uuid(rng)), assignment, {"retention.ms": "86400000"})


def registration(port: int) -> bytes:
    """Return the data of the registration znode for a broker that listens on this port."""
    return compact(
        {
            "version": 5,
            "host": "127.0.0.1",
            "port": port,
            "jmx_port": -1,
            "timestamp": "1700000000000",
            "endpoints": [f"PLAINTEXT://127.0.0.1:{port}"],
            "listener_security_protocol_map": {"PLAINTEXT": "PLAINTEXT"},
            "features": {},
        }
    )


def of_topic(name: str, topic_id: str, assignment: list[list[int]], configs: dict[str, str]) -> Nodes:
    """The znodes of a topic. `assignment` has the replicas of each partition."""
    replicas = {str(partition): assigned for partition, assigned in enumerate(assignment)}
    root = f"/brokers/topics/{name}"
    yield (
        root,
        compact(
            {
                "version": 3,
                "topic_id": topic_id,
                "partitions": replicas,
                "adding_replicas": {},
                "removing_replicas": {},
            }
        ),
    )
    yield f"{root}/partitions", b""
    for partition, assigned in replicas.items():
        yield f"{root}/partitions/{partition}", b""
        state = {"controller_epoch": 1, "leader": assigned[0], "version": 1, "leader_epoch": 0, "isr": assigned}
        yield f"{root}/partitions/{partition}/state", compact(state)
    yield f"/config/topics/{name}", compact({"version": 1, "config": configs})


def load(connect: str, partitions: int) -> str:
    """Write a generated cluster into the empty ZooKeeper at HOST:PORT, and return its cluster id. Raises LabError."""
    cluster_id = new_cluster_id()
    write(connect, nodes(partitions, cluster_id))
    return cluster_id


def write(connect: str, source: Nodes) -> None:
    """Create znodes in the ZooKeeper at HOST:PORT, in batched transactions. Raises LabError if one exists."""
    client = zookeeper_client(connect)
    client.start(timeout=ANSWER_TIMEOUT_S)
    try:
        in_flight: deque[object] = deque()
        while operations := list(islice(source, MULTI_OPERATIONS)):
            multi = client.transaction()
            for path, data in operations:
                multi.create(path, data)
            in_flight.append(multi.commit_async())
            if len(in_flight) >= MULTIS_IN_FLIGHT_MAX:
                _check(in_flight.popleft())
        while in_flight:
            _check(in_flight.popleft())
    finally:
        client.stop()
        client.close()


def _check(pending: object) -> None:
    results = pending.get(timeout=ANSWER_TIMEOUT_S)  # type: ignore[attr-defined]  # kazoo's IAsyncResult, untyped
    failed = [result for result in results if isinstance(result, Exception)]
    if failed:
        raise LabError(f"the tree could not be written: {failed[0]!r}")
