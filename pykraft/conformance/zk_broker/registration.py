"""Z-REG: a ZooKeeper-mode broker before the KRaft controller takes over."""

from dataclasses import replace
from functools import partial
from typing import Any, Final
from uuid import uuid4

import trio
from msgspec import structs

from pykraft.conformance.broker.cluster import PEER_ID
from pykraft.conformance.broker.registration import metadata_version_ranges, registrations
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Group, Level, expect, on, require
from pykraft.conformance.waits import waiting_for
from pykraft.conformance.zk_broker.commands import Role, leader_and_isr, live_broker, stop_replica, update_metadata
from pykraft.conformance.zk_broker.target import ZkBroker
from pykraft.core.image.metadata_version import FEATURE_NAME
from pykraft.core.migration.propagator import EPOCH_DURING_DELETE, LEADER_DURING_DELETE
from pykraft.lab.ports import free_port
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_partitions_request import CreatePartitionsRequestData, CreatePartitionsTopic
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData
from pykraft.protocol.messages.init_producer_id_request import InitProducerIdRequestData
from pykraft.protocol.messages.list_partition_reassignments_request import ListPartitionReassignmentsRequestData
from pykraft.zookeeper import paths
from pykraft.zookeeper.ops import get_data

GROUP: Final = Group[ZkBroker]("Z-REG", "registration before the migration")


async def create_topic(broker: ZkBroker) -> Topic:
    """Wait until the unregistered broker accepts clients, and create a topic through it. Raises FailedError."""
    await broker.registering()
    with waiting_for("a connection to the listener of the broker's registration"):
        await broker.eventually(broker.client.connect, broker.starts.limit_s)
    return await broker.eventually(partial(Topic.create_as_client, broker, Topic.new_name(), 2))


@GROUP.case(
    "Z-REG-01",
    Level.MUST,
    "the broker registers with IsMigratingZkBroker and only its configured metadata.version",
    rule="A migrating ZooKeeper-mode broker must register with IsMigratingZkBroker, the cluster id from ZooKeeper, and "
    "its inter.broker.protocol.version as the only level of metadata.version.",
    source="BrokerLifecycleManagerTest.testSuccessfulRegistrationDuringMigration",
    mutant=on("BrokerRegistration", change_request={"is_migrating_zk_broker": False}),
    symptom="isMigratingZkBroker",
)
async def registration(broker: ZkBroker) -> None:
    level = int(broker.configured_level)
    for request in await registrations(broker):
        expect(request, cluster_id=broker.controller.cluster_id, is_migrating_zk_broker=True)
        ranges = metadata_version_ranges(request)
        with broker.depending_on("inter.broker.protocol.version"):
            require(
                ranges == [(level, level)], "BrokerRegistrationRequest.features", f"{FEATURE_NAME} {level} only", ranges
            )


@GROUP.case(
    "Z-REG-04",
    Level.KAFKA,
    "BrokerRegistration has LogDirs",
    rule="From 3.7 on, Kafka's ZooKeeper-mode broker has the ids of its log directories in the LogDirs of its "
    "registration.",
    source="KafkaServer.startup; KIP-858",
    since="3.7",
    mutant=on("BrokerRegistration", change_request={"log_dirs": []}),
    symptom="logDirs",
)
async def log_directories(broker: ZkBroker) -> None:
    require(
        (await broker.registering()).message.log_dirs,
        "BrokerRegistrationRequest.logDirs",
        "ids of log directories",
        "none",
    )


@GROUP.case(
    "Z-REG-02",
    Level.MUST,
    "the broker serves clients before the KRaft controller has accepted its registration",
    rule="A ZooKeeper-mode broker must serve Produce and Fetch while the KRaft controller has not accepted its "
    "registration.",
    apis="CreateTopics, Fetch v9-12, Produce v3-12",
    source="KafkaServer.startup",
    mutant=on("Produce", drop=True),
    symptom="Produce v",
)
async def serves(broker: ZkBroker) -> None:
    topic = await create_topic(broker)
    for partition in topic, replace(topic, index=1):
        await partition.accepts()
        await partition.expect_serving()
    # Kafka's controller responds with this error until it is ready to migrate.
    await broker.fired(broker.on("BrokerRegistration", error="BROKER_ID_NOT_REGISTERED"))
    await topic.expect_in_each_produce_version(ErrorCode.NONE)
    for response in await topic.fetch_in_each_version():
        expect(response, error_code=ErrorCode.NONE)
    await topic.expect_serving()


@GROUP.case(
    "Z-REG-03",
    Level.MUST,
    "before the migration the broker sends changes only to the ZooKeeper-mode controller",
    rule="Until a KRaft controller has taken over, a ZooKeeper-mode broker must not send it Envelope, AlterPartition "
    "or AllocateProducerIds.",
    apis="CreateTopics, Fetch v9-12",
    source="ZkMetadataCache.getControllerId; KAFKA-14304",
    mutant=on("CreateTopics", change={"topics": {"error_code": "NOT_CONTROLLER"}}),
    symptom="got 41 NOT_CONTROLLER",
)
async def own_controller(broker: ZkBroker) -> None:
    topic = await create_topic(broker)
    async with broker.if_possible():
        await broker.registered()
        await _cause_changes(broker, topic)
    requested = [each for each in ("Envelope", "AlterPartition", "AllocateProducerIds") if broker.requests.sent(each)]
    require(
        not requested,
        "requests to the KRaft controller",
        "no Envelope, AlterPartition or AllocateProducerIds",
        requested,
    )


async def _cause_changes(broker: ZkBroker, topic: Topic) -> None:
    """Send requests that could make the broker send Envelope, AlterPartition and AllocateProducerIds.

    The responses do not matter here.
    """
    send = broker.client.send_if_listed
    stored = await get_data(broker.zookeeper, paths.CONTROLLER_EPOCH)
    own = live_broker(broker.id, broker.incarnations[-1].message.listeners[0].port)
    live, invented = [own, live_broker(PEER_ID, free_port())], Topic(broker, Topic.new_name(), uuid4().bytes)

    async def as_own_controller(request: Any) -> None:
        epoch = int(stored.data or 0) if stored else 0
        await send(structs.replace(request, controller_id=broker.id, controller_epoch=epoch, broker_epoch=-1))

    await send(InitProducerIdRequestData(transactional_id=None, transaction_timeout_ms=60_000))
    await as_own_controller(leader_and_isr({invented: Role()}, live))
    await as_own_controller(update_metadata({invented: Role()}, live))
    await invented.fetch(replica_id=PEER_ID)  # A follower has caught up.
    await send(CreateTopicsRequestData([CreatableTopic(Topic.new_name(), 1, 1)], 5000, validate_only=True))
    await send(CreatePartitionsRequestData([CreatePartitionsTopic(topic.name, 3, None)], 5000, validate_only=True))
    await send(DeleteTopicsRequestData(timeout_ms=5000))
    await send(ListPartitionReassignmentsRequestData())
    await trio.sleep(broker.settings.quiet_s / 10)
    await as_own_controller(stop_replica({invented: (EPOCH_DURING_DELETE, True)}))
    await as_own_controller(update_metadata({invented: Role(leader=LEADER_DURING_DELETE)}, [own]))
