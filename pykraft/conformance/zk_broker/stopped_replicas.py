"""Z-STP: StopReplica, the requests of a ZooKeeper-mode broker to the KRaft controller, and its shutdown."""

from __future__ import annotations

from typing import Final

from pykraft.conformance.broker import producer_ids, replicas, shutdown
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Group, Level, expect, expect_errors, on, one_of, only, require
from pykraft.conformance.zk_broker.replicas import LEADER_EPOCH, led
from pykraft.conformance.zk_broker.target import ZkBroker
from pykraft.migration.propagator import EPOCH_DURING_DELETE
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.stop_replica_request import (
    StopReplicaPartitionState,
    StopReplicaRequestData,
    StopReplicaTopicState,
)

GROUP: Final = Group[ZkBroker]("Z-STP", "StopReplica, epochs and shutdown")


async def stop(broker: ZkBroker, name: str, leader_epoch: int, *, delete: bool) -> int:
    """Send StopReplica for partition 0 of a topic, and return the partition's error code. Raises FailedError."""
    state = StopReplicaPartitionState(leader_epoch=leader_epoch, delete_partition=delete)
    response = await broker.command(StopReplicaRequestData(topic_states=[StopReplicaTopicState(name, [state])]))
    expect(response, error_code=ErrorCode.NONE)
    return int(only(response.partition_errors).error_code)


async def next_offset(broker: ZkBroker, topic: Topic) -> int:
    """Make the broker the leader again, produce a record and return its offset. Raises FailedError."""
    await broker.command(await broker.leader_and_isr(topic, leader_epoch=LEADER_EPOCH + 1))
    return await topic.accepts()


