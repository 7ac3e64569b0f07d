"""Starts or fills the clusters on which the tests use stored samples."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

from pykraft.protocol.messages import broker_registration_request as registration
from pykraft.protocol.messages import create_topics_request as topics
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.testing import cluster, kafka_migration
from tests.support.command import DEADLINE_S
from tests.support.raw_request import send_request
from tests.support.waiting import until

CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
TRIMMING = {"metadata.log.max.snapshot.interval.ms": 200, "metadata.max.retention.bytes": 1}


def create_topic(address: str) -> None:
    """Register broker 7 and create the topic `orders`."""
    features = [registration.Feature("metadata.version", 1, 21), registration.Feature("kraft.version", 0, 1)]
    broker = registration.BrokerRegistrationRequestData(
        7, CLUSTER_ID, b"i" * 16, [registration.Listener("PLAINTEXT", "broker", 9092)], features, log_dirs=[b"d" * 16]
    )
    epoch = send_request(address, broker, 4).broker_epoch
    send_request(address, BrokerHeartbeatRequestData(7, epoch, epoch), 1)
    topic = topics.CreatableTopic("orders", 2, 1, configs=[topics.CreatableTopicConfig("retention.ms", "1000")])
    create = topics.CreateTopicsRequestData([topic], 10_000)
    assert any(
        send_request(address, create, 7).topics[0].error_code == 0 for _ in range(2)
    )  # The fault plan rejects one.


def rehearsal_arguments(dump: Path, directory: Path) -> list[object]:
    """Return the arguments that rehearse a migration's first stage on a ZooKeeper dump.

    The dump is copied without ACLs and delegation tokens, which would need further settings.
    """
    tree = json.loads(dump.read_text())
    kept = {path: node for path, node in tree.items() if not path.startswith(("/kafka-acl", "/delegation_token"))}
    (directory / "dump.json").write_text(json.dumps(kept))
    return ["--dump", directory / "dump.json", "--until", "quorum", "--timeout", DEADLINE_S]


@contextmanager
def trimmed_migration() -> Iterator[Any]:
    """Yield a simulated migration in dual write, whose controller has trimmed the creation of a topic."""
    with (
        patch("pykraft.server.snapshots.CLEAN_INTERVAL_MS", 20),
        kafka_migration(simulated=True, controller_settings=TRIMMING) as m,
    ):
        m.advance("dual-write")
        m.controller.create_topic("orders", partitions=2, replication_factor=2)
        offset, (directory,) = m.controller.read(lambda image: image.offset), m.controllers.log_dirs

        def is_trimmed() -> bool:
            return min((int(each.name[:20]) for each in directory.glob("*/0*.checkpoint")), default=0) > offset + 1

        until(is_trimmed, "the controller trims its log", deadline_s=DEADLINE_S)
        yield m


@contextmanager
def failing_run():
    """Run a cluster that closes the connection at each DescribeCluster, and yield a command line that tests it."""
    with cluster(brokers=1, broker_session_timeout_ms=600_000) as c:
        c.on("DescribeCluster", close=True, times=None)
        target = ("--bootstrap-server", c.bootstrap_servers, "--timeout", DEADLINE_S, "--settle-time", 0.1)
        yield "conformance", "endpoint", *target, "--duration", 0, "--case", "E-TOP"
