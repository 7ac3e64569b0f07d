"""Z-STP: StopReplica and other losses of a role, a broker's requests to the KRaft controller, and its shutdown."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from pykraft.conformance.broker import producer_ids, replicas, shutdown
from pykraft.conformance.broker.cluster import PEER_ID
from pykraft.conformance.broker.lost_roles import BY_THE_CONTROLLER, Causes, Loss, check_cells, elect_others
from pykraft.conformance.broker.needed_settings import LAG_LIMIT
from pykraft.conformance.broker.topic import Topic, split
from pykraft.conformance.case import Group, Level, defect, expect, on
from pykraft.conformance.zk_broker.commands import (
    LEADER_EPOCH,
    Role,
    assign,
    expect_leading,
    expect_newer_epochs_applied,
    expect_not_served,
    expect_stale_epochs_rejected,
    following,
    led,
    stop,
    stop_replica,
)
from pykraft.conformance.zk_broker.metadata import keeps_the_peer
from pykraft.conformance.zk_broker.target import ZkBroker
from pykraft.core.migration.propagator import EPOCH_DURING_DELETE
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.stop_replica_request import StopReplicaRequestData
from pykraft.protocol.uuids import ZERO_UUID

GROUP: Final = Group[ZkBroker]("Z-STP", "StopReplica, epochs and shutdown")

NO_EPOCH: Final = -1


@GROUP.case(
    "Z-STP-01",
    Level.MUST,
    "StopReplica with DeletePartition deletes the replica's records",
    rule="On StopReplica with DeletePartition, a ZooKeeper-mode broker must stop serving the partition and delete its "
    "records.",
    apis="Fetch v9-12, LeaderAndIsr, Produce v3-12, StopReplica",
    source="ReplicaManager.stopReplicas",
    mutant=on("StopReplica", change_request={"topic_states": {"partition_states": {"delete_partition": False}}}),
    symptom="expected 6 NOT_LEADER",
)
async def deletes(broker: ZkBroker) -> None:
    async def expect_deletion(*epochs: int, then: int) -> None:
        stops = {partition: (epoch, True) for partition, epoch in zip(deleted, epochs, strict=False)}
        await stop(broker, "deletion", dict.fromkeys(kept, (NO_EPOCH, False)) | stops)
        await expect_not_served(deleted)
        await assign(broker, "newer LeaderEpoch", dict.fromkeys([*kept, *deleted], Role(then)))
        for partition in deleted:
            await partition.continues_at(0)
        await expect_leading(kept, then)

    kept, deleted = split(await led(broker))
    await expect_deletion(EPOCH_DURING_DELETE, LEADER_EPOCH, LEADER_EPOCH + 1, then=LEADER_EPOCH + 2)
    await assign(broker, "newer LeaderEpoch", {deleted[-1]: following(LEADER_EPOCH + 3)})
    await stop(broker, "stop", {deleted[0]: (EPOCH_DURING_DELETE, False)})
    await expect_deletion(EPOCH_DURING_DELETE, NO_EPOCH, LEADER_EPOCH + 3, then=LEADER_EPOCH + 4)


@GROUP.case(
    "Z-STP-02",
    Level.MUST,
    "StopReplica without DeletePartition keeps the replica's records",
    rule="On StopReplica without DeletePartition, a ZooKeeper-mode broker must keep the partition's records, and "
    "continue after them when it leads again.",
    apis="Fetch v9-12, LeaderAndIsr, Produce v3-12, StopReplica",
    source="ReplicaManager.stopReplicas",
    mutant=on("StopReplica", change_request={"topic_states": {"partition_states": {"delete_partition": True}}}),
    symptom="offset of the next record",
)
async def keeps(broker: ZkBroker) -> None:
    async def expect_kept(*epochs: int, then: int) -> None:
        stops = {partition: (epoch, False) for partition, epoch in zip(kept, epochs, strict=False)}
        await stop(broker, "stop", dict.fromkeys(deleted, (EPOCH_DURING_DELETE, True)) | stops)
        await assign(broker, "newer LeaderEpoch", dict.fromkeys(kept, Role(then)))
        for partition, offset in zip(kept, offsets, strict=True):
            await partition.continues_at(offset + 1)
            await partition.has(offset, b"kept")
            await partition.has(0, b"value")

    deleted, kept = split(await led(broker))
    # The peer does not fetch, so this partition's last record is above the high watermark.
    await assign(broker, "newer LeaderEpoch", {kept[0]: Role(LEADER_EPOCH + 1, isr=[broker.id, PEER_ID])})
    offsets = [await partition.accepts(b"kept") for partition in kept]
    await expect_kept(LEADER_EPOCH + 1, EPOCH_DURING_DELETE, LEADER_EPOCH + 1, then=LEADER_EPOCH + 2)
    offsets = [await partition.accepts(b"kept") for partition in kept]
    await assign(broker, "newer LeaderEpoch", {kept[-1]: following(LEADER_EPOCH + 3)})
    await expect_kept(NO_EPOCH, LEADER_EPOCH + 2, LEADER_EPOCH + 3, then=LEADER_EPOCH + 4)


@GROUP.case(
    "Z-STP-03",
    Level.MUST,
    "StopReplica with a stale LeaderEpoch gets FENCED_LEADER_EPOCH and stops nothing",
    rule="A ZooKeeper-mode broker must reject a StopReplica whose LeaderEpoch is lower than the partition's with "
    "FENCED_LEADER_EPOCH, and keep serving the partition.",
    apis="Fetch v9-12, LeaderAndIsr, Produce v3-12, StopReplica",
    source="ReplicaManager.stopReplicas",
    mutant=on("StopReplica", change={"partition_errors": {"error_code": "NONE"}}),
    symptom="stale LeaderEpoch",
)
async def earlier_leader(broker: ZkBroker) -> None:
    async def reject(epoch: int) -> None:
        for deletes_partition in (True, False):
            stops = dict.fromkeys(valid, (NO_EPOCH, False)) | dict.fromkeys(stale, (epoch, deletes_partition))
            await stop(broker, "stale LeaderEpoch", stops, dict.fromkeys(stale, ErrorCode.FENCED_LEADER_EPOCH))

    valid, stale = split(await led(broker))
    await reject(0)
    await reject(LEADER_EPOCH - 1)
    await expect_leading(stale)
    await assign(broker, "newer LeaderEpoch", dict.fromkeys(stale, following(LEADER_EPOCH + 2)))
    await reject(LEADER_EPOCH + 1)
    await assign(broker, "newer LeaderEpoch", dict.fromkeys(stale, Role(LEADER_EPOCH + 3)))
    await expect_leading(stale, LEADER_EPOCH + 3)


@GROUP.case(
    "Z-STP-04",
    Level.KAFKA,
    "StopReplica for an unknown partition succeeds",
    rule="Kafka's ZooKeeper-mode broker responds without an error to a StopReplica for a partition that it does not "
    "have.",
    apis="StopReplica",
    source="ReplicaManager.stopReplicas",
    mutant=on("StopReplica", change={"partition_errors": {"error_code": "UNKNOWN_TOPIC_OR_PARTITION"}}),
    symptom="unknown topic",
)
async def unknown(broker: ZkBroker) -> None:
    await broker.serving()
    await stop(broker, "unknown topic", {Topic(broker, Topic.new_name(), ZERO_UUID): (EPOCH_DURING_DELETE, True)})


@GROUP.case(
    "Z-STP-05",
    Level.MUST,
    "the broker rejects StopReplica with a stale BrokerEpoch or ControllerEpoch",
    rule="A ZooKeeper-mode broker must reject StopReplica with STALE_BROKER_EPOCH for a BrokerEpoch below the epoch of "
    "its KRaft registration, and with STALE_CONTROLLER_EPOCH for a ControllerEpoch below the highest that it has "
    "seen.",
    apis="Fetch v9-12, LeaderAndIsr, Produce v3-12, StopReplica, UpdateMetadata",
    source="KafkaApis.handleStopReplicaRequest; ReplicaManager.stopReplicas",
    mutant=on("StopReplica", change={"error_code": "NONE"}),
    symptom="stale BrokerEpoch",
)
async def stale(broker: ZkBroker) -> None:
    partitions = await led(broker, is_one_enough=True)
    stops = (EPOCH_DURING_DELETE, True), (LEADER_EPOCH, False)
    requests = [stop_replica({}), *(stop_replica(dict.fromkeys(partitions, state)) for state in stops)]
    await expect_stale_epochs_rejected(broker, *requests, unchanged=partial(expect_leading, partitions))


@GROUP.case(
    "Z-STP-10",
    Level.MUST,
    "the broker applies StopReplica with a higher BrokerEpoch or ControllerEpoch",
    rule="A ZooKeeper-mode broker must apply a StopReplica whose BrokerEpoch or ControllerEpoch is higher than the "
    "one that it knows, because the controller can learn of a new epoch before the broker does.",
    apis="Fetch v9-12, LeaderAndIsr, Produce v3-12, StopReplica",
    source="ZkBrokerEpochManager.isBrokerEpochStale; KAFKA-9839",
    mutant=defect("rejects_newer_broker_epochs"),
    symptom="BrokerEpoch above its own",
)
async def newer(broker: ZkBroker) -> None:
    async def change(leader_epoch: int) -> StopReplicaRequestData:
        await assign(broker, "newer LeaderEpoch", dict.fromkeys(partitions, Role(leader_epoch)))
        return stop_replica(dict.fromkeys(partitions, (leader_epoch, True)))

    partitions = await led(broker, is_one_enough=True)
    await expect_newer_epochs_applied(broker, change, lambda _: expect_not_served(partitions))


async def _stop_replicas(partitions: Sequence[Topic], *, deletes_partition: bool) -> None:
    broker = partitions[0].broker
    assert isinstance(broker, ZkBroker)
    await stop(broker, "stop", dict.fromkeys(partitions, (LEADER_EPOCH, deletes_partition)))


async def _elect_during_shutdown(partitions: Sequence[Topic]) -> None:
    """Move leaderships without the controller's own shutdown, which may fence the broker before it tells it."""
    await shutdown.stop_as_leader(partitions[0].broker)
    await elect_others(partitions)