@GROUP.case(
    "Z-STP-01", Level.MUST, "StopReplica with DeletePartition deletes the replica's records",
    rule="On StopReplica with DeletePartition, a ZooKeeper-mode broker must stop serving the partition and delete its "
    "records.",
    apis="LeaderAndIsr, Produce v3-12, StopReplica",
    source="ReplicaManager.stopReplicas",
    mutant=on("StopReplica", change_request={"topic_states": {"partition_states": {"delete_partition": False}}}),
    symptom="expected 6 NOT_LEADER",
)  # fmt: skip
async def deletes(broker: ZkBroker) -> None:
    topic = await led(broker)
    expect_errors(
        {"deletion": ErrorCode.NONE}, {"deletion": await stop(broker, topic.name, EPOCH_DURING_DELETE, delete=True)}
    )
    rejected = one_of(ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    expect(await topic.produce(), error_code=rejected)
    offset = await next_offset(broker, topic)
    require(offset == 0, "replica", "an empty replica", f"log end offset {offset}")


@GROUP.case(
    "Z-STP-02", Level.MUST, "StopReplica without DeletePartition keeps the replica's records",
    rule="On StopReplica without DeletePartition, a ZooKeeper-mode broker must keep the partition's records, and "
    "continue after them when it leads again.",
    apis="LeaderAndIsr, Produce v3-12, StopReplica",
    source="ReplicaManager.stopReplicas",
    mutant=on("StopReplica", change_request={"topic_states": {"partition_states": {"delete_partition": True}}}),
    symptom="got an empty replica",
)  # fmt: skip
async def keeps(broker: ZkBroker) -> None:
    topic = await led(broker)
    expect_errors({"stop": ErrorCode.NONE}, {"stop": await stop(broker, topic.name, LEADER_EPOCH, delete=False)})
    offset = await next_offset(broker, topic)
    require(offset > 0, "replica", "a replica with its records", "an empty replica")


@GROUP.case(
    "Z-STP-03", Level.MUST, "StopReplica with a stale LeaderEpoch gets FENCED_LEADER_EPOCH and stops nothing",
    rule="A ZooKeeper-mode broker must reject a StopReplica whose LeaderEpoch is lower than the partition's with "
    "FENCED_LEADER_EPOCH, and keep serving the partition.",
    apis="LeaderAndIsr, Produce v3-12, StopReplica",
    source="ReplicaManager.stopReplicas",
    mutant=on("StopReplica", change={"partition_errors": {"error_code": "NONE"}}), symptom="stale LeaderEpoch",
)  # fmt: skip
async def earlier_leader(broker: ZkBroker) -> None:
    topic = await led(broker)
    response = await stop(broker, topic.name, LEADER_EPOCH - 1, delete=True)
    expect_errors({"stale LeaderEpoch": ErrorCode.FENCED_LEADER_EPOCH}, {"stale LeaderEpoch": response})
    await topic.accepts()


@GROUP.case(
    "Z-STP-04", Level.KAFKA, "StopReplica for an unknown partition succeeds",
    rule="Kafka's ZooKeeper-mode broker responds without an error to a StopReplica for a partition that it does not "
    "have.",
    apis="StopReplica",
    source="ReplicaManager.stopReplicas",
    mutant=on("StopReplica", change={"partition_errors": {"error_code": "UNKNOWN_TOPIC_OR_PARTITION"}}),
    symptom="unknown topic",
)  # fmt: skip
async def unknown(broker: ZkBroker) -> None:
    await broker.serving()
    response = await stop(broker, Topic.new_name(), EPOCH_DURING_DELETE, delete=True)
    expect_errors({"unknown topic": ErrorCode.NONE}, {"unknown topic": response})


@GROUP.case(
    "Z-STP-05", Level.MUST, "the broker rejects StopReplica with a stale BrokerEpoch or ControllerEpoch",
    rule="A ZooKeeper-mode broker must reject StopReplica with STALE_BROKER_EPOCH for a BrokerEpoch below the epoch of "
    "its KRaft registration, and with STALE_CONTROLLER_EPOCH for a ControllerEpoch below the highest that it has "
    "seen.",
    apis="StopReplica",
    source="KafkaApis.handleStopReplicaRequest; ReplicaManager.stopReplicas",
    mutant=on("StopReplica", change={"error_code": "NONE"}), symptom="stale BrokerEpoch",
)  # fmt: skip
async def stale(broker: ZkBroker) -> None:
    await broker.serving()
    await broker.expect_stale_epochs_rejected(StopReplicaRequestData())


@GROUP.case(
    "Z-STP-06", Level.MUST, "AlterPartition has the BrokerEpoch of the KRaft registration",
    rule="Under a KRaft controller, a ZooKeeper-mode broker must send AlterPartition with the BrokerEpoch of its KRaft "
    "registration, not with its epoch from ZooKeeper.",
    apis="Metadata v10+, Produce v3-12",
    source="ZkBrokerEpochManager.get",
    mutant=on("AlterPartition", change_request={"broker_epoch": 0}), symptom="brokerEpoch",
)  # fmt: skip
async def joins(broker: ZkBroker) -> None:
    await replicas.expect_isr_expansion(broker)


GROUP.case(
    "Z-STP-08", Level.MUST, "AllocateProducerIds has the BrokerEpoch of the KRaft registration",
    rule="Under a KRaft controller, a ZooKeeper-mode broker must send AllocateProducerIds with the BrokerEpoch of its "
    "KRaft registration, not with its epoch from ZooKeeper.",
    apis="InitProducerId",
    source="ZkBrokerEpochManager.get; ProducerIdManager.sendRequest",
    mutant=on("AllocateProducerIds", change_request={"broker_epoch": 0}), symptom="expected producer ids",
)(producer_ids.block)  # fmt: skip

GROUP.case(
    "Z-STP-07", Level.MUST, "on SIGTERM the broker sends WantShutDown and serves until it gets ShouldShutDown",
    rule="On SIGTERM under a KRaft controller, a ZooKeeper-mode broker must send heartbeats with WantShutDown, and "
    "keep responding to clients until it gets ShouldShutDown.",
    apis="Metadata v10+, Produce v3-12",
    source="KafkaServer.controlledShutdown",
    mutant=on("BrokerHeartbeat", change_request={"want_shut_down": False}), symptom="want_shut_down",
)(shutdown.controlled_shutdown)  # fmt: skip

GROUP.case(
    "Z-STP-09", Level.MUST, "the broker exits after ShouldShutDown",
    rule="A ZooKeeper-mode broker's process must exit after a heartbeat response with ShouldShutDown.",
    source="KafkaServer.shutdown",
    mutant=on("BrokerHeartbeat", change={"should_shut_down": False}), symptom="expected an exit",
)(shutdown.ends)  # fmt: skip
