"""Z-UMR: how a ZooKeeper-mode broker applies UpdateMetadata, as its clients see it."""

from collections.abc import Mapping, Sequence
from typing import Any, Final
from uuid import uuid4

from msgspec.structs import replace

from pykraft.conformance.broker import forwarding, metadata
from pykraft.conformance.broker.cluster import PEER_ID
from pykraft.conformance.broker.target import BrokerStage
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Group, Level, defect, expect, labelled, on, require, setting_up
from pykraft.conformance.zk_broker.commands import (
    LEADER_EPOCH,
    Role,
    expect_newer_epochs_applied,
    expect_stale_epochs_rejected,
    following,
    live_broker,
    update_metadata,
)
from pykraft.conformance.zk_broker.registration import create_topic
from pykraft.conformance.zk_broker.target import ZkBroker
from pykraft.core.migration.propagator import LEADER_DURING_DELETE, RequestType
from pykraft.journal.request import Request
from pykraft.lab.ports import free_port
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataBroker, UpdateMetadataRequestData

GROUP: Final = Group[ZkBroker]("Z-UMR", "UpdateMetadata")

INVENTED_ID: Final = 110


@GROUP.case(
    "Z-UMR-01",
    Level.MUST,
    "the broker forwards CreateTopics once the KRaft controller has taken over",
    rule="After an UpdateMetadata from a KRaft controller, a ZooKeeper-mode broker must forward CreateTopics to that "
    "controller.",
    apis="CreateTopics",
    source="ZkMetadataCache.updateMetadata",
    mutant=on("Envelope", drop=True),
    symptom="CreateTopics v",
)
async def forwards(broker: ZkBroker) -> None:
    if broker.stage is not BrokerStage.SERVING:
        async with broker.if_possible():
            await create_topic(broker)  # The broker has handled this API itself before.
    await broker.serving()
    await broker.until(lambda: broker.requests.sent("UpdateMetadata")[0].answer, "a response to UpdateMetadata")
    await forwarding.expect_forwarded(broker)
    await forwarding.expect_each_version_forwarded(broker)
    await forwarding.expect_forwarded(broker, await broker.client.connect())


@GROUP.case(
    "Z-UMR-02",
    Level.MUST,
    "the broker rejects UpdateMetadata with a stale BrokerEpoch or ControllerEpoch",
    rule="A ZooKeeper-mode broker must reject UpdateMetadata with STALE_BROKER_EPOCH for a BrokerEpoch below the epoch "
    "of its KRaft registration, and with STALE_CONTROLLER_EPOCH for a ControllerEpoch below the highest that it "
    "has seen.",
    apis="LeaderAndIsr, Metadata v10+, StopReplica, UpdateMetadata",
    source="KafkaApis.handleUpdateMetadataRequest; ReplicaManager.maybeUpdateMetadataCache",
    mutant=on("UpdateMetadata", change={"error_code": "NONE"}),
    symptom="stale BrokerEpoch",
)
async def stale(broker: ZkBroker) -> None:
    async def unchanged() -> None:
        expect(await topic.partition(), leader_id=broker.id)
        listed = [node.node_id for node in (await broker.client.send(MetadataRequestData())).brokers]
        require(INVENTED_ID not in listed, "MetadataResponse.brokers", f"no broker {INVENTED_ID}", listed)

    topic = await _settled(broker)
    live = broker.live_brokers
    request = update_metadata({topic: following(LEADER_EPOCH)}, [*live, live_broker(INVENTED_ID, free_port())])
    variants = request, replace(request, type=RequestType.FULL), replace(request, topic_states=[])
    await expect_stale_epochs_rejected(broker, *variants, unchanged=unchanged)