CAUSES: Final[Causes] = {
    **BY_THE_CONTROLLER,
    Loss.SHUTDOWN: _elect_during_shutdown,
    Loss.STOP_AND_DELETE: partial(_stop_replicas, deletes_partition=True),
    Loss.STOP: partial(_stop_replicas, deletes_partition=False),
}

GROUP.case(
    "Z-STP-11",
    Level.MUST,
    "a former leader refuses Fetch, and Produce after a reassignment",
    rule="After a leader change, a ZooKeeper-mode broker that led the partition must refuse the Fetch of a follower, "
    "and any Fetch with the former leader epoch. It must refuse every Fetch for a deleted topic, and every "
    "Produce and Fetch once a reassignment has removed its replica.",
    apis="Fetch v9-12, Metadata v10+, Produce v3-12",
    source="ReplicaManager.makeFollowers; ReplicaManager.stopReplicas; KIP-320; KAFKA-13198",
    mutant=defect("keeps_leading"),
    symptom="refuse a new Fetch",
)(partial(check_cells, "Z-STP-11", CAUSES))

GROUP.case(
    "Z-STP-12",
    Level.MUST,
    "a former leader ends the Produce and Fetch requests that wait",
    rule="When a ZooKeeper-mode broker loses a leadership through a leader change, a reassignment, a deletion or "
    "StopReplica with DeletePartition, it must respond to a waiting Produce of that leader epoch before its "
    "timeout, with an error if its acks=all record is not replicated. It should also respond to a waiting Fetch "
    "before its MaxWaitMs.",
    apis="Fetch v9-12, Metadata v10+, Produce v3-12, StopReplica",
    source="ReplicaManager.makeFollowers; ReplicaManager.stopReplicas; KAFKA-9198",
    mutant=defect("leaves_producers_waiting"),
    symptom="fail a waiting Produce",
)(partial(check_cells, "Z-STP-12", CAUSES))

