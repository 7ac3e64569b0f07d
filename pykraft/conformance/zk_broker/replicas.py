"""Z-LSR: how a ZooKeeper-mode broker applies LeaderAndIsr."""

from dataclasses import replace
from functools import partial
from itertools import chain, count
from typing import Any, Final
from uuid import uuid4

from pykraft.conformance.broker import metadata
from pykraft.conformance.broker.cluster import PEER_ID, SECOND_PEER_ID
from pykraft.conformance.broker.replicas import freeze_isrs
from pykraft.conformance.broker.target import NODE_ID
from pykraft.conformance.broker.topic import Topic, by_topic, split
from pykraft.conformance.case import Group, Level, defect, expect, labelled, on, setting_up
from pykraft.conformance.zk_broker.commands import (
    LEADER_EPOCH,
    Role,
    assign,
    expect_leading,
    expect_newer_epochs_applied,
    expect_not_served,
    expect_stale_epochs_rejected,
    following,
    leader_and_isr,
    led,
    stop,
    stop_replica,
    update_metadata,
)
from pykraft.conformance.zk_broker.target import ZkBroker
from pykraft.core.migration.propagator import EPOCH_DURING_DELETE, LEADER_DURING_DELETE, RequestType
from pykraft.journal.request import Request
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.leader_and_isr_request import LeaderAndIsrRequestData

GROUP: Final = Group[ZkBroker]("Z-LSR", "LeaderAndIsr")


@GROUP.case(
    "Z-LSR-01",
    Level.MUST,
    "the leader of a new partition serves Metadata, Produce and Fetch for it",
    rule="When LeaderAndIsr makes a ZooKeeper-mode broker the leader of a new partition, the broker must accept "
    "Produce for it and return the records in Fetch.",
    apis="Fetch v9-12, LeaderAndIsr, Metadata v10+, Produce v3-12, StopReplica, UpdateMetadata",
    source="ReplicaManager.becomeLeaderOrFollower",
    mutant=on("LeaderAndIsr", change_request={"topic_states": []}),
    symptom="got 3 UNKNOWN_TOPIC",
)
async def leader(broker: ZkBroker) -> None:
    await metadata.leader(broker)
    # A partition can be new to this broker only, so that it has a later leader epoch and no IsNew.
    for request_type in (RequestType.INCREMENTAL, RequestType.FULL):
        topic = Topic(broker, Topic.new_name(), uuid4().bytes, index=2)
        await broker.store_topic_overrides(topic.name)
        await broker.command(update_metadata({topic: Role()}, broker.live_brokers))
        await assign(broker, "new partition", {topic: Role()}, type=request_type)
        await topic.expect_serving()
        await broker.command(stop_replica({topic: (EPOCH_DURING_DELETE, True)}))
        await broker.command(update_metadata({topic: Role(leader=LEADER_DURING_DELETE)}, broker.live_brokers))


GROUP.case(
    "Z-LSR-02",
    Level.MUST,
    "after a leader change the broker rejects Produce and fetches from the new leader",
    rule="When LeaderAndIsr names another leader, a ZooKeeper-mode broker must reject Produce with "
    "NOT_LEADER_OR_FOLLOWER, and fetch from the new leader with the new leader epoch.",
    apis="Metadata v10+, Produce v3-12",
    source="ReplicaManager.makeFollowers; KAFKA-14656",
    mutant=on("LeaderAndIsr", change_request={"topic_states": {"partition_states": {"leader": NODE_ID}}}),
    symptom="requests to the new leader",
)(metadata.follower)


