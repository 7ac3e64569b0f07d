"""Helpers for tests that run a real broker against a pykraft controller in the test's own process."""

from typing import Any

from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import PartitionRegistration
from pykraft.lab import jars
from pykraft.lab.cluster import Lab, Node
from pykraft.protocol import api
from pykraft.testing import Controller

DEADLINE_S = 60.0
CONTROLLER_ID = 3000
TOPIC = "orders"
LEVELS = {version: Release.from_text(jars.release(version)).metadata_versions[-1] for version in api.releases()}
"""The highest metadata.version of each release of Kafka."""
NIGHTLY_ONLY = frozenset({"4.2.2", "4.3.2"})
"""Further releases on which tests/toolkit/log/test_kafka_tools.py runs with PYKRAFT_PROFILE=nightly."""


def partitions(c: Controller, name: str = TOPIC) -> dict[int, PartitionRegistration]:
    def find(image: MetadataImage) -> dict[int, PartitionRegistration]:
        topic = image.topics_by_name.get(name)
        return {} if topic is None else dict(topic.partitions)

    return c.read(find)


def start_broker(
    lab: Lab, c: Controller, version: str, config: dict[str, Any], *, dynamic_quorum: bool = False
) -> Node:
    jars.ensure(version)
    broker = lab.kraft_broker(
        1,
        c.cluster_id,
        c.address if dynamic_quorum else f"{CONTROLLER_ID}@{c.address}",
        version=version,
        dynamic_quorum=dynamic_quorum,
        extra={"broker.heartbeat.interval.ms": 500, "replica.high.watermark.checkpoint.interval.ms": 500} | config,
    )
    c.wait_event("broker_unfenced", broker_id=1, timeout_s=DEADLINE_S)
    return broker
