"""Generates the znodes for both cluster sizes of `tools/bench large`, and caches them as ZooKeeper data."""

import base64
import shutil
import time
from collections import Counter
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from pykraft.lab.cluster import Lab
from pykraft.protocol.uuids import random_uuid, uuid_to_text
from tools.benchmarks import tree
from tools.benchmarks.compare import progress, work_folder

CLUSTER_ID: Final = "bGFyZ2UtY2x1c3Rlci0wMQ"
TOPIC_PREFIX: Final = "payments.settlement.events-"
PARTITIONS_PER_TOPIC: Final = 3
ACLS_PER_RESOURCE: Final = 5
ZOOKEEPER_HEAP_MB: Final = 1024

_ACL_STORES: Final = ("/kafka-acl/Topic", "/kafka-acl/Group", "/kafka-acl-extended/prefixed/Topic")
_ACL_PARENTS: Final = (
    "/kafka-acl-changes",
    "/kafka-acl-extended-changes",
    "/kafka-acl",
    "/kafka-acl-extended",
    "/kafka-acl-extended/prefixed",
    *_ACL_STORES,
)
_KEY: Final = base64.b64encode(bytes(64)).decode()
_CREDENTIAL: Final = f"salt=c2FsdHNhbHRzYWx0c2FsdA==,stored_key={_KEY},server_key={_KEY},iterations=4096"


class Size(NamedTuple):
    """The size of a generated cluster. Each topic has three configs, and each user a SCRAM credential and a quota."""

    name: str
    brokers: int
    topics: int
    acls: int
    users: int
    kafka_heap_mb: int


SIZES: Final = {
    each.name: each
    for each in (Size("tenth", 10, 3_000, 5_000, 1_000, 1024), Size("large", 100, 30_000, 50_000, 10_000, 4096))
}


def topic_name(number: int) -> str:
    return f"{TOPIC_PREFIX}{number:05}"


def _assignments(size: Size) -> list[list[list[int]]]:
    """The replicas of each partition of each topic."""
    rng, brokers = Random(size.topics), range(size.brokers)
    return [[rng.sample(brokers, tree.REPLICATION) for _ in range(PARTITIONS_PER_TOPIC)] for _ in range(size.topics)]


def hosted_topics(size: Size) -> Counter[int]:
    """Return how many topics have a replica on each broker, by broker id."""
    return Counter(broker for topic in _assignments(size) for broker in set[int]().union(*topic))


def nodes(size: Size) -> tree.Nodes:
    """Yield the path and data of each znode of a cluster of this size, parents first."""
    rng = Random(0)
    yield from tree.of_empty_cluster(CLUSTER_ID, size.brokers)
    for number, assignment in enumerate(_assignments(size)):
        configs = {"retention.ms": str(86_400_000 + number), "cleanup.policy": "delete", "min.insync.replicas": "2"}
        yield from tree.of_topic(topic_name(number), uuid_to_text(random_uuid(rng)), assignment, configs)
    yield from ((path, b"") for path in _ACL_PARENTS)
    for number in range(size.acls // ACLS_PER_RESOURCE):
        entries = [
            {"principal": f"User:service-{user}", "permissionType": "Allow", "operation": "Read", "host": "*"}
            for user in range(number, number + ACLS_PER_RESOURCE)
        ]
        store = _ACL_STORES[number % len(_ACL_STORES)]
        yield f"{store}/{topic_name(number)}", tree.compact({"version": 1, "acls": entries})
    for number in range(size.users):
        config = {"SCRAM-SHA-512": _CREDENTIAL, "producer_byte_rate": "1048576"}
        yield f"/config/users/service-{number}", tree.compact({"version": 1, "config": config})


def cached_zookeeper(cache: Path, size: Size, version: str) -> Path:
    """Return a cached ZooKeeper data directory with the znodes of a cluster of this size.

    If it is missing, create it with the ZooKeeper that ships with Kafka `version`.
    """
    directory = cache / f"zookeeper-{version}-{size.brokers}-{size.topics}-{size.acls}-{size.users}"
    if not directory.exists():
        begun_s = time.monotonic()
        with work_folder() as work_directory, Lab(work_directory, version) as lab:
            zookeeper = lab.zookeeper(heap_mb=ZOOKEEPER_HEAP_MB)
            tree.write(zookeeper.address, nodes(size))
            zookeeper.stop()
            unfinished = directory.with_name(f"{directory.name}.part")
            shutil.rmtree(unfinished, ignore_errors=True)
            shutil.copytree(zookeeper.folder / "data", unfinished)
            unfinished.rename(directory)
        progress(f"{size.name}: written into a ZooKeeper in {time.monotonic() - begun_s:.0f} s, kept in {directory}")
    return directory