@GROUP.case(
    "Z-LSR-03",
    Level.MUST,
    "LeaderAndIsr with a stale LeaderEpoch gets STALE_CONTROLLER_EPOCH for the partition",
    rule="A ZooKeeper-mode broker must reject a partition state of LeaderAndIsr whose LeaderEpoch is lower than its "
    "own with STALE_CONTROLLER_EPOCH for the partition, and keep its role.",
    apis="Fetch v9-12, LeaderAndIsr, Produce v3-12",
    source="ReplicaManager.becomeLeaderOrFollower",
    mutant=on("LeaderAndIsr", change={"topics": {"partition_errors": {"error_code": "NONE"}}}),
    symptom="stale LeaderEpoch",
)
async def earlier_leader(broker: ZkBroker) -> None:
    async def reject(role: Role, **fields: object) -> None:
        roles = dict.fromkeys(valid, Role(next(later_epochs))) | dict.fromkeys(stale, role)
        await assign(
            broker, "stale LeaderEpoch", roles, dict.fromkeys(stale, ErrorCode.STALE_CONTROLLER_EPOCH), **fields
        )

    valid, stale = split(await led(broker))
    later_epochs = count(LEADER_EPOCH + 1)
    await reject(Role(0))
    await reject(Role(LEADER_EPOCH - 1))
    await reject(following(LEADER_EPOCH - 1)._replace(partition_epoch=50))
    await expect_leading(stale)
    await broker.raise_controller_epoch(leader_and_isr({}, broker.live_brokers))
    await reject(following(LEADER_EPOCH - 1), type=RequestType.FULL)
    await expect_leading(stale)
    await assign(broker, "newer LeaderEpoch", dict.fromkeys(stale, following(LEADER_EPOCH + 2)))
    await reject(Role(LEADER_EPOCH + 1))
    for partition in stale:
        await partition.expect_produce(ErrorCode.NOT_LEADER_OR_FOLLOWER)


def _rejects_new_replicas(request: Request, response: Any) -> None:
    if any(
        SECOND_PEER_ID in each.replicas for topic in request.message.topic_states for each in topic.partition_states
    ):
        for partition in (each for topic in response.topics for each in topic.partition_errors):
            partition.error_code = ErrorCode.STALE_CONTROLLER_EPOCH


@GROUP.case(
    "Z-LSR-04",
    Level.KAFKA,
    "LeaderAndIsr with new replicas and the same LeaderEpoch is accepted",
    rule="Kafka's ZooKeeper-mode broker accepts a partition state of LeaderAndIsr with the same LeaderEpoch and other "
    "replicas, as a KRaft controller sends it for a reassignment.",
    apis="LeaderAndIsr, Produce v3-12",
    source="ReplicaManager.becomeLeaderOrFollower; KAFKA-16121",
    since="3.7",
    mutant=on("LeaderAndIsr", change=_rejects_new_replicas),
    symptom="same LeaderEpoch",
)
async def same_epoch(broker: ZkBroker) -> None:
    grown = Role(replicas=[PEER_ID, broker.id, SECOND_PEER_ID], partition_epoch=4)
    await assign(broker, "same LeaderEpoch", dict.fromkeys(await led(broker, is_one_enough=True), grown))


@GROUP.case(
    "Z-LSR-05",
    Level.MUST,
    "LeaderAndIsr with another id for a known topic gets INCONSISTENT_TOPIC_ID",
    rule="A ZooKeeper-mode broker must reject a partition state of LeaderAndIsr with INCONSISTENT_TOPIC_ID when its "
    "topic id is not that of the broker's log.",
    apis="Fetch v9-12, LeaderAndIsr, Produce v3-12, UpdateMetadata",
    source="ReplicaManager.becomeLeaderOrFollower; KIP-516",
    mutant=on("LeaderAndIsr", change={"topics": {"partition_errors": {"error_code": "NONE"}}}),
    symptom="another topic id",
)
async def another_id(broker: ZkBroker) -> None:
    def with_other_id(bit: int) -> list[Topic]:
        return [replace(partition, id=(int.from_bytes(partition.id) ^ 1 << bit).to_bytes(16)) for partition in wrong]

    async def reject(bit: int, role: Role) -> None:
        roles = dict.fromkeys(valid, Role(next(later_epochs))) | dict.fromkeys(with_other_id(bit), role)
        await assign(
            broker, "another topic id", roles, dict.fromkeys(with_other_id(bit), ErrorCode.INCONSISTENT_TOPIC_ID)
        )

    *others, wrong = by_topic(await led(broker))
    valid, later_epochs = list(chain.from_iterable(others)), count(LEADER_EPOCH + 1)
    await reject(0, Role(LEADER_EPOCH + 1))
    await reject(0, Role())
    await reject(100, following(LEADER_EPOCH + 1))
    await expect_leading(wrong)
    await assign(broker, "newer LeaderEpoch", dict.fromkeys(wrong, following(LEADER_EPOCH + 2)))
    # The id of the log counts, not that of the metadata cache.
    await broker.command(update_metadata(dict.fromkeys(with_other_id(0), Role()), broker.live_brokers))
    await reject(0, Role(LEADER_EPOCH + 3))
    await broker.command(update_metadata(dict.fromkeys(wrong, Role()), broker.live_brokers))
    for partition in wrong:
        await partition.expect_produce(ErrorCode.NOT_LEADER_OR_FOLLOWER)


