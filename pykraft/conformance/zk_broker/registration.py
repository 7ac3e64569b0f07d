"""Z-REG: a ZooKeeper-mode broker before the KRaft controller takes over."""

from __future__ import annotations

from functools import partial
from typing import Final

from pykraft.conformance.broker.registration import metadata_version_ranges
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Group, Level, expect, on, require
from pykraft.conformance.zk_broker.target import ZkBroker
from pykraft.image.metadata_version import FEATURE_NAME

GROUP: Final = Group[ZkBroker]("Z-REG", "registration before the migration")


async def create_topic(broker: ZkBroker) -> Topic:
    """Wait until the unregistered broker accepts clients, and create a topic through it. Raises FailedError."""
    await broker.registering()
    await broker.eventually(broker.client.connect, broker.settings.start_timeout_s)
    return await broker.eventually(partial(Topic.create_as_client, broker, Topic.new_name()))


@GROUP.case(
    "Z-REG-01", Level.MUST, "the broker registers with IsMigratingZkBroker and only its configured metadata.version",
    rule="A migrating ZooKeeper-mode broker must register with IsMigratingZkBroker, the cluster id from ZooKeeper, and "
    "its inter.broker.protocol.version as the only level of metadata.version.",
    source="BrokerLifecycleManagerTest.testSuccessfulRegistrationDuringMigration",
    mutant=on("BrokerRegistration", change_request={"is_migrating_zk_broker": False}), symptom="isMigratingZkBroker",
)  # fmt: skip
async def registration(broker: ZkBroker) -> None:
    request = (await broker.registering()).message
    expect(request, cluster_id=broker.controller.cluster_id, is_migrating_zk_broker=True)
    level = int(await broker.controller.read(lambda image: image.metadata_version))
    ranges = metadata_version_ranges(request)
    require(ranges == [(level, level)], "BrokerRegistrationRequest.features", f"{FEATURE_NAME} {level} only", ranges)


@GROUP.case(
    "Z-REG-04", Level.KAFKA, "BrokerRegistration has LogDirs",
    rule="From 3.7 on, Kafka's ZooKeeper-mode broker has the ids of its log directories in the LogDirs of its "
    "registration.",
    source="KafkaServer.startup; KIP-858", since="3.7",
    mutant=on("BrokerRegistration", change_request={"log_dirs": []}), symptom="logDirs",
)  # fmt: skip
async def log_directories(broker: ZkBroker) -> None:
    require(
        (await broker.registering()).message.log_dirs,
        "BrokerRegistrationRequest.logDirs",
        "ids of log directories",
        "none",
    )


@GROUP.case(
    "Z-REG-02", Level.MUST, "the broker serves clients before the KRaft controller has accepted its registration",
    rule="A ZooKeeper-mode broker must serve Produce and Fetch while the KRaft controller has not accepted its "
    "registration.",
    apis="CreateTopics, Fetch v9-12, Produce v3-12",
    source="KafkaServer.startup",
    mutant=on("Produce", drop=True), symptom="Produce v",
)  # fmt: skip
async def serves(broker: ZkBroker) -> None:
    topic = await create_topic(broker)
    await topic.has(await topic.accepts(b"a record"), b"a record")


@GROUP.case(
    "Z-REG-03", Level.MUST, "before the migration the broker sends changes only to the ZooKeeper-mode controller",
    rule="Until a KRaft controller has taken over, a ZooKeeper-mode broker must not send it Envelope, AlterPartition "
    "or AllocateProducerIds.",
    apis="CreateTopics",
    source="ZkMetadataCache.getControllerId; KAFKA-14304",
    mutant=on("CreateTopics", change={"topics": {"error_code": "NOT_CONTROLLER"}}), symptom="got 41 NOT_CONTROLLER",
)  # fmt: skip
async def own_controller(broker: ZkBroker) -> None:
    await create_topic(broker)
    requested = [each for each in ("Envelope", "AlterPartition", "AllocateProducerIds") if broker.requests.sent(each)]
    require(
        not requested,
        "requests to the KRaft controller",
        "no Envelope, AlterPartition or AllocateProducerIds",
        requested,
    )
