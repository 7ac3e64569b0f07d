"""C-ELE: leader elections and partition reassignments."""

from collections.abc import Sequence
from typing import Final

from pykraft.conformance.case import (
    Group,
    Level,
    above,
    concurrently,
    expect,
    expect_all,
    expect_equal,
    expect_errors,
    expect_success,
    if_possible,
    on,
    one_of,
    recommended,
)
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.configs import ConfigOperation, alter, change
from pykraft.conformance.controller.partitions import (
    Election,
    Partition,
    created_partition,
    expect_partition,
    new_partition,
)
from pykraft.conformance.controller.rejections import changing_nothing
from pykraft.conformance.controller.rounds import in_rounds
from pykraft.conformance.controller.situations import unregister
from pykraft.conformance.controller.target import UNCLEAN_KEY, Controller
from pykraft.core.image.model import NO_LEADER, LeaderRecoveryState
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.list_partition_reassignments_request import (
    ListPartitionReassignmentsRequestData,
    ListPartitionReassignmentsTopics,
)
from pykraft.protocol.uuids import ZERO_UUID

GROUP: Final = Group[Controller]("C-ELE", "elections and reassignments", runs=in_rounds)
ELECTED: Final = on("ElectLeaders", change={"replica_election_results": {"partition_result": {"error_code": "NONE"}}})
REASSIGNED: Final = on("AlterPartitionReassignments", change={"responses": {"partitions": {"error_code": "NONE"}}})


@GROUP.case(
    "C-ELE-01",
    Level.MUST,
    "a preferred election gets ELECTION_NOT_NEEDED when the preferred replica leads",
    rule="A controller must respond to a preferred election with ELECTION_NOT_NEEDED when the first replica already "
    "leads, and with UNKNOWN_TOPIC_OR_PARTITION for a partition that does not exist.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, ElectLeaders",
    source="ReplicationControlManagerTest.testElectPreferredLeaders",
    mutant=ELECTED,
)
async def not_needed(controller: Controller) -> None:
    leader, follower, fenced = await controller.brokers(live=2, fenced=1)
    partitions = [await new_partition(controller, leader, follower)]
    if controller.is_varied:
        partitions += [await new_partition(controller, leader), await new_partition(controller, leader, fenced)]
    missing = [*partitions[0].missing(), Partition(controller, controller.topic_name(), ZERO_UUID, ())]
    async with changing_nothing(controller):
        for version in controller.tried_versions(ApiKey.ELECT_LEADERS):
            for partition in partitions:
                expect(await partition.elect(Election.PREFERRED, version), error_code=ErrorCode.ELECTION_NOT_NEEDED)
            for partition in missing:
                expect(
                    await partition.elect(Election.PREFERRED, version), error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
                )


@GROUP.case(
    "C-ELE-02",
    Level.MUST,
    "a preferred election elects the preferred replica once it is in the ISR",
    rule="A preferred election must make the first replica the leader if it is in the ISR, increase the leader epoch, "
    "and leave the ISR as it is.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartition, ElectLeaders, Fetch v13+",
    source="ReplicationControlManagerTest.testElectPreferredLeaders",
    mutant=on("ElectLeaders", version=2, change_request={"election_type": Election.UNCLEAN.value}),
)
async def preferred(controller: Controller) -> None:
    leader, follower, broker, lagging = await controller.brokers(live=2, fenced=2)
    partition = await new_partition(controller, broker, leader, lagging, follower)
    await concurrently(broker.unfence, lagging.unfence)
    _ = await partition.elect(Election.PREFERRED)  # C-ELE-03 checks the error; here it must only not elect.
    await partition.expect_state(leader=one_of(leader.id, follower.id))
    for place, state in zip(partition.places, await partition.states(), strict=True):
        # The controller may have chosen either ISR member for each twin.
        twin = Partition(controller, place.topic, place.topic_id, partition.replicas, index=place.partition)
        await twin.state()
        sender = leader if state.leader == leader.id else follower
        expect(await twin.alter(leader, broker, follower, by=sender), error_code=ErrorCode.NONE)
    before = await partition.state()
    expect(await partition.elect(Election.PREFERRED), error_code=ErrorCode.NONE)
    await partition.expect_state(leader=broker.id, leader_epoch=above(before.leader_epoch), isr=before.isr)


