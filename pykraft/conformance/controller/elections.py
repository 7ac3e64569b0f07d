"""C-ELE: leader elections and partition reassignments."""

from __future__ import annotations

from typing import Final

from pykraft.conformance.case import Group, Level, expect, expect_error_pairs, expect_errors, on, only, require
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.configs import alter, change
from pykraft.conformance.controller.partitions import Election, Partition, new_partition
from pykraft.conformance.controller.target import Controller
from pykraft.image.model import NO_LEADER, LeaderRecoveryState
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.list_partition_reassignments_request import (
    ListPartitionReassignmentsRequestData,
    ListPartitionReassignmentsTopics,
)
from pykraft.protocol.messages.list_partition_reassignments_response import OngoingPartitionReassignment

GROUP: Final = Group[Controller]("C-ELE", "elections and reassignments")
ELECTED: Final = on("ElectLeaders", change={"replica_election_results": {"partition_result": {"error_code": "NONE"}}})
REASSIGNED: Final = on("AlterPartitionReassignments", change={"responses": {"partitions": {"error_code": "NONE"}}})


@GROUP.case(
    "C-ELE-01", Level.MUST, "a preferred election gets ELECTION_NOT_NEEDED when the preferred replica leads",
    rule="A controller must respond to a preferred election with ELECTION_NOT_NEEDED when the first replica already "
    "leads, and with UNKNOWN_TOPIC_OR_PARTITION for a partition that does not exist.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, ElectLeaders",
    source="ReplicationControlManagerTest.testElectPreferredLeaders",
    mutant=ELECTED,
)  # fmt: skip
async def not_needed(controller: Controller) -> None:
    partition = await new_partition(controller, *await controller.live_brokers(2))
    codes = {
        "preferred replica leads": (
            (await partition.elect(Election.PREFERRED)).error_code,
            ErrorCode.ELECTION_NOT_NEEDED,
        ),
        "an unknown partition": (
            (await partition.elect(Election.PREFERRED, partition=1)).error_code,
            ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ),
    }
    expect_error_pairs(codes)


@GROUP.case(
    "C-ELE-02", Level.MUST, "a preferred election elects the preferred replica once it is in the ISR",
    rule="A preferred election must make the first replica the leader if it is in the ISR, increase the leader epoch "
    "by one, and leave the ISR as it is.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, ElectLeaders, Fetch v13+",
    source="ReplicationControlManagerTest.testElectPreferredLeaders",
    mutant=on("ElectLeaders", version=2, change_request={"election_type": Election.UNCLEAN.value}),
)  # fmt: skip
async def preferred(controller: Controller) -> None:
    (leader,), broker = await controller.live_brokers(1), await controller.fenced_broker()
    partition = await new_partition(controller, broker, leader)
    expect(await broker.heartbeat(), is_fenced=False)
    expect(await partition.alter(leader, broker, by=leader), error_code=ErrorCode.NONE)
    epoch = partition.leader_epoch
    expect(await partition.elect(Election.PREFERRED), error_code=ErrorCode.NONE)
    await partition.expect_state(leader=broker.id, leader_epoch=epoch + 1, isr=(leader.id, broker.id))


@GROUP.case(
    "C-ELE-03", Level.SHOULD, "a fenced preferred replica gets PREFERRED_LEADER_NOT_AVAILABLE",
    rule="A controller should respond to a preferred election with PREFERRED_LEADER_NOT_AVAILABLE when the first "
    "replica is fenced.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, ElectLeaders",
    source="ReplicationControlManagerTest.testElectPreferredLeaders",
    mutant=ELECTED,
)  # fmt: skip
async def preferred_is_fenced(controller: Controller) -> None:
    (leader,), broker = await controller.live_brokers(1), await controller.fenced_broker()
    partition = await new_partition(controller, broker, leader)
    expect(await partition.elect(Election.PREFERRED), error_code=ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE)


