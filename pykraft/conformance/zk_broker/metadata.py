"""Z-UMR: how a ZooKeeper-mode broker applies UpdateMetadata, as its clients see it."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from pykraft.conformance.broker import forwarding, metadata
from pykraft.conformance.broker.cluster import PEER_ID
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Group, Level, expect, on
from pykraft.conformance.zk_broker.target import ZkBroker
from pykraft.journal.request import Request
from pykraft.migration.propagator import LEADER_DURING_DELETE, RequestType
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataRequestData

GROUP: Final = Group[ZkBroker]("Z-UMR", "UpdateMetadata")


@GROUP.case(
    "Z-UMR-01", Level.MUST, "the broker forwards CreateTopics once the KRaft controller has taken over",
    rule="After an UpdateMetadata from a KRaft controller, a ZooKeeper-mode broker must forward CreateTopics to that "
    "controller.",
    apis="CreateTopics",
    source="ZkMetadataCache.updateMetadata",
    mutant=on("Envelope", drop=True), symptom="CreateTopics v",
)  # fmt: skip
async def forwards(broker: ZkBroker) -> None:
    await broker.serving()
    await forwarding.create_topic(broker)


@GROUP.case(
    "Z-UMR-02", Level.MUST, "the broker rejects UpdateMetadata with a stale BrokerEpoch or ControllerEpoch",
    rule="A ZooKeeper-mode broker must reject UpdateMetadata with STALE_BROKER_EPOCH for a BrokerEpoch below the epoch "
    "of its KRaft registration, and with STALE_CONTROLLER_EPOCH for a ControllerEpoch below the highest that it "
    "has seen.",
    apis="UpdateMetadata",
    source="KafkaApis.handleUpdateMetadataRequest; ReplicaManager.maybeUpdateMetadataCache",
    mutant=on("UpdateMetadata", change={"error_code": "NONE"}), symptom="stale BrokerEpoch",
)  # fmt: skip
async def stale(broker: ZkBroker) -> None:
    await broker.serving()
    await broker.expect_stale_epochs_rejected(UpdateMetadataRequestData())


def _keeps_the_peer(request: Request) -> None:
    live = request.message.live_brokers
    if live and all(each.id != PEER_ID for each in live):
        live.append(replace(live[0], id=PEER_ID))


def _ignores_deletions(request: Request) -> None:
    for topic in request.message.topic_states:
        topic.partition_states = [each for each in topic.partition_states if each.leader != LEADER_DURING_DELETE]


GROUP.case(
    "Z-UMR-04", Level.MUST, "Metadata lists the LiveBrokers of the latest UpdateMetadata",
    rule="A ZooKeeper-mode broker's Metadata responses must list exactly the LiveBrokers of the latest UpdateMetadata.",
    apis="Metadata",
    source="ZkMetadataCache.updateMetadata",
    mutant=on("UpdateMetadata", change_request=_keeps_the_peer), symptom="got [101, 102]",
)(metadata.live_brokers)  # fmt: skip

GROUP.case(
    "Z-UMR-05", Level.MUST, "the broker removes a deleted topic, and a recreated topic starts at offset 0",
    rule="When UpdateMetadata has leader -2 for a topic's partitions, a ZooKeeper-mode broker must treat the topic as "
    "unknown, and a new topic of the same name must begin at offset 0.",
    apis="Metadata v10+, Produce v3-12",
    source="ZkMetadataCache.updateMetadata",
    mutant=on("UpdateMetadata", change_request=_ignores_deletions), symptom="expected 3 UNKNOWN_TOPIC",
)(metadata.deleted)  # fmt: skip


@GROUP.case(
    "Z-UMR-06", Level.KAFKA, "the broker removes the topics that a full UpdateMetadata omits",
    rule="Kafka's ZooKeeper-mode broker forgets every topic that an UpdateMetadata of the type FULL from a KRaft "
    "controller omits.",
    apis="Metadata v10+, UpdateMetadata",
    source="ZkMetadataCache.transformKRaftControllerFullMetadataRequest; KAFKA-15799", since="3.7",
    mutant=on("UpdateMetadata", change_request={"type": 1}), symptom="expected 3 UNKNOWN_TOPIC",
)  # fmt: skip
async def full(broker: ZkBroker) -> None:
    await broker.serving()
    topic = await Topic.create(broker)
    await topic.shown(leader_id=broker.id)
    live = broker.requests.sent("UpdateMetadata")[-1].message.live_brokers
    response = await broker.command(UpdateMetadataRequestData(type=RequestType.FULL, live_brokers=live))
    expect(response, error_code=ErrorCode.NONE)
    expect(await topic.metadata(), error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
