"""C-ISR: AlterPartition, with which partition leaders change the ISR."""

from __future__ import annotations

from typing import Final

from pykraft.conformance.case import Group, Level, expect, expect_errors, expect_rejections, on, only, require
from pykraft.conformance.controller.partitions import BROKER_EPOCHS_SINCE_VERSION, Partition, new_partition
from pykraft.conformance.controller.target import Controller
from pykraft.image.model import LeaderRecoveryState
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.alter_partition_request import BrokerState
from pykraft.protocol.uuids import random_uuid

GROUP: Final = Group[Controller]("C-ISR", "AlterPartition")
TOPIC_IDS_SINCE_VERSION: Final = 2
ACCEPTED: Final = on("AlterPartition", change={"topics": {"partitions": {"error_code": "NONE"}}})


async def in_sync(controller: Controller, replicas: int) -> Partition:
    """Create a partition whose replicas are all in sync."""
    return await new_partition(controller, *await controller.live_brokers(replicas))


def _lowest_version(controller: Controller) -> int:
    return controller.each_version(ApiKey.ALTER_PARTITION)[0]


async def _after_shrinking(controller: Controller) -> tuple[int, ErrorCode]:
    """Return the leader epoch after the first ISR shrink, and the error for a request with the epochs before it."""
    if (await controller.image()).metadata_version.is_leader_epoch_bump_required_on_isr_shrink:
        return 1, ErrorCode.FENCED_LEADER_EPOCH
    return 0, ErrorCode.INVALID_UPDATE_VERSION


@GROUP.case(
    "C-ISR-01", Level.MUST, "AlterPartition with a wrong BrokerEpoch gets a top-level STALE_BROKER_EPOCH",
    rule="A controller must reject AlterPartition with a top-level error, and change nothing, when the sender is not "
    "registered or its BrokerEpoch is not the registered one. The error should be STALE_BROKER_EPOCH.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, Fetch v13+",
    source="ReplicationControlManagerTest.testInvalidAlterPartitionRequests",
    mutant=on("AlterPartition", change={"error_code": "NONE"}),
)  # fmt: skip
async def other_broker_epoch(controller: Controller) -> None:
    partition = await in_sync(controller, 2)
    leader, unknown = partition.replicas[0], await controller.broker()
    codes = {}
    for label, broker_id, epoch in (
        ("stale BrokerEpoch", leader.id, leader.epoch - 1),
        ("newer BrokerEpoch", leader.id, leader.epoch + 1),
        ("unregistered broker", unknown.id, 0),
    ):
        request = partition.request(*partition.replicas)
        request.broker_id, request.broker_epoch = broker_id, epoch
        codes[label] = (await controller.send(request)).error_code
    expect_rejections(codes, ErrorCode.STALE_BROKER_EPOCH)
    await partition.expect_unchanged()


