"""Z-UMR: how a ZooKeeper-mode broker applies UpdateMetadata, as its clients see it."""

from __future__ import annotations

from typing import Final

from pykraft.conformance.broker import forwarding, metadata
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Group, Level, expect, on
from pykraft.conformance.zk_broker.target import ZkBroker
from pykraft.migration.propagator import RequestType
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataRequestData

GROUP: Final = Group[ZkBroker]("Z-UMR", "UpdateMetadata")


@GROUP.case(
    "Z-UMR-01", Level.MUST, "the broker forwards CreateTopics once the KRaft controller has taken over",
    source="ZkMetadataCache.updateMetadata", mutant=on("Envelope", drop=True),
)  # fmt: skip
async def forwards(broker: ZkBroker) -> None:
    await broker.serving()
    await forwarding.create_topic(broker)


@GROUP.case(
    "Z-UMR-02", Level.MUST, "the broker rejects UpdateMetadata with a stale BrokerEpoch or ControllerEpoch",
    source="KafkaApis.handleUpdateMetadataRequest; ReplicaManager.maybeUpdateMetadataCache",
    mutant=on("UpdateMetadata", change={"error_code": "NONE"}),
)  # fmt: skip
async def stale(broker: ZkBroker) -> None:
    await broker.serving()
    await broker.expect_stale_epochs_rejected(UpdateMetadataRequestData())


GROUP.case(
    "Z-UMR-04", Level.MUST, "Metadata lists the LiveBrokers of the latest UpdateMetadata",
    source="ZkMetadataCache.updateMetadata", mutant=on("UpdateMetadata", change_request={"live_brokers": []}),
)(metadata.live_brokers)  # fmt: skip

GROUP.case(
    "Z-UMR-05", Level.MUST, "the broker removes a deleted topic, and a recreated topic starts at offset 0",
    source="LeaderAndIsr.LeaderDuringDelete",
    mutant=on("UpdateMetadata", change_request={"topic_states": []}),
)(metadata.deleted)  # fmt: skip


@GROUP.case(
    "Z-UMR-06", Level.KAFKA, "the broker removes the topics that a full UpdateMetadata omits",
    source="ZkMetadataCache.transformKRaftControllerFullMetadataRequest; KAFKA-15799", since="3.7",
    mutant=on("UpdateMetadata", change_request={"type": 1}),
)  # fmt: skip
async def full(broker: ZkBroker) -> None:
    await broker.serving()
    topic = await Topic.create(broker)
    await topic.shown(leader_id=broker.id)
    live = broker.requests.sent("UpdateMetadata")[-1].message.live_brokers
    response = await broker.command(UpdateMetadataRequestData(type=RequestType.FULL, live_brokers=live))
    expect(response, error_code=ErrorCode.NONE)
    expect(await topic.metadata(), error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