GROUP.case(
    "Z-STP-13",
    Level.SHOULD,
    "a follower stops fetching from a former leader, and for a replica that it has lost",
    rule="A ZooKeeper-mode broker should stop fetching a partition from a leader when another replica becomes the "
    "leader, when a reassignment removes its own replica, and when the topic is deleted. It should also stop on "
    "StopReplica, with or without DeletePartition. "
    "It should go on fetching its other partitions.",
    apis="Metadata v10+, StopReplica",
    source="ReplicaManager.makeFollowers; ReplicaManager.stopReplicas",
    mutant=defect("keeps_fetching"),
    symptom="stop fetching",
)(partial(check_cells, "Z-STP-13", CAUSES))

GROUP.case(
    "Z-STP-14",
    Level.SHOULD,
    "a former leader stops retrying AlterPartition",
    rule="When a ZooKeeper-mode broker loses a leadership through a leader change, a reassignment, a deletion or "
    "StopReplica with DeletePartition, it should stop retrying an ISR change that has failed for that "
    "partition.",
    apis="Metadata v10+, Produce v3-12, StopReplica",
    source="Partition.submitAlterPartition",
    mutant=defect("keeps_leading"),
    symptom="stop retrying AlterPartition",
)(partial(check_cells, "Z-STP-14", CAUSES))