@GROUP.case(
    "C-ELE-04", Level.SHOULD, "an unclean election requires a leaderless partition and an unfenced replica",
    rule="A controller should respond to an unclean election with ELECTION_NOT_NEEDED when the partition has a leader, "
    "and with ELIGIBLE_LEADERS_NOT_AVAILABLE when all its replicas are fenced.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, ElectLeaders v1+",
    source="ReplicationControlManagerTest.testElectUncleanLeaders_WithoutElr",
    mutant=ELECTED,
)  # fmt: skip
async def unclean_election_errors(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    partition = await new_partition(controller, broker)
    found = {"partition has a leader": (await partition.elect(Election.UNCLEAN)).error_code}
    expect(await broker.heartbeat(want_fence=True), is_fenced=True)
    found["only replica is fenced"] = (await partition.elect(Election.UNCLEAN)).error_code
    wanted = {
        "partition has a leader": ErrorCode.ELECTION_NOT_NEEDED,
        "only replica is fenced": ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE,
    }
    expect_errors(wanted, found)


@GROUP.case(
    "C-ELE-05", Level.MUST, "AlterPartitionReassignments rejects an unknown partition and invalid replicas",
    rule="A controller must reject the reassignment of an unknown partition with UNKNOWN_TOPIC_OR_PARTITION, and "
    "target replicas that are empty, have a duplicate or have an unregistered broker with "
    "INVALID_REPLICA_ASSIGNMENT.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartitionReassignments",
    source="ReplicationControlManager.alterPartitionReassignment; "
    "ReplicationControlManager.validateManualPartitionAssignment",
    mutant=REASSIGNED,
)  # fmt: skip
async def invalid_reassignment(controller: Controller) -> None:
    (broker,), unknown = await controller.live_brokers(1), await controller.broker()
    partition = await new_partition(controller, broker)
    found = {
        "an unknown partition": await partition.reassign(broker, partition_index=1),
        "no replicas": await partition.reassign(),
        "an unknown broker": await partition.reassign(broker, unknown),
        "a duplicate replica": await partition.reassign(broker, broker),
    }
    wanted = dict.fromkeys(found, ErrorCode.INVALID_REPLICA_ASSIGNMENT)
    wanted["an unknown partition"] = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    expect_errors(wanted, {label: each.error_code for label, each in found.items()})


async def reassignments(partition: Partition) -> list[OngoingPartitionReassignment]:
    """Return the ongoing reassignments of the partition."""
    topic = ListPartitionReassignmentsTopics(partition.topic, [0])
    response = await partition.controller.send(ListPartitionReassignmentsRequestData(topics=[topic]))
    expect(response, error_code=ErrorCode.NONE)
    return [each for topic in response.topics for each in topic.partitions]


@GROUP.case(
    "C-ELE-06", Level.MUST, "ListPartitionReassignments shows a reassignment until it is cancelled",
    rule="ListPartitionReassignments must show an ongoing reassignment with its adding and removing replicas. "
    "Cancelling it, with null as Replicas, must restore the original replicas.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartitionReassignments, ListPartitionReassignments, "
    "Fetch v13+",
    source="ReplicationControlManagerTest.testCancelReassignPartitions",
    mutant=on("ListPartitionReassignments", change={"topics": []}),
)  # fmt: skip
async def cancelled(controller: Controller) -> None:
    a, b, c = await controller.live_brokers(3)
    partition = await new_partition(controller, a, b)
    expect(await partition.reassign(a, c), error_code=ErrorCode.NONE)
    expect(
        only(await reassignments(partition)),
        replicas=[a.id, c.id, b.id], adding_replicas=[c.id], removing_replicas=[b.id],
    )  # fmt: skip
    expect(await partition.reassign(replicas=None), error_code=ErrorCode.NONE)
    left = await reassignments(partition)
    require(not left, "ListPartitionReassignmentsResponse.topics", "no reassignment", left)
    await partition.expect_state(replicas=(a.id, b.id), adding_replicas=(), removing_replicas=())


@GROUP.case(
    "C-ELE-07", Level.SHOULD, "cancelling without a reassignment gets NO_REASSIGNMENT_IN_PROGRESS",
    rule="A controller should respond with NO_REASSIGNMENT_IN_PROGRESS when asked to cancel the reassignment of a "
    "partition that has none.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartitionReassignments",
    source="ReplicationControlManagerTest.testCancelReassignPartitions",
    mutant=REASSIGNED,
)  # fmt: skip
async def nothing_to_cancel(controller: Controller) -> None:
    partition = await new_partition(controller, *await controller.live_brokers(1))
    expect(await partition.reassign(replicas=None), error_code=ErrorCode.NO_REASSIGNMENT_IN_PROGRESS)


@GROUP.case(
    "C-ELE-08", Level.MUST, "an unclean election elects an unfenced replica, with LeaderRecoveryState RECOVERING",
    rule="An unclean election of a leaderless partition must make an unfenced replica the leader and the only ISR "
    "member, and set LeaderRecoveryState to RECOVERING.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, ElectLeaders v1+, Fetch v13+",
    source="ReplicationControlManagerTest.testElectUncleanLeaders_WithoutElr; KIP-704",
    mutant=on("ElectLeaders", change_request={"election_type": Election.PREFERRED.value}),
)  # fmt: skip
async def unclean(controller: Controller) -> None:
    (leader,), broker = await controller.live_brokers(1), await controller.fenced_broker()
    partition = await new_partition(controller, leader, broker)
    expect(await leader.heartbeat(want_fence=True), is_fenced=True)
    expect(await broker.heartbeat(), is_fenced=False)
    await partition.expect_state(leader=NO_LEADER)
    expect(await partition.elect(Election.UNCLEAN), error_code=ErrorCode.NONE)
    await partition.expect_state(
        leader=broker.id, isr=(broker.id,), leader_recovery_state=LeaderRecoveryState.RECOVERING
    )


@GROUP.case(
    "C-ELE-09", Level.MUST, "a reassignment completes when the new replica joins the ISR",
    rule="During a reassignment a partition must have both its old and its new replicas. When the new replica joins "
    "the ISR, the controller must remove the old one from the replicas and the ISR in the same change.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartitionReassignments, AlterPartition, "
    "ListPartitionReassignments, Fetch v13+",
    source="ReplicationControlManagerTest.testReassignPartitions",
    mutant=on("AlterPartition", respond={"topics": []}),
)  # fmt: skip
async def reassigned(controller: Controller) -> None:
    a, b, c = await controller.live_brokers(3)
    partition = await new_partition(controller, a, b)
    expect(await partition.reassign(a, c), error_code=ErrorCode.NONE)
    await partition.expect_state(replicas=(a.id, c.id, b.id), adding_replicas=(c.id,), removing_replicas=(b.id,))
    expect(await partition.alter(a, b, c), error_code=ErrorCode.NONE, isr=[a.id, c.id])
    await partition.expect_state(replicas=(a.id, c.id), adding_replicas=(), removing_replicas=())
    left = await reassignments(partition)
    require(not left, "ListPartitionReassignmentsResponse.topics", "no reassignment", left)


@GROUP.case(
    "C-ELE-10", Level.MUST, "a new reassignment replaces the one in progress",
    rule="A reassignment of a partition that is already being reassigned must replace the earlier target, so that the "
    "partition ends up with the replicas of the later one.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartitionReassignments, AlterPartition v2+, Fetch "
    "v13+",
    source="ReplicationControlManager.changePartitionReassignment",
    mutant=on("AlterPartitionReassignments", nth=2, change_request={"topics": {"partitions": {"replicas": None}}}),
)  # fmt: skip
async def replaced(controller: Controller) -> None:
    a, b, c = await controller.live_brokers(3)
    partition = await new_partition(controller, a)
    expect(await partition.reassign(b), error_code=ErrorCode.NONE)
    expect(await partition.reassign(c), error_code=ErrorCode.NONE)
    await partition.expect_state(adding_replicas=(c.id,), leader=a.id)
    expect(await partition.alter(a, c), error_code=ErrorCode.NEW_LEADER_ELECTED)
    await partition.expect_state(replicas=(c.id,), adding_replicas=(), removing_replicas=(), leader=c.id)


@GROUP.case(
    "C-ELE-11", Level.MUST, "a reassignment that only reorders the replicas completes at once",
    rule="A reassignment that only changes the order of the replicas must complete at once and keep the leader, until "
    "a preferred election moves the leadership.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartitionReassignments, ElectLeaders, Fetch v13+",
    source="ReplicationControlManager.changePartitionReassignment",
    mutant=on("AlterPartitionReassignments", change_request={"topics": []}),
)  # fmt: skip
async def reordered(controller: Controller) -> None:
    a, b = await controller.live_brokers(2)
    partition = await new_partition(controller, a, b)
    expect(await partition.reassign(b, a), error_code=ErrorCode.NONE)
    await partition.expect_state(replicas=(b.id, a.id), adding_replicas=(), removing_replicas=(), leader=a.id)
    expect(await partition.elect(Election.PREFERRED), error_code=ErrorCode.NONE)
    await partition.expect_state(leader=b.id)


@GROUP.case(
    "C-ELE-12", Level.SHOULD, "without AllowReplicationFactorChange, more replicas get INVALID_REPLICATION_FACTOR",
    rule="When AllowReplicationFactorChange is false, a controller should reject a reassignment to another number of "
    "replicas with INVALID_REPLICATION_FACTOR.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartitionReassignments v1+, Fetch v13+",
    source="ReplicationControlManager.alterPartitionReassignments; KIP-860", since="4.1",
    mutant=REASSIGNED,
)  # fmt: skip
async def same_number(controller: Controller) -> None:
    a, b = await controller.live_brokers(2)
    partition = await new_partition(controller, a)
    code = (await partition.reassign(a, b, allow_replication_factor_change=False)).error_code
    expect_errors({"from 1 to 2 replicas": ErrorCode.INVALID_REPLICATION_FACTOR}, {"from 1 to 2 replicas": code})
    await partition.expect_unchanged()


async def allows_unclean_elections(controller: Controller) -> tuple[Partition, Broker]:
    """Return a leaderless partition that allows unclean elections, and its unfenced replica outside the ISR."""
    (leader,), broker = await controller.live_brokers(1), await controller.fenced_broker()
    partition = await new_partition(controller, leader, broker)
    code = await alter(controller, change(partition.topic, "unclean.leader.election.enable", "true"))
    expect_errors({"IncrementalAlterConfigs": ErrorCode.NONE}, {"IncrementalAlterConfigs": code})
    expect(await leader.heartbeat(want_fence=True), is_fenced=True)
    await partition.expect_state(leader=NO_LEADER)
    expect(await broker.heartbeat(), is_fenced=False)
    return partition, broker


@GROUP.case(
    "C-ELE-13", Level.MUST, "unclean.leader.election.enable elects a replica outside the ISR when it is unfenced",
    rule="When a leaderless partition's topic has unclean.leader.election.enable, a controller must elect a replica "
    "outside the ISR as soon as that broker is unfenced.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, IncrementalAlterConfigs, Fetch v13+",
    source="ReplicationControlManager.handleBrokerUnfenced; KAFKA-12670", since="3.9",
    mutant=on("IncrementalAlterConfigs", change_request={"validate_only": True}),
)  # fmt: skip
async def automatic_unclean_election(controller: Controller) -> None:
    partition, broker = await allows_unclean_elections(controller)
    await partition.expect_state(leader=broker.id, isr=(broker.id,))


@GROUP.case(
    "C-ELE-14", Level.MUST, "only the last ISR member becomes the leader of a leaderless partition when unfenced",
    rule="Without unclean elections, a controller must leave a partition leaderless when a replica outside the ISR is "
    "unfenced, and elect the last ISR member when that broker is unfenced.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, Fetch v13+",
    source="ReplicationControlManager.handleBrokerUnfenced",
    mutant=on("BrokerHeartbeat", nth=4, change_request={"want_fence": True}),
)  # fmt: skip
async def last_member(controller: Controller) -> None:
    leader, follower = await controller.live_brokers(2)
    partition = await new_partition(controller, leader, follower)
    expect(await follower.heartbeat(want_fence=True), error_code=ErrorCode.NONE)
    expect(await leader.heartbeat(want_fence=True), error_code=ErrorCode.NONE)
    expect(await follower.heartbeat(), error_code=ErrorCode.NONE)
    await partition.expect_state(leader=NO_LEADER)
    expect(await leader.heartbeat(), error_code=ErrorCode.NONE)
    await partition.expect_state(leader=leader.id)


@GROUP.case(
    "C-ELE-15", Level.KAFKA, "unclean.leader.election.enable triggers no election before 3.9",
    rule="Before 3.9, Kafka's controller elects no replica outside the ISR by itself, even if the topic has "
    "unclean.leader.election.enable.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, IncrementalAlterConfigs, Fetch v13+",
    source="ConfigurationControlManager.uncleanLeaderElectionEnabledForTopic; KAFKA-12670", until="3.8",
    mutant=on("BrokerHeartbeat", nth=2, change_request={"want_fence": False}),
)  # fmt: skip
async def no_automatic_unclean_election(controller: Controller) -> None:
    partition, _ = await allows_unclean_elections(controller)
    await partition.expect_state(leader=NO_LEADER)