@GROUP.case(
    "Z-UMR-07",
    Level.MUST,
    "the broker applies UpdateMetadata with a higher BrokerEpoch or ControllerEpoch",
    rule="A ZooKeeper-mode broker must apply an UpdateMetadata whose BrokerEpoch or ControllerEpoch is higher than "
    "the one that it knows, because the controller can learn of a new epoch before the broker does.",
    apis="Metadata v10+, UpdateMetadata",
    source="ZkBrokerEpochManager.isBrokerEpochStale; KAFKA-9839",
    mutant=defect("rejects_newer_broker_epochs"),
    symptom="BrokerEpoch above its own",
)
async def newer(broker: ZkBroker) -> None:
    async def change(leader_epoch: int) -> UpdateMetadataRequestData:
        return update_metadata({topic: role(leader_epoch)}, broker.live_brokers)

    def role(leader_epoch: int) -> Role:
        return Role(leader_epoch, replicas=[broker.id, INVENTED_ID + leader_epoch], partition_epoch=leader_epoch)

    with setting_up("creating a topic"):
        topic = await _settled(broker)
    await expect_newer_epochs_applied(broker, change, lambda epoch: topic.shown(replica_nodes=role(epoch).replicas))


@GROUP.case(
    "Z-UMR-08",
    Level.SHOULD,
    "Metadata has the partition state of the latest UpdateMetadata",
    rule="A ZooKeeper-mode broker's Metadata responses should have the leader epoch, the replicas in their order and "
    "the ISR from an UpdateMetadata with a higher or the same LeaderEpoch, and from one with a lower "
    "LeaderEpoch and a new topic id. The topic's other partitions should stay as they are while its id does.",
    apis="Metadata v10+, UpdateMetadata",
    source="ZkMetadataCache.updateMetadata",
    mutant=on("UpdateMetadata", change_request={"topic_states": {"partition_states": {"leader_epoch": 0}}}),
    symptom="higher LeaderEpoch",
)
async def leader_epochs(broker: ZkBroker) -> None:
    async def expect_shown(label: str, partition: Topic, role: Role) -> None:
        request = update_metadata({partition: role}, broker.live_brokers)
        with labelled(label):
            expect(await broker.command(request), error_code=ErrorCode.NONE)
            await partition.shown(
                leader_epoch=role.leader_epoch, replica_nodes=list(role.replicas), isr_nodes=sorted(role.isr)
            )

    with setting_up("creating a topic"):
        await broker.serving()
        topic, untouched = await Topic.create_several(broker, [[PEER_ID]] * 2)
        await untouched.shown()
    await expect_shown("higher LeaderEpoch", topic, Role())
    await expect_shown("same LeaderEpoch", topic, Role(isr=[broker.id, PEER_ID], partition_epoch=4))
    expect(await untouched.partition(), leader_id=PEER_ID)
    await expect_shown("lower LeaderEpoch of a new topic", Topic(broker, topic.name, uuid4().bytes), Role(0))


async def _settled(broker: ZkBroker) -> Topic:
    """Create a topic and return it once the broker's Metadata has it, so that no UpdateMetadata is still in flight."""
    await broker.serving()
    topic = await Topic.create(broker)
    await topic.shown(leader_id=broker.id)
    return topic


async def _expect_brokers(broker: ZkBroker, live: Sequence[UpdateMetadataBroker]) -> None:
    wanted = sorted(f"{node.id}@{node.endpoints[0].host}:{node.endpoints[0].port} rack {node.rack}" for node in live)
    responses = await broker.client.in_each_version(MetadataRequestData(topics=[]), 1)
    for response in *responses, await broker.client.send(MetadataRequestData(topics=None)):
        shown = sorted(f"{node.node_id}@{node.host}:{node.port} rack {node.rack}" for node in response.brokers)
        require(shown == wanted, "MetadataResponse.brokers", wanted, shown)


def keeps_the_peer(request: Request) -> None:
    """Change an UpdateMetadata as a broker would read it that never notices that the peer broker is offline."""
    live = request.message.live_brokers
    if live and all(each.id != PEER_ID for each in live):
        live.append(replace(live[0], id=PEER_ID))


def _ignores_deletions(request: Request) -> None:
    for topic in request.message.topic_states:
        topic.partition_states = [each for each in topic.partition_states if each.leader != LEADER_DURING_DELETE]