@GROUP.case(
    "Z-LSR-06",
    Level.SHOULD,
    "LeaderAndIsr without the broker among the replicas gets UNKNOWN_TOPIC_OR_PARTITION",
    rule="A ZooKeeper-mode broker should reject a partition state of LeaderAndIsr whose replicas do not include it "
    "with UNKNOWN_TOPIC_OR_PARTITION.",
    apis="LeaderAndIsr",
    source="ReplicaManager.becomeLeaderOrFollower",
    mutant=on("LeaderAndIsr", change={"topics": {"partition_errors": {"error_code": "NONE"}}}),
    symptom="not a replica",
)
async def no_replica(broker: ZkBroker) -> None:
    await broker.serving()
    topic = await Topic.create_on(broker, [PEER_ID])
    role = Role(0, PEER_ID, [PEER_ID], [PEER_ID])
    await assign(broker, "not a replica", {topic: role}, {topic: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION})


@GROUP.case(
    "Z-LSR-07",
    Level.MUST,
    "the broker rejects LeaderAndIsr with a stale BrokerEpoch or ControllerEpoch",
    rule="A ZooKeeper-mode broker must reject LeaderAndIsr with STALE_BROKER_EPOCH for a BrokerEpoch below the epoch "
    "of its KRaft registration, and with STALE_CONTROLLER_EPOCH for a ControllerEpoch below the highest that it "
    "has seen.",
    apis="Fetch v9-12, LeaderAndIsr, Produce v3-12, StopReplica, UpdateMetadata",
    source="KafkaApis.handleLeaderAndIsrRequest; ReplicaManager.becomeLeaderOrFollower",
    mutant=on("LeaderAndIsr", change={"error_code": "NONE"}),
    symptom="stale BrokerEpoch",
)
async def stale(broker: ZkBroker) -> None:
    partitions = await led(broker, is_one_enough=True)
    request = leader_and_isr(dict.fromkeys(partitions, following(LEADER_EPOCH + 1)), broker.live_brokers)
    omits_all = LeaderAndIsrRequestData(type=RequestType.FULL)
    await expect_stale_epochs_rejected(broker, request, omits_all, unchanged=partial(expect_leading, partitions))


@GROUP.case(
    "Z-LSR-09",
    Level.MUST,
    "the broker applies LeaderAndIsr with a higher BrokerEpoch or ControllerEpoch",
    rule="A ZooKeeper-mode broker must apply a LeaderAndIsr whose BrokerEpoch or ControllerEpoch is higher than the "
    "one that it knows, because the controller can learn of a new epoch before the broker does.",
    apis="Fetch v9-12, LeaderAndIsr, Produce v3-12",
    source="ZkBrokerEpochManager.isBrokerEpochStale; KAFKA-9839",
    mutant=defect("rejects_newer_broker_epochs"),
    symptom="BrokerEpoch above its own",
)
async def newer(broker: ZkBroker) -> None:
    async def change(leader_epoch: int) -> LeaderAndIsrRequestData:
        return leader_and_isr(dict.fromkeys(partitions, Role(leader_epoch)), broker.live_brokers)

    partitions = await led(broker, is_one_enough=True)
    await expect_newer_epochs_applied(broker, change, partial(expect_leading, partitions))


@GROUP.case(
    "Z-LSR-10",
    Level.SHOULD,
    "within a LeaderEpoch, the leader keeps the state with the highest PartitionEpoch",
    rule="If a KRaft controller's LeaderAndIsr has a partition's current LeaderEpoch, a ZooKeeper-mode leader should "
    "apply its replicas and its ISR if the PartitionEpoch is higher than its own, keep leading if it is the "
    "same, and ignore them if it is lower.",
    apis="Fetch v9-12, LeaderAndIsr, Produce v3-12",
    source="Partition.makeLeader; KAFKA-16121; KAFKA-13790",
    since="3.7",
    mutant=on("LeaderAndIsr", change_request={"topic_states": {"partition_states": {"partition_epoch": 3}}}),
    symptom="PartitionEpoch",
)
async def partition_epochs(broker: ZkBroker) -> None:
    (partition,) = await led(broker, is_one_enough=True)
    freeze_isrs(broker)
    # The peer does not fetch, so no record is committed while it is in the ISR.
    earlier = Role(LEADER_EPOCH + 1, isr=[broker.id, PEER_ID], partition_epoch=4)
    later = Role(LEADER_EPOCH + 1, replicas=[broker.id, SECOND_PEER_ID], partition_epoch=5)
    with setting_up("adding a follower to the ISR"):
        await assign(broker, "newer LeaderEpoch", {partition: earlier})
    for label, role in ("a higher", later), ("the same", later), ("a lower", earlier):
        with labelled(f"after {label} PartitionEpoch, the broker has to use the latest ISR and replicas"):
            await broker.command(leader_and_isr({partition: role}, broker.live_brokers))
            await expect_leading([partition], later.leader_epoch)
            expect(await partition.fetch(0, later.leader_epoch, SECOND_PEER_ID), error_code=ErrorCode.NONE)


