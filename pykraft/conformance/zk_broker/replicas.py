"""Z-LSR: how a ZooKeeper-mode broker applies LeaderAndIsr."""

from __future__ import annotations

from typing import Any, Final

from pykraft.conformance.broker import metadata
from pykraft.conformance.broker.cluster import PEER_ID
from pykraft.conformance.broker.target import NODE_ID
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Group, Level, expect, expect_errors, on, one_of, only, setting_up
from pykraft.conformance.zk_broker.target import ZkBroker
from pykraft.journal.request import Request
from pykraft.migration.propagator import RequestType
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.leader_and_isr_request import LeaderAndIsrRequestData
from pykraft.protocol.uuids import Uuid

GROUP: Final = Group[ZkBroker]("Z-LSR", "LeaderAndIsr")

LEADER_EPOCH: Final = 5
ANOTHER_ID: Final[Uuid] = bytes(15) + b"\x7f"


async def led(broker: ZkBroker) -> Topic:
    """Create a topic that the broker leads in leader epoch LEADER_EPOCH. Raises FailedError."""
    await broker.serving()
    topic = await Topic.create(broker)
    with setting_up("making the broker a leader"):
        await topic.accepts()
        error = await partition_error(broker, await broker.leader_and_isr(topic, leader_epoch=LEADER_EPOCH))
        expect_errors({"newer LeaderEpoch": ErrorCode.NONE}, {"newer LeaderEpoch": error})
    return topic


async def partition_error(broker: ZkBroker, request: LeaderAndIsrRequestData) -> int:
    """Send the request and return the error code of its only partition. Raises FailedError."""
    error = await broker.command(request)
    expect(error, error_code=ErrorCode.NONE)
    return int(only(only(error.topics).partition_errors).error_code)


GROUP.case(
    "Z-LSR-01", Level.MUST, "the leader of a new partition serves Metadata, Produce and Fetch for it",
    rule="When LeaderAndIsr makes a ZooKeeper-mode broker the leader of a new partition, the broker must accept "
    "Produce for it and return the records in Fetch.",
    apis="Fetch v9-12, Metadata v10+, Produce v3-12",
    source="ReplicaManager.becomeLeaderOrFollower",
    mutant=on("LeaderAndIsr", change_request={"topic_states": []}), symptom="got 3 UNKNOWN_TOPIC",
)(metadata.leader)  # fmt: skip

GROUP.case(
    "Z-LSR-02", Level.MUST, "after a leader change the broker rejects Produce and fetches from the new leader",
    rule="When LeaderAndIsr names another leader, a ZooKeeper-mode broker must reject Produce with "
    "NOT_LEADER_OR_FOLLOWER, and fetch from the new leader with the new leader epoch.",
    apis="Metadata v10+, Produce v3-12",
    source="ReplicaManager.makeFollowers; KAFKA-14656",
    mutant=on("LeaderAndIsr", change_request={"topic_states": {"partition_states": {"leader": NODE_ID}}}),
    symptom="expected 6 NOT_LEADER",
)(metadata.follower)  # fmt: skip


@GROUP.case(
    "Z-LSR-03", Level.MUST, "LeaderAndIsr with a stale LeaderEpoch gets STALE_CONTROLLER_EPOCH for the partition",
    rule="A ZooKeeper-mode broker must reject a partition state of LeaderAndIsr whose LeaderEpoch is lower than its "
    "own with STALE_CONTROLLER_EPOCH for the partition, and keep its role.",
    apis="LeaderAndIsr, Produce v3-12",
    source="ReplicaManager.becomeLeaderOrFollower",
    mutant=on("LeaderAndIsr", change={"topics": {"partition_errors": {"error_code": "NONE"}}}),
    symptom="stale LeaderEpoch",
)  # fmt: skip
async def earlier_leader(broker: ZkBroker) -> None:
    topic = await led(broker)
    request = await broker.leader_and_isr(topic, leader_epoch=LEADER_EPOCH - 1)
    error = await partition_error(broker, request)
    expect_errors({"stale LeaderEpoch": ErrorCode.STALE_CONTROLLER_EPOCH}, {"stale LeaderEpoch": error})
    await topic.accepts()


def _rejects_new_replicas(request: Request, response: Any) -> None:
    if any(PEER_ID in each.replicas for topic in request.message.topic_states for each in topic.partition_states):
        for partition in (each for topic in response.topics for each in topic.partition_errors):
            partition.error_code = ErrorCode.STALE_CONTROLLER_EPOCH


