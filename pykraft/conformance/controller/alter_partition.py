"""C-ISR: AlterPartition, with which partition leaders change the ISR."""

from collections.abc import Mapping, Sequence
from functools import partial
from itertools import cycle, pairwise, permutations, product
from typing import Any, Final

from pykraft.conformance.case import (
    Group,
    Level,
    above,
    concurrently,
    expect,
    expect_errors,
    expect_rejection,
    expect_rejections,
    expect_success,
    if_possible,
    on,
    one_of,
    recommended,
    setting_up,
)
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.partitions import (
    BROKER_EPOCHS_SINCE_VERSION,
    TOPIC_IDS_SINCE_VERSION,
    Partition,
    created_partition,
    new_partition,
)
from pykraft.conformance.controller.rounds import in_rounds
from pykraft.conformance.controller.situations import unregistered_senders
from pykraft.conformance.controller.target import Controller, assigned_topic
from pykraft.conformance.controller.topics import create, delete_topics
from pykraft.core.image.model import LeaderRecoveryState, ZkMigrationState
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.alter_partition_request import BrokerState
from pykraft.protocol.uuids import random_uuid

GROUP: Final = Group[Controller]("C-ISR", "AlterPartition", runs=in_rounds)
ACCEPTED: Final = on("AlterPartition", change={"topics": {"partitions": {"error_code": "NONE"}}})


STALE: Final = one_of(ErrorCode.FENCED_LEADER_EPOCH, ErrorCode.INVALID_UPDATE_VERSION)
"""The errors for a request with stale epochs. After either, a leader waits for the partition's new state."""


async def in_sync(controller: Controller, replicas: int) -> Partition:
    """Create a partition whose replicas are all in sync."""
    return await new_partition(controller, *await controller.live_brokers(replicas))


async def _bump_on_shrink(controller: Controller) -> bool:
    """Return whether an ISR shrink must raise the leader epoch."""
    image = await controller.image()
    is_migrating = image.zk_migration_state is ZkMigrationState.MIGRATION
    return is_migrating or image.metadata_version.is_leader_epoch_bump_required_on_isr_shrink


async def _shrunk(controller: Controller) -> tuple[Partition, list[Sequence[Broker]]]:
    """Create a partition, and return it with ISRs to propose: a smaller ISR and the current ISR.

    In the richer set-up (`controller.is_varied`), the ISR is shrunk first, and a larger ISR is returned too.
    """
    partition = await in_sync(controller, 3 if controller.is_varied else 2)
    if controller.is_varied:
        with setting_up("shrinking an ISR"):
            expect(await partition.alter(*partition.replicas[:2]), error_code=ErrorCode.NONE)
    await partition.state()
    return partition, [partition.replicas[: size + 1] for size in range(len(partition.replicas))]


@GROUP.case(
    "C-ISR-01",
    Level.MUST,
    "AlterPartition with a wrong BrokerEpoch gets a top-level STALE_BROKER_EPOCH",
    rule="A controller must reject AlterPartition with a top-level error, and change nothing, when the sender is not "
    "registered or its BrokerEpoch is not the registered one. The error should be STALE_BROKER_EPOCH.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, Fetch v13+",
    source="ReplicationControlManagerTest.testInvalidAlterPartitionRequests",
    mutant=on("AlterPartition", change={"error_code": "NONE"}),
)
async def other_broker_epoch(controller: Controller) -> None:
    partition = await new_partition(controller, *await controller.brokers(live=2, fenced=0, has_restarted=True))
    leader = partition.replicas[0]
    senders = {label: (leader.id, epoch) for label, epoch in leader.wrong_epochs().items()}
    senders |= await unregistered_senders(controller)
    for version, isr in product(controller.tried_versions(ApiKey.ALTER_PARTITION), ([leader], partition.replicas)):
        codes, request = {}, partition.request(*isr, version=version)
        for label, sender in senders.items():
            request.broker_id, request.broker_epoch = sender
            codes[label] = (await controller.send(request, version)).error_code
        expect_rejections(codes, ErrorCode.STALE_BROKER_EPOCH)
    await partition.expect_unchanged()