@GROUP.case(
    "C-ELE-03",
    Level.SHOULD,
    "a fenced preferred replica gets PREFERRED_LEADER_NOT_AVAILABLE",
    rule="A controller should respond to a preferred election with PREFERRED_LEADER_NOT_AVAILABLE when the first "
    "replica is fenced.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, ElectLeaders",
    source="ReplicationControlManagerTest.testElectPreferredLeaders",
    mutant=ELECTED,
)
async def preferred_is_fenced(controller: Controller) -> None:
    (leader,), broker = await controller.live_brokers(1), await controller.fenced_broker()
    partition = await new_partition(controller, broker, leader)
    expect(await partition.elect(Election.PREFERRED), error_code=ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE)


@GROUP.case(
    "C-ELE-04",
    Level.SHOULD,
    "an unclean election requires a leaderless partition and an unfenced replica",
    rule="A controller should respond to an unclean election with ELECTION_NOT_NEEDED when the partition has a leader, "
    "and with ELIGIBLE_LEADERS_NOT_AVAILABLE when all its replicas are fenced.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, ElectLeaders v1+",
    source="ReplicationControlManagerTest.testElectUncleanLeaders_WithoutElr",
    mutant=ELECTED,
)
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
    "C-ELE-05",
    Level.MUST,
    "AlterPartitionReassignments rejects an unknown partition and invalid replicas",
    rule="A controller must reject the reassignment of an unknown partition with UNKNOWN_TOPIC_OR_PARTITION, and "
    "target replicas that are empty, have a duplicate or have an unregistered broker with "
    "INVALID_REPLICA_ASSIGNMENT.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartitionReassignments",
    source="ReplicationControlManager.alterPartitionReassignment; "
    "ReplicationControlManager.validateManualPartitionAssignment",
    mutant=REASSIGNED,
)
async def invalid_reassignment(controller: Controller) -> None:
    (a, b, c), unknown = await controller.live_brokers(3), await controller.broker()
    partition = await new_partition(controller, a)
    if controller.is_varied:
        expect_success(await partition.reassign(a, c))
        with if_possible("a replica that was unregistered"):
            await unregister(controller, c)
            unknown = c
    targets = {
        "no replicas": (),
        "an unknown broker": (a, unknown),
        "only an unknown broker": (unknown,),
        "an unknown broker in the middle": (b, unknown, a),
        "a duplicate replica": (a, a),
        "a duplicate replica apart": (a, b, a),
        "a duplicate new replica": (a, b, b),
    }
    async with changing_nothing(controller):
        codes = {label: (await partition.reassign(*target)).error_code for label, target in targets.items()}
        expect_all(codes, ErrorCode.INVALID_REPLICA_ASSIGNMENT)
        for missing in *partition.missing(), Partition(controller, controller.topic_name(), ZERO_UUID, ()):
            expect(await missing.reassign(a), error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
            expect(await missing.reassign(replicas=None), error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)


def _ids(*brokers: Broker) -> tuple[int, ...]:
    return tuple(broker.id for broker in brokers)


async def expect_listed(partition: Partition, **wanted: Sequence[int]) -> None:
    """Check that ListPartitionReassignments lists the partition with the `wanted` fields.

    Without `wanted`, check that the partition is not listed. The request is sent with and without a topic filter.
    """
    places = partition.places if wanted else []
    expected = {str(place): {name: sorted(ids) for name, ids in wanted.items()} for place in places}
    indexes = {name: sorted({0, *numbers}) for (name, _), numbers in partition.indexes.items()}
    for topics in [ListPartitionReassignmentsTopics(name, numbers) for name, numbers in indexes.items()], None:
        response = await partition.controller.send(ListPartitionReassignmentsRequestData(topics=topics))
        expect(response, error_code=ErrorCode.NONE)
        found = {
            f"{topic.name}-{ongoing.partition_index}": {name: sorted(getattr(ongoing, name)) for name in wanted}
            for topic in response.topics
            if topic.name in indexes
            for ongoing in topic.partitions
        }
        expect_equal("listed reassignment of", expected, found)


@GROUP.case(
    "C-ELE-06",
    Level.MUST,
    "ListPartitionReassignments shows a reassignment until it is cancelled",
    rule="ListPartitionReassignments must show an ongoing reassignment with its adding and removing replicas. "
    "Cancelling it, with null as Replicas, must restore the original replicas.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartitionReassignments, ListPartitionReassignments, "
    "Fetch v13+",
    source="ReplicationControlManagerTest.testCancelReassignPartitions",
    mutant=on("ListPartitionReassignments", change={"topics": []}),
)
async def cancelled(controller: Controller) -> None:
    a, b, c, d = await controller.live_brokers(4)
    partition = await new_partition(controller, a, b)
    for target, adding, removing in ((a, c), (c,), (b,)), ((a, b, c), (c,), ()), ((c, d), (c, d), (a, b)):
        expect(await partition.reassign(*target), error_code=ErrorCode.NONE)
        if len(adding) > 1 and controller.is_varied:
            with if_possible("a new replica that has caught up"):
                await partition.state()
                expect_success(await partition.alter(a, b, c))
        await expect_listed(
            partition,
            replicas=_ids(*target, *removing),
            adding_replicas=_ids(*adding),
            removing_replicas=_ids(*removing),
        )
        expect(await partition.reassign(replicas=None), error_code=ErrorCode.NONE)
        await expect_listed(partition)
        original = _ids(a, b) if a in target else one_of(_ids(a, b), _ids(b, a))  # Kafka sorts the removing replicas.
        await partition.expect_state(replicas=original, isr=_ids(a, b), adding_replicas=(), removing_replicas=())


@GROUP.case(
    "C-ELE-07",
    Level.SHOULD,
    "cancelling without a reassignment gets NO_REASSIGNMENT_IN_PROGRESS",
    rule="A controller should respond with NO_REASSIGNMENT_IN_PROGRESS when asked to cancel the reassignment of a "
    "partition that has none.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartitionReassignments",
    source="ReplicationControlManagerTest.testCancelReassignPartitions",
    mutant=REASSIGNED,
)
async def nothing_to_cancel(controller: Controller) -> None:
    partition = await new_partition(controller, *await controller.live_brokers(1))
    expect(await partition.reassign(replicas=None), error_code=ErrorCode.NO_REASSIGNMENT_IN_PROGRESS)


@GROUP.case(
    "C-ELE-08",
    Level.MUST,
    "an unclean election elects an unfenced replica, with LeaderRecoveryState RECOVERING",
    rule="An unclean election of a leaderless partition must make an unfenced replica the leader and the only ISR "
    "member, and set LeaderRecoveryState to RECOVERING.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, ElectLeaders v1+, Fetch v13+",
    source="ReplicationControlManagerTest.testElectUncleanLeaders_WithoutElr; KIP-704",
    mutant=on("ElectLeaders", change_request={"election_type": Election.PREFERRED.value}),
)
async def unclean(controller: Controller) -> None:
    leader, fenced, second, third = await controller.brokers(live=1, fenced=3)
    layouts = (leader, second), (fenced, leader, second, third), (second, leader)
    partitions = [await new_partition(controller, *replicas) for replicas in layouts]
    expect(await leader.heartbeat(want_fence=True), is_fenced=True)
    await concurrently(second.unfence, third.unfence)
    for partition in partitions:
        await partition.expect_state(leader=NO_LEADER)
        expect(await partition.elect(Election.UNCLEAN), error_code=ErrorCode.NONE)
        candidates = one_of(*(broker.id for broker in partition.replicas if broker.is_active))
        for state in await partition.states():
            expect_partition(
                state, leader=candidates, isr=[state.leader], leader_recovery_state=LeaderRecoveryState.RECOVERING
            )


@GROUP.case(
    "C-ELE-09",
    Level.MUST,
    "a reassignment completes when the new replica joins the ISR",
    rule="During a reassignment a partition must have both its old and its new replicas. When the new replica joins "
    "the ISR, the controller must remove the old one from the replicas and the ISR before it responds. It "
    "should do so in the same record.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartitionReassignments, AlterPartition, "
    "ListPartitionReassignments, Fetch v13+",
    source="ReplicationControlManagerTest.testReassignPartitions",
    mutant=on("AlterPartition", respond={"topics": []}),
)
async def reassigned(controller: Controller) -> None:
    a, b, c, d, e = await controller.live_brokers(5)
    old, new = ((b, d), (c, e)) if controller.is_varied else ((b,), (c,))
    partition, isr = await new_partition(controller, a, *old), [a, *old]
    expect(await partition.reassign(a, *new), error_code=ErrorCode.NONE)
    for joining in new:
        await partition.expect_state(isr=_ids(*isr), adding_replicas=_ids(*new), removing_replicas=_ids(*old))
        for state in await partition.states():
            expect_equal("PartitionRecord.replicas", sorted(_ids(a, *new, *old)), sorted(state.replicas))
        isr.append(joining)
        epoch = partition.partition_epoch
        result = await partition.alter(*isr)
        expect(result, error_code=ErrorCode.NONE)
    target = _ids(a, *new)
    expect(result, isr=sorted(target))
    await partition.expect_state(replicas=target, isr=target, adding_replicas=(), removing_replicas=())
    state = await partition.state()
    expect(result, partition_epoch=state.partition_epoch)
    with recommended():
        expect_partition(state, partition_epoch=epoch + 1)
    await expect_listed(partition)


@GROUP.case(
    "C-ELE-10",
    Level.MUST,
    "a new reassignment replaces the one in progress",
    rule="A reassignment of a partition that is already being reassigned must replace the earlier target, so that the "
    "partition ends up with the replicas of the later one.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartitionReassignments, AlterPartition v2+, Fetch "
    "v13+",
    source="ReplicationControlManager.changePartitionReassignment",
    mutant=on("AlterPartitionReassignments", nth=2, change_request={"topics": {"partitions": {"replicas": None}}}),
)
async def replaced(controller: Controller) -> None:
    a, b, c, d = await controller.live_brokers(4)
    partition = await new_partition(controller, a)
    expect(await partition.reassign(b), error_code=ErrorCode.NONE)
    expect(await partition.reassign(c), error_code=ErrorCode.NONE)
    await partition.expect_state(adding_replicas=(c.id,), leader=a.id)
    expect(await partition.alter(a, c), error_code=ErrorCode.NEW_LEADER_ELECTED)
    await partition.expect_state(replicas=(c.id,), adding_replicas=(), removing_replicas=(), leader=c.id)
    # The later target keeps a replica that the earlier one removes, and one that it adds.
    expect(await partition.reassign(a, b), error_code=ErrorCode.NONE)
    expect(await partition.reassign(c, b, d), error_code=ErrorCode.NONE)
    await partition.state()
    expect(await partition.alter(c, b, d, by=c), error_code=ErrorCode.NONE)
    await partition.expect_state(replicas=_ids(c, b, d), adding_replicas=(), removing_replicas=())


@GROUP.case(
    "C-ELE-11",
    Level.MUST,
    "a reassignment that only reorders the replicas completes without an ISR change",
    rule="A reassignment that only changes the order of the replicas must complete without an ISR change and keep "
    "the leader, until a preferred election moves the leadership.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartitionReassignments, ElectLeaders, Fetch v13+",
    source="ReplicationControlManager.changePartitionReassignment",
    mutant=on("AlterPartitionReassignments", change_request={"topics": []}),
)
async def reordered(controller: Controller) -> None:
    a, b, c = await controller.brokers(live=2, fenced=1) if controller.is_varied else await controller.live_brokers(3)
    partition = await new_partition(controller, a, b, c)
    for order in (a, c, b), (b, c, a), (b, a, c):
        expect(await partition.reassign(*order), error_code=ErrorCode.NONE)
        await partition.reaches(replicas=_ids(*order), adding_replicas=(), removing_replicas=(), leader=a.id)
    expect(await partition.elect(Election.PREFERRED), error_code=ErrorCode.NONE)
    await partition.expect_state(leader=b.id)


@GROUP.case(
    "C-ELE-12",
    Level.SHOULD,
    "without AllowReplicationFactorChange, more replicas get INVALID_REPLICATION_FACTOR",
    rule="When AllowReplicationFactorChange is false, a controller should reject a reassignment to another number of "
    "replicas with INVALID_REPLICATION_FACTOR.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterPartitionReassignments v1+, Fetch v13+",
    source="ReplicationControlManager.alterPartitionReassignments; KIP-860",
    since="4.1",
    mutant=REASSIGNED,
)
async def same_number(controller: Controller) -> None:
    a, b = await controller.live_brokers(2)
    partition = await new_partition(controller, a)
    code = (await partition.reassign(a, b, allow_replication_factor_change=False)).error_code
    expect_errors({"from 1 to 2 replicas": ErrorCode.INVALID_REPLICATION_FACTOR}, {"from 1 to 2 replicas": code})
    await partition.expect_unchanged()


async def allows_unclean_elections(controller: Controller) -> tuple[Partition, Broker]:
    """Return a leaderless partition that allows unclean elections, and its unfenced replica outside the ISR."""
    leader, fenced, broker = await controller.brokers(live=1, fenced=2)
    replicas = (broker, leader) if controller.is_varied else (leader, fenced, broker)
    partition = await new_partition(controller, *replicas)
    if controller.is_varied:  # The config also counts if it is set after the leader is lost.
        await leader.fence()
    for name, _ in partition.indexes:
        expect_all(
            {"IncrementalAlterConfigs": await alter(controller, change(name, UNCLEAN_KEY, "true"))}, ErrorCode.NONE
        )
    expect(await leader.heartbeat(want_fence=True), is_fenced=True)
    await partition.expect_state(leader=NO_LEADER)
    await broker.unfence()
    return partition, broker


@GROUP.case(
    "C-ELE-13",
    Level.MUST,
    "unclean.leader.election.enable elects a replica outside the ISR when it is unfenced",
    rule="When a leaderless partition's topic has unclean.leader.election.enable, a controller must elect a replica "
    "outside the ISR once that broker is unfenced.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, IncrementalAlterConfigs, Fetch v13+",
    source="ReplicationControlManager.handleBrokerUnfenced; KAFKA-12670",
    since="3.9",
    mutant=on("IncrementalAlterConfigs", change_request={"validate_only": True}),
)
async def automatic_unclean_election(controller: Controller) -> None:
    partition, broker = await allows_unclean_elections(controller)
    await partition.reaches(leader=broker.id, isr=(broker.id,))

    leader, successor = await controller.brokers(live=1, fenced=1)
    name = await controller.topic([leader, successor], configs={**controller.topic_overrides, UNCLEAN_KEY: "true"})
    await leader.fence()
    await successor.unfence()
    from_the_start = await created_partition(controller, name, controller.topic_ids[name])
    await from_the_start.reaches(leader=successor.id, isr=(successor.id,))


@GROUP.case(
    "C-ELE-14",
    Level.MUST,
    "only the last ISR member becomes the leader of a leaderless partition when unfenced",
    rule="Without unclean elections, a controller must leave a partition leaderless when a replica outside the ISR is "
    "unfenced, and elect the last ISR member when that broker is unfenced.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, Fetch v13+",
    source="ReplicationControlManager.handleBrokerUnfenced",
    mutant=on("BrokerHeartbeat", nth=7, respond={"is_caught_up": True, "is_fenced": False}),
)
async def last_member(controller: Controller) -> None:
    leader, follower, never_in_sync = await controller.brokers(live=2, fenced=1)
    layouts = (leader, follower), (follower, leader), (never_in_sync, follower, leader)
    partitions = [await new_partition(controller, *replicas) for replicas in layouts]
    if controller.is_varied:
        with if_possible("topics that set unclean.leader.election.enable"):
            expect_success(await controller.send(change(partitions[0].topic, UNCLEAN_KEY, "false")))
            expect_success(
                await controller.send(change(await controller.topic([leader, follower]), UNCLEAN_KEY, "true"))
            )
            if UNCLEAN_KEY not in controller.topic_overrides:  # Otherwise the default allows unclean elections.
                expect_success(await controller.send(change(partitions[1].topic, UNCLEAN_KEY, "true")))
                expect_success(
                    await controller.send(change(partitions[1].topic, UNCLEAN_KEY, None, ConfigOperation.DELETE))
                )
    await follower.fence()
    await leader.fence()
    for broker, wanted in (follower, NO_LEADER), (never_in_sync, NO_LEADER), (leader, leader.id):
        await broker.unfence()
        for partition in partitions:
            await partition.reaches(leader=wanted)


@GROUP.case(
    "C-ELE-15",
    Level.KAFKA,
    "unclean.leader.election.enable triggers no election before 3.9",
    rule="Before 3.9, Kafka's controller elects no replica outside the ISR by itself, even if the topic has "
    "unclean.leader.election.enable.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, IncrementalAlterConfigs, Fetch v13+",
    source="ConfigurationControlManager.uncleanLeaderElectionEnabledForTopic; KAFKA-12670",
    until="3.8",
    mutant=on("BrokerHeartbeat", nth=2, change_request={"want_fence": False}),
)
async def no_automatic_unclean_election(controller: Controller) -> None:
    partition, _ = await allows_unclean_elections(controller)
    await partition.expect_state(leader=NO_LEADER)