@GROUP.case(
    "C-ISR-02", Level.MUST, "an unknown topic gets UNKNOWN_TOPIC_ID, or UNKNOWN_TOPIC_OR_PARTITION before v2",
    rule="A controller must reject AlterPartition for a topic that does not exist: with UNKNOWN_TOPIC_ID from v2 on, "
    "and with UNKNOWN_TOPIC_OR_PARTITION in the versions that name topics.",
    apis="BrokerRegistration, BrokerHeartbeat, AlterPartition v2+",
    source="ReplicationControlManagerTest.testAlterPartitionHandleUnknownTopicIdOrName",
    mutant=ACCEPTED,
)  # fmt: skip
async def unknown_topic(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    unknown = Partition(controller, controller.topic_name(), random_uuid(controller.random), (broker,))
    expect(await unknown.alter(broker), error_code=ErrorCode.UNKNOWN_TOPIC_ID)
    if (lowest := _lowest_version(controller)) < TOPIC_IDS_SINCE_VERSION:
        expect(await unknown.alter(broker, version=lowest), error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)


@GROUP.case(
    "C-ISR-03", Level.MUST, "a LeaderEpoch or PartitionEpoch above the controller's gets NOT_CONTROLLER",
    rule="When the LeaderEpoch or PartitionEpoch of an AlterPartition is higher than the controller's, the controller "
    "must respond with NOT_CONTROLLER for the partition, so that the broker looks for a newer controller.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, Fetch v13+",
    source="ReplicationControlManager.validateAlterPartitionData; KAFKA-14154",
    mutant=ACCEPTED,
)  # fmt: skip
async def newer_epochs(controller: Controller) -> None:
    partition = await in_sync(controller, 2)
    leader = partition.replicas[0]
    codes = {
        "newer LeaderEpoch": (await partition.alter(leader, leader_epoch=1)).error_code,
        "newer PartitionEpoch": (await partition.alter(leader, partition_epoch=1)).error_code,
    }
    expect_errors(dict.fromkeys(codes, ErrorCode.NOT_CONTROLLER), codes)
    await partition.expect_unchanged()


@GROUP.case(
    "C-ISR-04", Level.MUST, "a stale LeaderEpoch gets FENCED_LEADER_EPOCH",
    rule="A controller must reject an AlterPartition whose LeaderEpoch is lower than the partition's with "
    "FENCED_LEADER_EPOCH, and change nothing.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, Fetch v13+",
    source="ReplicationControlManager.validateAlterPartitionData",
    mutant=ACCEPTED,
)  # fmt: skip
async def old_leader_epoch(controller: Controller) -> None:
    partition = await in_sync(controller, 2)
    old, new = partition.replicas
    expect(await old.heartbeat(want_fence=True), is_fenced=True)
    expect(await old.heartbeat(), is_fenced=False)
    response = await partition.alter(old)
    expect(response, error_code=ErrorCode.FENCED_LEADER_EPOCH)
    await partition.expect_state(isr=(new.id,), leader=new.id, leader_epoch=1)


@GROUP.case(
    "C-ISR-05", Level.MUST, "a stale PartitionEpoch gets INVALID_UPDATE_VERSION",
    rule="A controller must reject an AlterPartition whose PartitionEpoch is lower than the partition's with "
    "INVALID_UPDATE_VERSION, and change nothing.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, Fetch v13+",
    source="ReplicationControlManager.validateAlterPartitionData",
    mutant=ACCEPTED,
)  # fmt: skip
async def old_partition_epoch(controller: Controller) -> None:
    partition = await in_sync(controller, 2)
    response = await partition.alter(partition.replicas[0], partition_epoch=-1)
    expect(response, error_code=ErrorCode.INVALID_UPDATE_VERSION)
    await partition.expect_unchanged()


@GROUP.case(
    "C-ISR-06", Level.SHOULD, "AlterPartition from a follower gets INVALID_REQUEST",
    rule="A controller should reject an AlterPartition from a broker that does not lead the partition with "
    "INVALID_REQUEST, and change nothing.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, Fetch v13+",
    source="ReplicationControlManagerTest.testInvalidAlterPartitionRequests",
    mutant=ACCEPTED,
)  # fmt: skip
async def by_a_follower(controller: Controller) -> None:
    partition = await in_sync(controller, 2)
    _, follower = partition.replicas
    expect(await partition.alter(follower, by=follower), error_code=ErrorCode.INVALID_REQUEST)
    await partition.expect_unchanged()


@GROUP.case(
    "C-ISR-07", Level.SHOULD, "an ISR with a non-replica, with a duplicate or without the leader gets INVALID_REQUEST",
    rule="A controller should reject a new ISR with INVALID_REQUEST when it is empty, lacks the leader, has a broker "
    "twice, or has a broker that is no replica.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, Fetch v13+",
    source="ReplicationControlManagerTest.testInvalidAlterPartitionRequests",
    mutant=ACCEPTED,
)  # fmt: skip
async def invalid_isr(controller: Controller) -> None:
    leader, follower, other = await controller.live_brokers(3)
    partition = await new_partition(controller, leader, follower)
    isrs = {
        "ISR with a non-replica": (leader, follower, other),
        "ISR with a duplicate": (leader, follower, follower),
        "ISR without the leader": (follower,),
        "empty ISR": (),
    }
    codes = {label: (await partition.alter(*isr)).error_code for label, isr in isrs.items()}
    expect_errors(dict.fromkeys(isrs, ErrorCode.INVALID_REQUEST), codes)
    await partition.expect_unchanged()


@GROUP.case(
    "C-ISR-08", Level.MUST, "adding a fenced broker to the ISR gets INELIGIBLE_REPLICA",
    rule="A controller must reject a new ISR that has a fenced broker: with INELIGIBLE_REPLICA from AlterPartition v2 "
    "on, and with OPERATION_NOT_ATTEMPTED before.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition v2+, Fetch v13+",
    source="ReplicationControlManagerTest.testAlterPartitionShouldRejectFencedBrokers",
    mutant=ACCEPTED,
)  # fmt: skip
async def fenced_member(controller: Controller) -> None:
    (leader,), fenced = await controller.live_brokers(1), await controller.fenced_broker()
    partition = await new_partition(controller, leader, fenced)
    expect(await partition.alter(leader, fenced), error_code=ErrorCode.INELIGIBLE_REPLICA)
    if (lowest := _lowest_version(controller)) < TOPIC_IDS_SINCE_VERSION:
        response = await partition.alter(leader, fenced, version=lowest)
        expect(response, error_code=ErrorCode.OPERATION_NOT_ATTEMPTED)
    await partition.expect_state(isr=(leader.id,), partition_epoch=0)


@GROUP.case(
    "C-ISR-09", Level.MUST, "an ISR member with a stale broker epoch gets INELIGIBLE_REPLICA",
    rule="From AlterPartition v3 on, a controller must reject a new ISR with INELIGIBLE_REPLICA when a member's broker "
    "epoch is not the registered one, and must not check an epoch of -1.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v7+, AlterPartition v3+",
    source="ReplicationControlManagerTest.testAlterPartitionShouldRejectBrokersWithStaleEpoch; KIP-903", since="3.5",
    mutant=ACCEPTED,
)  # fmt: skip
async def restarted_member(controller: Controller) -> None:
    controller.version(ApiKey.ALTER_PARTITION, at_least=BROKER_EPOCHS_SINCE_VERSION)
    partition = await in_sync(controller, 2)
    leader, follower = partition.replicas
    for epoch, code in ((follower.epoch - 1, ErrorCode.INELIGIBLE_REPLICA), (-1, ErrorCode.NONE)):
        members = [BrokerState(leader.id, leader.epoch), BrokerState(follower.id, epoch)]
        expect(await partition.alter(new_isr_with_epochs=members), error_code=code)


@GROUP.case(
    "C-ISR-10", Level.SHOULD, "a request for the current ISR bumps no epoch",
    rule="A controller should accept an AlterPartition that asks for the current ISR, and increase neither the leader "
    "epoch nor the partition epoch.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v7+, AlterPartition",
    source="ReplicationControlManager.alterPartition",
    mutant=on("AlterPartition", change={"topics": {"partitions": {"partition_epoch": 1}}}),
)  # fmt: skip
async def unchanged(controller: Controller) -> None:
    partition = await in_sync(controller, 2)
    expect(await partition.alter(*partition.replicas), error_code=ErrorCode.NONE, leader_epoch=0, partition_epoch=0)


@GROUP.case(
    "C-ISR-11", Level.MUST, "shrinking and expanding the ISR each bump PartitionEpoch",
    rule="For each accepted ISR change, a controller must increase the partition epoch by one, write the change to the "
    "log and return the new state. A shrink also increases the leader epoch, but only below metadata.version 3.6-IV0 "
    "or during a migration from ZooKeeper.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, Fetch v13+",
    source="PartitionChangeBuilder.triggerLeaderEpochBumpForIsrShrinkIfNeeded; KAFKA-15021",
    mutant=on("AlterPartition", change={"topics": {"partitions": {"leader_epoch": 9}}}),
)  # fmt: skip
async def leaves_and_joins(controller: Controller) -> None:
    partition = await in_sync(controller, 3)
    leader, follower, last = partition.replicas
    leader_epoch, _ = await _after_shrinking(controller)
    for number, members in enumerate(((leader, follower), (leader, follower, last)), 1):
        isr = [each.id for each in members]
        expect(
            await partition.alter(*members), error_code=ErrorCode.NONE, leader_id=leader.id, leader_epoch=leader_epoch,
            isr=isr, leader_recovery_state=LeaderRecoveryState.RECOVERED, partition_epoch=number,
        )  # fmt: skip
        await partition.expect_state(isr=tuple(isr), leader_epoch=leader_epoch, partition_epoch=number)


@GROUP.case(
    "C-ISR-12", Level.MUST, "a retry of an ISR change that was already applied is rejected",
    rule="A controller must reject the retry of an ISR change that it has already applied, because the epochs of the "
    "request are stale by then.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, Fetch v13+",
    source="ReplicationControlManager.validateAlterPartitionData",
    mutant=ACCEPTED,
)  # fmt: skip
async def repeated_request(controller: Controller) -> None:
    partition = await in_sync(controller, 2)
    leader, follower = partition.replicas
    _, rejection = await _after_shrinking(controller)
    expect(await partition.alter(leader), error_code=ErrorCode.NONE)
    expect(await partition.alter(leader, follower), error_code=ErrorCode.NONE)
    expect(await partition.alter(leader, leader_epoch=0, partition_epoch=0), error_code=rejection)


@GROUP.case(
    "C-ISR-13", Level.MUST, "completing a reassignment that removes the leader gets NEW_LEADER_ELECTED",
    rule="When an ISR change completes a reassignment that removes the leader, the controller must elect one of the "
    "new replicas and, from AlterPartition v2 on, respond with NEW_LEADER_ELECTED.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartitionReassignments, AlterPartition v2+, Fetch "
    "v13+",
    source="ReplicationControlManagerTest.testReassignPartitions",
    mutant=ACCEPTED,
)  # fmt: skip
async def reassignment_removes_leader(controller: Controller) -> None:
    leader, follower, added = await controller.live_brokers(3)
    partition = await new_partition(controller, leader, follower)
    expect(await partition.reassign(follower, added), error_code=ErrorCode.NONE)
    await partition.state()
    expect(await partition.alter(leader, follower, added), error_code=ErrorCode.NEW_LEADER_ELECTED)
    await partition.expect_state(replicas=(follower.id, added.id), leader=follower.id, removing_replicas=())


@GROUP.case(
    "C-ISR-14", Level.MUST, "of two concurrent ISR changes with the same PartitionEpoch, only one succeeds",
    rule="Of two ISR changes that arrive at the same time with the same PartitionEpoch, a controller must accept "
    "exactly one and reject the other as stale.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, Fetch v13+",
    source="ReplicationControlManager.validateAlterPartitionData",
    mutant=ACCEPTED,
)  # fmt: skip
async def concurrent(controller: Controller) -> None:
    partition = await in_sync(controller, 3)
    leader, follower, last = partition.replicas
    responses = await controller.send_concurrently(partition.request(leader, follower), partition.request(leader, last))
    codes = sorted(only(only(response.topics).partitions).error_code for response in responses)
    _, rejection = await _after_shrinking(controller)
    require(codes == [ErrorCode.NONE, rejection], "errorCode of the two requests", [ErrorCode.NONE, rejection], codes)


@GROUP.case(
    "C-ISR-15", Level.MUST, "an unknown partition gets UNKNOWN_TOPIC_OR_PARTITION",
    rule="A controller must reject AlterPartition for a partition that an existing topic does not have with "
    "UNKNOWN_TOPIC_OR_PARTITION.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, Fetch v13+",
    source="ReplicationControlManager.validateAlterPartitionData",
    mutant=ACCEPTED,
)  # fmt: skip
async def unknown_partition(controller: Controller) -> None:
    partition = await in_sync(controller, 1)
    response = await partition.alter(*partition.replicas, partition_index=1)
    expect(response, error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    await partition.expect_unchanged()


@GROUP.case(
    "C-ISR-16", Level.SHOULD, "changing LeaderRecoveryState from RECOVERED to RECOVERING gets INVALID_REQUEST",
    rule="A controller should reject an AlterPartition that changes LeaderRecoveryState from RECOVERED back to "
    "RECOVERING with INVALID_REQUEST.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition v1+, Fetch v13+",
    source="ReplicationControlManager.validateAlterPartitionData; KIP-704",
    mutant=ACCEPTED,
)  # fmt: skip
async def recovers_again(controller: Controller) -> None:
    partition = await in_sync(controller, 2)
    response = await partition.alter(partition.replicas[0], leader_recovery_state=1)
    expect(response, error_code=ErrorCode.INVALID_REQUEST)
    await partition.expect_unchanged()


@GROUP.case(
    "C-ISR-17", Level.MUST, "each partition of an AlterPartition request gets its own error code",
    rule="A controller must judge each partition of an AlterPartition request on its own, and apply the valid changes "
    "even if it rejects others.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition v2+, Fetch v13+",
    source="ReplicationControlManager.alterPartition",
    mutant=ACCEPTED,
)  # fmt: skip
async def errors_by_partition(controller: Controller) -> None:
    good = await in_sync(controller, 2)
    leader, follower = good.replicas
    bad = await new_partition(controller, follower, leader)
    request = good.request(leader)
    request.topics += bad.request(leader, by=leader).topics
    response = await controller.send(request)
    found = {topic.topic_id: only(topic.partitions).error_code for topic in response.topics}
    expect_errors(
        {"as leader": ErrorCode.NONE, "as follower": ErrorCode.INVALID_REQUEST},
        {
            label: found.get(each.topic_id, ErrorCode.NONE)
            for label, each in (("as leader", good), ("as follower", bad))
        },
    )
    await good.expect_state(isr=(leader.id,))
    await bad.expect_unchanged()


@GROUP.case(
    "C-ISR-18", Level.MUST, "adding a broker in controlled shutdown to the ISR gets INELIGIBLE_REPLICA",
    rule="From AlterPartition v2 on, a controller must reject a new ISR that has a broker in controlled shutdown with "
    "INELIGIBLE_REPLICA.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition v2+, Fetch v13+",
    source="ReplicationControlManager.ineligibleReplicasForIsr; KIP-841",
    mutant=ACCEPTED,
)  # fmt: skip
async def member_shuts_down(controller: Controller) -> None:
    leader, follower, other = await controller.live_brokers(3)
    partition = await new_partition(controller, leader, follower)
    await new_partition(controller, follower, other)  # The follower leads this one, which delays its shutdown.
    expect(await other.heartbeat(current_metadata_offset=0), is_fenced=False)
    expect(await follower.heartbeat(want_shut_down=True), is_fenced=False, should_shut_down=False)
    await partition.expect_state(isr=(leader.id,))
    expect(await partition.alter(leader, follower), error_code=ErrorCode.INELIGIBLE_REPLICA)