@GROUP.case(
    "Z-LSR-11",
    Level.MUST,
    "a follower fetches with a higher LeaderEpoch of the same leader, also after StopReplica",
    rule="When LeaderAndIsr raises the LeaderEpoch and keeps the leader, a ZooKeeper-mode follower must fetch with "
    "the new epoch, because the leader rejects the old one. It must do so even if StopReplica had stopped it.",
    apis="LeaderAndIsr, StopReplica",
    source="Partition.makeFollower; KIP-320",
    mutant=defect("ignores_epochs_of_the_same_leader"),
    symptom="fetch with the new LeaderEpoch",
)
async def same_leader(broker: ZkBroker) -> None:
    with setting_up("making the broker a follower"):
        await broker.serving()
        running, stopped = await Topic.create_several(broker, [[PEER_ID, broker.id]] * 2)
        for partition in running, stopped:
            await broker.eventually(partial(metadata.expect_fetch, partition, PEER_ID))
        await stop(broker, "stop", {stopped: (1, False)})
    await assign(broker, "newer LeaderEpoch", dict.fromkeys([running, stopped], following(LEADER_EPOCH)))
    for label, partition in ("running", running), ("stopped", stopped):
        with labelled(f"a {label} follower has to fetch with the new LeaderEpoch"):
            await broker.eventually(partial(metadata.expect_fetch, partition, PEER_ID, LEADER_EPOCH))


@GROUP.case(
    "Z-LSR-08",
    Level.MUST,
    "the broker stops serving the partitions that a full LeaderAndIsr omits",
    rule="A ZooKeeper-mode broker must stop serving every partition that a LeaderAndIsr of the type FULL from a KRaft "
    "controller omits.",
    apis="Fetch v9-12, LeaderAndIsr, Produce v3-12",
    source="LogManager.findStrayReplicas; KAFKA-15605",
    since="3.7",
    mutant=on("LeaderAndIsr", type=2, change_request={"type": 1}),
    symptom="expected 6 NOT_LEADER",
)
async def full(broker: ZkBroker) -> None:
    kept, omitted = split(await led(broker))
    await assign(broker, "newer LeaderEpoch", {omitted[-1]: following(LEADER_EPOCH + 1)})
    await assign(broker, "full request", dict.fromkeys(kept, Role(LEADER_EPOCH + 1)), type=RequestType.FULL)
    await expect_not_served(omitted)
    await expect_leading(kept, LEADER_EPOCH + 1)
    await assign(broker, "full request", {}, type=RequestType.FULL)
    await expect_not_served(kept)


@GROUP.case(
    "Z-LSR-12",
    Level.MUST,
    "full requests replace a topic that was deleted and created again",
    rule="When a KRaft controller's UpdateMetadata and LeaderAndIsr of the type FULL have a known topic name with a "
    "new id, a ZooKeeper-mode broker must drop the old topic, although its LeaderEpoch is higher, and serve the "
    "new one from offset 0.",
    apis="LeaderAndIsr, Metadata v10+, Produce v3-12, UpdateMetadata",
    source="LogManager.findStrayReplicas; KAFKA-16180",
    since="3.7",
    mutant=on("LeaderAndIsr", type=2, change_request={"type": 1}),
    symptom="INCONSISTENT_TOPIC_ID",
)
async def recreated(broker: ZkBroker) -> None:
    (old,) = await led(broker, is_one_enough=True)
    new, role = replace(old, id=uuid4().bytes), Role(0, partition_epoch=0)
    await broker.command(update_metadata({new: role}, broker.live_brokers), type=RequestType.FULL)
    await assign(broker, "recreated topic", {new: role}, type=RequestType.FULL)
    # The id is not compared, because Kafka's broker forgets it until the topic's next UpdateMetadata.
    expect(new.entry_in(await new.metadata()), leader_id=broker.id)
    await new.continues_at(0)