@GROUP.case(
    "Z-LSR-04", Level.KAFKA, "LeaderAndIsr with new replicas and the same LeaderEpoch is accepted",
    rule="Kafka's ZooKeeper-mode broker accepts a partition state of LeaderAndIsr with the same LeaderEpoch and other "
    "replicas, as a KRaft controller sends it for a reassignment.",
    apis="LeaderAndIsr, Produce v3-12",
    source="ReplicaManager.becomeLeaderOrFollower; KAFKA-16121", since="3.7",
    mutant=on("LeaderAndIsr", change=_rejects_new_replicas), symptom="same LeaderEpoch",
)  # fmt: skip
async def same_epoch(broker: ZkBroker) -> None:
    topic = await led(broker)
    replicas = [broker.id, PEER_ID]
    request = await broker.leader_and_isr(topic, leader_epoch=LEADER_EPOCH, partition_epoch=1, replicas=replicas)
    expect_errors({"same LeaderEpoch": ErrorCode.NONE}, {"same LeaderEpoch": await partition_error(broker, request)})


@GROUP.case(
    "Z-LSR-05", Level.MUST, "LeaderAndIsr with another id for a known topic gets INCONSISTENT_TOPIC_ID",
    rule="A ZooKeeper-mode broker must reject a partition state of LeaderAndIsr with INCONSISTENT_TOPIC_ID when its "
    "topic id is not that of the broker's log.",
    apis="LeaderAndIsr, Produce v3-12",
    source="ReplicaManager.becomeLeaderOrFollower; KIP-516",
    mutant=on("LeaderAndIsr", change={"topics": {"partition_errors": {"error_code": "NONE"}}}),
    symptom="another topic id",
)  # fmt: skip
async def another_id(broker: ZkBroker) -> None:
    topic = await led(broker)
    request = await broker.leader_and_isr(topic, leader_epoch=LEADER_EPOCH + 1)
    request.topic_states[0].topic_id = ANOTHER_ID
    expect_errors(
        {"another topic id": ErrorCode.INCONSISTENT_TOPIC_ID},
        {"another topic id": await partition_error(broker, request)},
    )


@GROUP.case(
    "Z-LSR-06", Level.SHOULD, "LeaderAndIsr without the broker among the replicas gets UNKNOWN_TOPIC_OR_PARTITION",
    rule="A ZooKeeper-mode broker should reject a partition state of LeaderAndIsr whose replicas do not include it "
    "with UNKNOWN_TOPIC_OR_PARTITION.",
    apis="LeaderAndIsr",
    source="ReplicaManager.becomeLeaderOrFollower",
    mutant=on("LeaderAndIsr", change={"topics": {"partition_errors": {"error_code": "NONE"}}}), symptom="not a replica",
)  # fmt: skip
async def no_replica(broker: ZkBroker) -> None:
    await broker.serving()
    await broker.cluster.peer()
    topic = await Topic.create_on(broker, [PEER_ID])
    error = await partition_error(broker, await broker.leader_and_isr(topic))
    expect_errors({"not a replica": ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}, {"not a replica": error})


@GROUP.case(
    "Z-LSR-07", Level.MUST, "the broker rejects LeaderAndIsr with a stale BrokerEpoch or ControllerEpoch",
    rule="A ZooKeeper-mode broker must reject LeaderAndIsr with STALE_BROKER_EPOCH for a BrokerEpoch below the epoch "
    "of its KRaft registration, and with STALE_CONTROLLER_EPOCH for a ControllerEpoch below the highest that it "
    "has seen.",
    apis="LeaderAndIsr",
    source="KafkaApis.handleLeaderAndIsrRequest; ReplicaManager.becomeLeaderOrFollower",
    mutant=on("LeaderAndIsr", change={"error_code": "NONE"}), symptom="stale BrokerEpoch",
)  # fmt: skip
async def stale(broker: ZkBroker) -> None:
    await broker.serving()
    await broker.expect_stale_epochs_rejected(LeaderAndIsrRequestData())


@GROUP.case(
    "Z-LSR-08", Level.MUST, "the broker stops serving the partitions that a full LeaderAndIsr omits",
    rule="A ZooKeeper-mode broker must stop serving every partition that a LeaderAndIsr of the type FULL from a KRaft "
    "controller omits.",
    apis="LeaderAndIsr, Produce v3-12",
    source="LogManager.findStrayReplicas; KAFKA-15605", since="3.7",
    mutant=on("LeaderAndIsr", type=2, change_request={"type": 1}), symptom="expected 6 NOT_LEADER",
)  # fmt: skip
async def full(broker: ZkBroker) -> None:
    await broker.serving()
    topic = await Topic.create(broker)
    await topic.accepts()
    error = await broker.command(LeaderAndIsrRequestData(type=RequestType.FULL))
    expect(error, error_code=ErrorCode.NONE)
    rejected = one_of(ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    expect(await topic.produce(), error_code=rejected)