@GROUP.case(
    "C-ISR-02",
    Level.MUST,
    "an unknown topic gets UNKNOWN_TOPIC_ID, or UNKNOWN_TOPIC_OR_PARTITION before v2",
    rule="A controller must reject AlterPartition for a topic that does not exist: with UNKNOWN_TOPIC_ID from v2 on, "
    "and with UNKNOWN_TOPIC_OR_PARTITION in the versions that name topics.",
    apis="BrokerRegistration, BrokerHeartbeat, AlterPartition v2+",
    source="ReplicationControlManagerTest.testAlterPartitionHandleUnknownTopicIdOrName",
    mutant=ACCEPTED,
)
async def unknown_topic(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    partitions = [Partition(controller, controller.topic_name(), random_uuid(controller.random), (broker,))]
    former: list[Partition] = []
    if controller.is_varied:
        with if_possible("a deleted topic"):
            deleted = await new_partition(controller, broker)
            await delete_topics(controller, *(name for name, _ in deleted.indexes))
            partitions.append(deleted)
        with if_possible("a name that is used again"):
            recreated = await new_partition(controller, broker)
            await delete_topics(controller, *(name for name, _ in recreated.indexes))
            await create(controller, *(assigned_topic(name, *[[broker]] * 3) for name, _ in recreated.indexes))
            former.append(recreated)
    for unknown in former:
        await unknown.expect_rejected(ErrorCode.UNKNOWN_TOPIC_ID, broker)
    for unknown in partitions:
        await unknown.expect_rejected(
            ErrorCode.UNKNOWN_TOPIC_ID, broker, before_v2=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        )


@GROUP.case(
    "C-ISR-03",
    Level.MUST,
    "a LeaderEpoch or PartitionEpoch above the controller's gets NOT_CONTROLLER",
    rule="When the LeaderEpoch or PartitionEpoch of an AlterPartition is higher than the controller's, the controller "
    "must respond with NOT_CONTROLLER for the partition, so that the broker looks for a newer controller. If the "
    "other epoch is lower, the error for a stale epoch is right too.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, Fetch v13+",
    source="ReplicationControlManager.validateAlterPartitionData; KAFKA-14154",
    mutant=ACCEPTED,
)
async def newer_epochs(controller: Controller) -> None:
    partition, isrs = await _shrunk(controller)
    for isr, (leader_by, partition_by) in product(isrs, ((1, 0), (0, 1), (1, 1), (9, 0), (0, 9), (1, -1), (-1, 1))):
        await partition.expect_rejected(
            one_of(ErrorCode.NOT_CONTROLLER, *(STALE if min(leader_by, partition_by) < 0 else ())),
            *isr,
            leader_epoch=partition.leader_epoch + leader_by,
            partition_epoch=partition.partition_epoch + partition_by,
        )
    follower = partition.replicas[1]  # A newer controller may have made it the leader.
    await partition.expect_rejected(
        ErrorCode.NOT_CONTROLLER, follower, by=follower, leader_epoch=partition.leader_epoch + 1
    )
    await partition.expect_state(leader_epoch=partition.leader_epoch, partition_epoch=partition.partition_epoch)


@GROUP.case(
    "C-ISR-04",
    Level.MUST,
    "a stale LeaderEpoch gets FENCED_LEADER_EPOCH",
    rule="A controller must reject an AlterPartition whose LeaderEpoch is lower than the partition's with "
    "FENCED_LEADER_EPOCH, and change nothing. If the PartitionEpoch is lower too, INVALID_UPDATE_VERSION is as right.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, Fetch v13+",
    source="ReplicationControlManager.validateAlterPartitionData",
    mutant=ACCEPTED,
)
async def old_leader_epoch(controller: Controller) -> None:
    partition = await in_sync(controller, 3)
    old, *others = partition.replicas
    expect(await old.heartbeat(want_fence=True), is_fenced=True)
    await old.unfence()
    await partition.expect_rejected(STALE, old)
    await partition.expect_state(isr=[broker.id for broker in others], leader_epoch=above(partition.leader_epoch))
    states = await partition.states()
    leader_id = states[0].leader
    # The controller may have elected either follower for each twin.
    partition.twins = [
        twin for twin, state in zip(partition.twins, states[1:], strict=True) if state.leader == leader_id
    ]
    new = next((broker for broker in others if broker.id == leader_id), old)
    for isr, epoch in product(([new], others, partition.replicas), range(-1, partition.leader_epoch)):
        await partition.expect_rejected(ErrorCode.FENCED_LEADER_EPOCH, *isr, by=new, leader_epoch=epoch)


@GROUP.case(
    "C-ISR-05",
    Level.MUST,
    "a stale PartitionEpoch gets INVALID_UPDATE_VERSION",
    rule="A controller must reject an AlterPartition whose PartitionEpoch is lower than the partition's with "
    "INVALID_UPDATE_VERSION, and change nothing.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, Fetch v13+",
    source="ReplicationControlManager.validateAlterPartitionData",
    mutant=ACCEPTED,
)
async def old_partition_epoch(controller: Controller) -> None:
    partition, isrs = await _shrunk(controller)
    for isr, epoch in product(isrs, range(-1, partition.partition_epoch)):
        await partition.expect_rejected(ErrorCode.INVALID_UPDATE_VERSION, *isr, partition_epoch=epoch)
    await partition.expect_state(leader_epoch=partition.leader_epoch, partition_epoch=partition.partition_epoch)


@GROUP.case(
    "C-ISR-06",
    Level.SHOULD,
    "AlterPartition from a follower gets INVALID_REQUEST",
    rule="A controller should reject an AlterPartition from a broker that does not lead the partition with "
    "INVALID_REQUEST, and change nothing.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, Fetch v13+",
    source="ReplicationControlManagerTest.testInvalidAlterPartitionRequests",
    mutant=ACCEPTED,
)
async def by_a_follower(controller: Controller) -> None:
    partition = await in_sync(controller, 2)
    _, follower = partition.replicas
    expect(await partition.alter(follower, by=follower), error_code=ErrorCode.INVALID_REQUEST)
    await partition.expect_unchanged()


@GROUP.case(
    "C-ISR-07",
    Level.SHOULD,
    "an ISR with a non-replica, with a duplicate or without the leader gets INVALID_REQUEST",
    rule="A controller should reject a new ISR with INVALID_REQUEST when it is empty, lacks the leader, has a broker "
    "twice, or has a broker that is no replica.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, Fetch v13+",
    source="ReplicationControlManagerTest.testInvalidAlterPartitionRequests",
    mutant=ACCEPTED,
)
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


async def _expect_ineligible(partition: Partition, ineligible: Broker, follower: Broker, **options: Any) -> None:
    """Check that AlterPartition gets INELIGIBLE_REPLICA for several ISRs that contain the `ineligible` broker.

    The ISRs have it at different positions, with and without `follower`. If the version has broker epochs, one more
    request sets them to -1.
    """
    leader, code = partition.replicas[0], ErrorCode.INELIGIBLE_REPLICA
    for isr in (
        (leader, follower, ineligible),
        (leader, ineligible, follower),
        (ineligible, leader),
        (leader, ineligible),
    ):
        await partition.expect_rejected(code, *isr, **options)
    if partition.controller.version(ApiKey.ALTER_PARTITION) >= BROKER_EPOCHS_SINCE_VERSION:
        members = [BrokerState(broker.id, -1) for broker in (leader, follower, ineligible)]
        await partition.expect_rejected(code, new_isr_with_epochs=members)


@GROUP.case(
    "C-ISR-08",
    Level.MUST,
    "adding a fenced broker to the ISR gets INELIGIBLE_REPLICA",
    rule="A controller must reject a new ISR that has a fenced broker: with INELIGIBLE_REPLICA from AlterPartition v2 "
    "on, and with OPERATION_NOT_ATTEMPTED before.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition v2+, Fetch v13+",
    source="ReplicationControlManagerTest.testAlterPartitionShouldRejectFencedBrokers",
    mutant=ACCEPTED,
)
async def fenced_member(controller: Controller) -> None:
    leader, follower, fenced, lagging = await controller.brokers(live=2, fenced=2)
    if controller.is_varied:
        expect_success(await fenced.heartbeat())
    partition = await new_partition(controller, leader, follower, fenced, lagging)
    if controller.is_varied:
        with setting_up("fencing a broker"):
            await concurrently(fenced.fence, lagging.unfence)
            await partition.expect_state(isr=(leader.id, follower.id))
        for joining in permutations((lagging, fenced)):
            await partition.expect_rejected(ErrorCode.INELIGIBLE_REPLICA, leader, follower, *joining)
    await _expect_ineligible(partition, fenced, follower, before_v2=ErrorCode.OPERATION_NOT_ATTEMPTED)
    if controller.is_varied:
        await fenced.restart_if_accepted()
        await partition.expect_rejected(ErrorCode.INELIGIBLE_REPLICA, leader, follower, fenced)
    await partition.expect_state(isr=(leader.id, follower.id), partition_epoch=partition.partition_epoch)


@GROUP.case(
    "C-ISR-09",
    Level.MUST,
    "an ISR member with a stale broker epoch gets INELIGIBLE_REPLICA",
    rule="From AlterPartition v3 on, a controller must reject a new ISR with INELIGIBLE_REPLICA when a member's broker "
    "epoch is not the registered one, and must not check an epoch of -1.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v7+, AlterPartition v3+",
    source="ReplicationControlManagerTest.testAlterPartitionShouldRejectBrokersWithStaleEpoch; KIP-903",
    since="3.5",
    mutant=ACCEPTED,
)
async def restarted_member(controller: Controller) -> None:
    controller.version(ApiKey.ALTER_PARTITION, at_least=BROKER_EPOCHS_SINCE_VERSION)
    partition = await in_sync(controller, 3)
    if controller.is_varied:
        with setting_up("shrinking an ISR"):
            expect(await partition.alter(*partition.replicas[:2]), error_code=ErrorCode.NONE)
        with setting_up("restarting a broker"):
            await partition.replicas[-1].fence()
            await partition.replicas[-1].restart_if_accepted()
            await partition.replicas[-1].unfence()
    registered = {broker.id: broker.epoch for broker in partition.replicas}
    unchecked = dict.fromkeys(registered, -1)

    def members(epochs: Mapping[int, int]) -> list[BrokerState]:
        return [BrokerState(broker_id, epoch) for broker_id, epoch in epochs.items()]

    for broker, others in product(partition.replicas, (registered, unchecked)):
        for epoch in sorted({broker.epoch - 1, broker.epoch + 1, max(0, broker.previous_epoch)} - {broker.epoch, -1}):
            isr = members(others | {broker.id: epoch})
            await partition.expect_rejected(ErrorCode.INELIGIBLE_REPLICA, new_isr_with_epochs=isr)
    for epochs in registered | {partition.replicas[-1].id: -1}, unchecked:
        expect(await partition.alter(new_isr_with_epochs=members(epochs)), error_code=ErrorCode.NONE)
        if partition.twins:
            # The next request must change the ISR. If it proposes the current one, a controller may bump the epochs
            # of only some of the request's partitions. C-ISR-10 checks such requests.
            with setting_up("shrinking an ISR"):
                expect(await partition.alter(*partition.replicas[:2]), error_code=ErrorCode.NONE)


@GROUP.case(
    "C-ISR-10",
    Level.SHOULD,
    "a request for the current ISR bumps no epoch",
    rule="A controller should accept an AlterPartition that asks for the current ISR, and increase neither the leader "
    "epoch nor the partition epoch.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v7+, AlterPartition",
    source="ReplicationControlManager.alterPartition",
    mutant=on("AlterPartition", change={"topics": {"partitions": {"partition_epoch": 1}}}),
)
async def unchanged(controller: Controller) -> None:
    partition = await in_sync(controller, 2)
    epochs = {"leader_epoch": partition.leader_epoch, "partition_epoch": partition.partition_epoch}
    expect(await partition.alter(*partition.replicas), error_code=ErrorCode.NONE, **epochs)


@GROUP.case(
    "C-ISR-11",
    Level.MUST,
    "shrinking and expanding the ISR each bump PartitionEpoch",
    rule="For each accepted ISR change, a controller must increase the partition epoch, write the change to the log "
    "and return the new state. Below metadata.version 3.6-IV0 and during a migration from ZooKeeper, a shrink must "
    "also increase the leader epoch. Any other ISR change should keep it.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, Fetch v13+",
    source="PartitionChangeBuilder.triggerLeaderEpochBumpForIsrShrinkIfNeeded; KAFKA-15021",
    mutant=on("AlterPartition", change={"topics": {"partitions": {"leader_epoch": 9}}}),
)
async def leaves_and_joins(controller: Controller) -> None:
    partition = await in_sync(controller, 3)
    leader, follower, last = partition.replicas
    needs_bump = await _bump_on_shrink(controller)
    isrs = [
        partition.replicas,
        (leader, follower),
        partition.replicas,
        (leader,),
        (last, leader),
        (leader, follower),
        (leader,),
        partition.replicas,
    ]
    versions = cycle(controller.tried_versions(ApiKey.ALTER_PARTITION))
    for old, new in pairwise(isrs):
        isr = [broker.id for broker in new]
        shrinks = any(broker.id not in isr for broker in old)
        leader_epoch, partition_epoch = partition.leader_epoch, partition.partition_epoch
        result = await partition.alter(*new, version=next(versions))
        expect(
            result,
            error_code=ErrorCode.NONE,
            leader_id=leader.id,
            isr=sorted(isr),
            leader_recovery_state=LeaderRecoveryState.RECOVERED,
            partition_epoch=above(partition_epoch),
        )
        if shrinks and needs_bump:
            expect(result, leader_epoch=above(leader_epoch))
        else:
            with recommended():
                expect(result, leader_epoch=leader_epoch)
        epochs = {"leader_epoch": result.leader_epoch, "partition_epoch": result.partition_epoch}
        await partition.expect_state(isr=isr, leader=leader.id, **epochs)


@GROUP.case(
    "C-ISR-12",
    Level.MUST,
    "a retry of an ISR change that was already applied is rejected",
    rule="A controller must reject the retry of an ISR change that it has already applied, because the epochs of the "
    "request are stale by then.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, Fetch v13+",
    source="ReplicationControlManager.validateAlterPartitionData",
    mutant=ACCEPTED,
)
async def repeated_request(controller: Controller) -> None:
    partition = await in_sync(controller, 2)
    leader, follower = partition.replicas
    await partition.state()
    retries = []
    for isr in (leader,), (leader, follower):
        epochs: dict[str, Any] = {"leader_epoch": partition.leader_epoch, "partition_epoch": partition.partition_epoch}
        expect(await partition.alter(*isr), error_code=ErrorCode.NONE)
        retries.append(partial(partition.expect_rejected, STALE, *isr, **epochs))
        for retry in retries:
            await retry()


@GROUP.case(
    "C-ISR-13",
    Level.MUST,
    "completing a reassignment that removes the leader gets NEW_LEADER_ELECTED",
    rule="When an ISR change completes a reassignment that removes the leader, the controller must elect one of the "
    "new replicas and, from AlterPartition v2 on, respond with NEW_LEADER_ELECTED.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartitionReassignments, AlterPartition v2+, Fetch "
    "v13+",
    source="ReplicationControlManagerTest.testReassignPartitions",
    mutant=ACCEPTED,
)
async def reassignment_removes_leader(controller: Controller) -> None:
    leader, follower, added, fourth = await controller.live_brokers(4)
    for target in (follower, added), (added, fourth):
        partition = await new_partition(controller, leader, follower)
        expect(await partition.reassign(*target), error_code=ErrorCode.NONE)
        await partition.state()
        isr = {broker.id: broker for broker in (leader, follower, *target)}.values()
        expect(await partition.alter(*isr), error_code=ErrorCode.NEW_LEADER_ELECTED)
        ids = tuple(broker.id for broker in target)
        await partition.expect_state(replicas=ids, leader=one_of(*ids), removing_replicas=())


@GROUP.case(
    "C-ISR-14",
    Level.MUST,
    "of two concurrent ISR changes with the same PartitionEpoch, only one succeeds",
    rule="Of two ISR changes that arrive at the same time with the same PartitionEpoch, a controller must accept "
    "exactly one and reject the other as stale.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, Fetch v13+",
    source="ReplicationControlManager.validateAlterPartitionData",
    mutant=ACCEPTED,
)
async def concurrent(controller: Controller) -> None:
    partition = await in_sync(controller, 3)
    leader, follower, last = partition.replicas
    different: list[tuple[Broker, ...]] = [(leader, follower), (leader, last)]
    for isrs in different, [(leader,)] * 2, different:
        responses = await controller.send_concurrently(*(partition.request(*isr) for isr in isrs))
        codes = [partition.altered(response).error_code for response in responses]
        expect_errors(
            {"one request": ErrorCode.NONE, "the other": STALE}, {"one request": min(codes), "the other": max(codes)}
        )
        accepted = [broker.id for broker in isrs[codes.index(ErrorCode.NONE)]]
        await partition.expect_state(isr=accepted, partition_epoch=above(partition.partition_epoch))


@GROUP.case(
    "C-ISR-15",
    Level.MUST,
    "an unknown partition gets UNKNOWN_TOPIC_OR_PARTITION",
    rule="A controller must reject AlterPartition for a partition that an existing topic does not have with "
    "UNKNOWN_TOPIC_OR_PARTITION.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, Fetch v13+",
    source="ReplicationControlManager.validateAlterPartitionData",
    mutant=ACCEPTED,
)
async def unknown_partition(controller: Controller) -> None:
    partition = await in_sync(controller, 1)
    for unknown in partition.missing():
        await unknown.expect_rejected(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, *partition.replicas)
        request = partition.request(*partition.replicas)
        request.topics[0].partitions += unknown.request(*partition.replicas).topics[0].partitions
        expect(unknown.altered(await controller.send(request)), error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    await partition.expect_state(isr=[partition.replicas[0].id])


@GROUP.case(
    "C-ISR-16",
    Level.SHOULD,
    "changing LeaderRecoveryState from RECOVERED to RECOVERING gets INVALID_REQUEST",
    rule="A controller should reject an AlterPartition that changes LeaderRecoveryState from RECOVERED back to "
    "RECOVERING with INVALID_REQUEST.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition v1+, Fetch v13+",
    source="ReplicationControlManager.validateAlterPartitionData; KIP-704",
    mutant=ACCEPTED,
)
async def recovers_again(controller: Controller) -> None:
    partition = await in_sync(controller, 2)
    response = await partition.alter(partition.replicas[0], leader_recovery_state=1)
    expect(response, error_code=ErrorCode.INVALID_REQUEST)
    await partition.expect_unchanged()


@GROUP.case(
    "C-ISR-17",
    Level.MUST,
    "each partition of an AlterPartition request gets its own error code",
    rule="A controller must judge each partition of an AlterPartition request on its own, and apply the valid changes "
    "even if it rejects others.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition v2+, Fetch v13+",
    source="ReplicationControlManager.alterPartition",
    mutant=ACCEPTED,
)
async def errors_by_partition(controller: Controller) -> None:
    controller.version(ApiKey.ALTER_PARTITION, at_least=TOPIC_IDS_SINCE_VERSION)
    leader, follower, fenced = await controller.brokers(live=2, fenced=1)
    invalid: list[tuple[Sequence[Broker], dict[str, Any]]] = [
        ([leader], {"partition_epoch": -1}),
        ([leader], {"leader_epoch": -1}),
        ([leader], {"leader_epoch": 2**30}),
        ([leader, follower, fenced], {}),
        ([follower], {}),
    ]
    count = 2 * len(invalid) + 1
    name = await controller.topic(*[[leader, follower, fenced]] * count)
    first = await created_partition(controller, name, controller.topic_ids[name], leader)
    foreign, last = await new_partition(controller, follower, leader), await new_partition(controller, leader, follower)
    unknown = Partition(controller, controller.topic_name(), random_uuid(controller.random), (leader,))
    # Within one topic, valid and invalid changes alternate.
    request = first.request(leader)
    entries = request.topics[0].partitions
    for isr, fields in invalid:
        entries += first.at(len(entries)).request(*isr, **fields).topics[0].partitions
        entries += first.at(len(entries)).request(leader).topics[0].partitions
    entries.insert(1, first.at(count).request(leader).topics[0].partitions[0])
    for partition in unknown, foreign, last:
        request.topics += partition.request(leader, by=leader).topics
    response = await controller.send(request)
    expect_rejection(foreign.altered(response), ErrorCode.INVALID_REQUEST)
    for partition in last, *map(first.at, range(0, count, 2)):
        expect(partition.altered(response), error_code=ErrorCode.NONE)
        await partition.expect_state(isr=(leader.id,))
    for partition in map(first.at, range(1, count, 2)):
        if partition.altered(response).error_code:  # Each kind of invalid change has a case of its own.
            await partition.expect_state(partition_epoch=first.partition_epoch)
    await foreign.expect_unchanged()


@GROUP.case(
    "C-ISR-18",
    Level.MUST,
    "adding a broker in controlled shutdown to the ISR gets INELIGIBLE_REPLICA",
    rule="From AlterPartition v2 on, a controller must reject a new ISR that has a broker in controlled shutdown with "
    "INELIGIBLE_REPLICA.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition v2+, Fetch v13+",
    source="ReplicationControlManager.ineligibleReplicasForIsr; KIP-841",
    mutant=ACCEPTED,
)
async def member_shuts_down(controller: Controller) -> None:
    leader, follower, other = await controller.live_brokers(3)
    partition = await new_partition(controller, leader, follower, other)
    await controller.topic([follower, other])  # The follower leads this one, which delays its shutdown.
    expect(await other.heartbeat(current_metadata_offset=0), is_fenced=False)
    expect(await follower.heartbeat(want_shut_down=True), should_shut_down=False)
    await partition.state()
    await _expect_ineligible(partition, follower, other)