@GROUP.case(
    "Z-STP-06",
    Level.MUST,
    "AlterPartition has the BrokerEpoch of the KRaft registration",
    rule="Under a KRaft controller, a ZooKeeper-mode broker must send AlterPartition with the BrokerEpoch of its KRaft "
    "registration, not with its epoch from ZooKeeper.",
    apis="Metadata v10+, Produce v3-12",
    source="ZkBrokerEpochManager.get",
    mutant=on("AlterPartition", change_request={"broker_epoch": 0}),
    symptom="brokerEpoch",
)
async def joins(broker: ZkBroker) -> None:
    partitions = await replicas.out_of_sync(broker)
    broker.on("AlterPartition", error="STALE_BROKER_EPOCH")
    latest = await replicas.catch_up(broker)
    try:
        await replicas.in_sync(partitions)
        lagging_since = await replicas.lagging(partitions)
        with broker.depending_on(LAG_LIMIT.key):
            await replicas.proposal(partitions[-1], lagging_since)
    finally:  # A wrong epoch is the cause of a failure above.
        for request in broker.requests.sent("AlterPartition", latest):
            expect(request.message, broker_epoch=broker.epoch)


GROUP.case(
    "Z-STP-16",
    Level.SHOULD,
    "the leader does not try to add an offline broker to the ISR",
    rule="A ZooKeeper-mode partition leader should not ask to add a follower to the ISR while that broker is not among "
    "the LiveBrokers of the latest UpdateMetadata, even if it has caught up.",
    apis="Metadata v10+, Produce v3-12",
    source="Partition.isReplicaIsrEligible; KAFKA-14140",
    mutant=on("UpdateMetadata", change_request=keeps_the_peer),
    symptom="expected no AlterPartition",
)(replicas.fenced)

GROUP.case(
    "Z-STP-08",
    Level.MUST,
    "AllocateProducerIds has the BrokerEpoch of the KRaft registration",
    rule="Under a KRaft controller, a ZooKeeper-mode broker must send AllocateProducerIds with the BrokerEpoch of its "
    "KRaft registration, not with its epoch from ZooKeeper.",
    apis="InitProducerId",
    source="ZkBrokerEpochManager.get; ProducerIdManager.sendRequest",
    mutant=on("AllocateProducerIds", change_request={"broker_epoch": 0}),
    symptom="expected producer ids",
)(producer_ids.block)

GROUP.case(
    "Z-STP-15",
    Level.MUST,
    "a leader steps down during its controlled shutdown",
    rule="When a ZooKeeper-mode broker loses a leadership during its controlled shutdown, it must refuse Produce, "
    "the Fetch of a follower and any Fetch with the former leader epoch, and fail a waiting Produce whose acks=all "
    "record is not replicated. It should also respond to a waiting Fetch before its MaxWaitMs.",
    apis="Fetch v9-12, Metadata v10+, Produce v3-12",
    source="ReplicaManager.makeFollowers; KAFKA-7482",
    mutant=defect("keeps_leading_in_shutdown"),
    symptom="refuse a new Produce",
)(partial(check_cells, "Z-STP-15", CAUSES))

GROUP.case(
    "Z-STP-07",
    Level.MUST,
    "on SIGTERM the broker sends WantShutDown and serves until it gets ShouldShutDown",
    rule="On SIGTERM under a KRaft controller, a ZooKeeper-mode broker must send heartbeats with WantShutDown, and "
    "keep responding to clients until it gets ShouldShutDown.",
    apis="Metadata v10+, Produce v3-12",
    source="KafkaServer.controlledShutdown",
    mutant=on("BrokerHeartbeat", change_request={"want_shut_down": False}),
    symptom="want_shut_down",
)(shutdown.controlled_shutdown)

GROUP.case(
    "Z-STP-09",
    Level.MUST,
    "the broker exits after ShouldShutDown",
    rule="A ZooKeeper-mode broker's process must exit after a heartbeat response with ShouldShutDown.",
    source="KafkaServer.shutdown",
    mutant=on("BrokerHeartbeat", change={"should_shut_down": False}),
    symptom="expected an exit",
)(shutdown.ends)