@GROUP.case(
    "Z-UMR-04",
    Level.MUST,
    "Metadata lists the LiveBrokers of the latest UpdateMetadata",
    rule="A ZooKeeper-mode broker's Metadata responses must list exactly the LiveBrokers of the latest UpdateMetadata.",
    apis="Metadata v10+, UpdateMetadata",
    source="ZkMetadataCache.updateMetadata",
    mutant=on("UpdateMetadata", change_request=keeps_the_peer),
    symptom="got [101, 102]",
)
async def live_brokers(broker: ZkBroker) -> None:
    async def expect_listed(live: list[UpdateMetadataBroker], roles: Mapping[Topic, Role], **fields: object) -> None:
        expect(await broker.command(update_metadata(roles, live), **fields), error_code=ErrorCode.NONE)
        await _expect_brokers(broker, live)

    await metadata.live_brokers(broker)
    topic = await _settled(broker)
    actual = broker.live_brokers
    first, second, third = (live_broker(INVENTED_ID + number, free_port(), f"rack-{number}") for number in range(3))
    hosted = {topic: Role(leader=first.id, replicas=[first.id, broker.id], isr=[first.id])}
    await expect_listed([first, *actual, second], hosted)
    await expect_listed([third, *actual, second], {})  # The same number, and without a partition's leader.
    await expect_listed([third, *actual, live_broker(second.id, free_port())], {})
    await expect_listed([first, third], hosted)
    await expect_listed(actual, hosted, type=RequestType.FULL)


@GROUP.case(
    "Z-UMR-05",
    Level.MUST,
    "the broker removes a deleted topic, and a recreated topic starts at offset 0",
    rule="When UpdateMetadata has leader -2 for a topic's partitions, a ZooKeeper-mode broker must treat the topic as "
    "unknown. Once StopReplica has deleted their replicas too, a new topic of the same name must begin at offset 0.",
    apis="Metadata v10+, Produce v3-12, UpdateMetadata",
    source="ZkMetadataCache.updateMetadata; ReplicaManager.stopReplicas",
    mutant=on("UpdateMetadata", change_request=_ignores_deletions),
    symptom="expected 3 UNKNOWN_TOPIC",
)
async def deleted(broker: ZkBroker) -> None:
    await broker.serving()
    partitions = await metadata.deleted_and_recreated(broker)
    kept = await _settled(broker)
    # No StopReplica comes with this request.
    roles = {kept: Role()} | dict.fromkeys(partitions, Role(0, LEADER_DURING_DELETE))
    expect(await broker.command(update_metadata(roles, broker.live_brokers)), error_code=ErrorCode.NONE)
    await metadata.expect_deleted(partitions)
    await kept.partition()


def _blames_the_listener(_: Request, response: Any) -> None:
    for partition in (each for topic in response.topics for each in topic.partitions):
        if partition.error_code == ErrorCode.LEADER_NOT_AVAILABLE:
            partition.error_code = ErrorCode.LISTENER_NOT_FOUND


GROUP.case(
    "Z-UMR-09",
    Level.MUST,
    "Metadata has LEADER_NOT_AVAILABLE for a leaderless partition only",
    rule="A ZooKeeper-mode broker's Metadata responses must have leader -1 and LEADER_NOT_AVAILABLE for a partition "
    "without a leader, and no error for the other partitions.",
    apis="Metadata v10+",
    source="ZkMetadataCache.getPartitionMetadata; KAFKA-10312",
    mutant=on("Metadata", change=_blames_the_listener),
    symptom="expected 5 LEADER_NOT_AVAILABLE",
)(metadata.no_leader)


@GROUP.case(
    "Z-UMR-06",
    Level.KAFKA,
    "the broker removes the topics that a full UpdateMetadata omits",
    rule="Kafka's ZooKeeper-mode broker forgets every topic that an UpdateMetadata of the type FULL from a KRaft "
    "controller omits.",
    apis="Metadata v10+, UpdateMetadata",
    source="ZkMetadataCache.transformKRaftControllerFullMetadataRequest; KAFKA-15799",
    since="3.7",
    mutant=on("UpdateMetadata", change_request={"type": 1}),
    symptom="expected 3 UNKNOWN_TOPIC",
)
async def full(broker: ZkBroker) -> None:
    topic = await _settled(broker)
    response = await broker.command(UpdateMetadataRequestData(type=RequestType.FULL, live_brokers=broker.live_brokers))
    expect(response, error_code=ErrorCode.NONE)
    expect(await topic.metadata(), error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
