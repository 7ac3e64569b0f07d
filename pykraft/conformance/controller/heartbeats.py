"""C-HB: BrokerHeartbeat, and the partitions of fenced brokers."""

from functools import partial
from itertools import product
from typing import Any, Final

from msgspec.structs import replace

from pykraft.broker.controller_client.identity import CAUGHT_UP_OFFSET
from pykraft.conformance.case import (
    Group,
    Level,
    SkippedError,
    above,
    concurrently,
    expect,
    expect_equal,
    expect_rejections,
    expect_success,
    if_possible,
    on,
    one_of,
    only,
    require,
)
from pykraft.conformance.controller.brokers import WISHES, Broker
from pykraft.conformance.controller.partitions import Partition, created_partition, expect_partition, new_partition
from pykraft.conformance.controller.rejections import error_codes, rejects, responses_to
from pykraft.conformance.controller.rounds import in_rounds
from pykraft.conformance.controller.sessions import restart_after_session
from pykraft.conformance.controller.shutdown import wait_for_shutdown
from pykraft.conformance.controller.situations import (
    expect_fencing_in_log,
    expect_leaderless,
    expect_left_isrs,
    fenced_brokers,
    last_member_partitions,
    registered_brokers,
    share_partitions,
    states_with,
    unregistered_senders,
)
from pykraft.conformance.controller.target import Controller, assigned_topic
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData

GROUP: Final = Group[Controller]("C-HB", "BrokerHeartbeat and fencing", runs=in_rounds)

MANY_PARTITIONS: Final = 1000
REPEATED: Final = 20
NOT_FENCED: Final = on("BrokerHeartbeat", wantFence=True, change_request={"want_fence": False})
"""A deliberate fault that tests the suite itself: the controller appears to ignore WantFence in heartbeats."""


@GROUP.case(
    "C-HB-01",
    Level.MUST,
    "a heartbeat of an unregistered broker gets STALE_BROKER_EPOCH",
    rule="A controller must reject the heartbeat of a broker that is not registered. The response should have "
    "STALE_BROKER_EPOCH and IsFenced.",
    apis="BrokerHeartbeat",
    source="ClusterControlManager.checkBrokerEpoch",
    mutant=on("BrokerHeartbeat", change={"error_code": "NONE"}),
)
async def not_registered(controller: Controller) -> None:
    for (broker_id, epoch), flags in product((await unregistered_senders(controller)).values(), WISHES):
        request = BrokerHeartbeatRequestData(broker_id, epoch, CAUGHT_UP_OFFSET, **flags)
        await rejects(controller, request, ErrorCode.STALE_BROKER_EPOCH, is_fenced=True)


@GROUP.case(
    "C-HB-02",
    Level.MUST,
    "a heartbeat with a wrong BrokerEpoch gets STALE_BROKER_EPOCH",
    rule="A controller must reject a heartbeat whose BrokerEpoch is lower or higher than that of the registration. "
    "The error should be STALE_BROKER_EPOCH.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="ClusterControlManager.checkBrokerEpoch",
    mutant=on("BrokerHeartbeat", change={"error_code": "NONE"}),
)
async def another_epoch(controller: Controller) -> None:
    for broker, flags in product(await registered_brokers(controller), WISHES):
        requests = {
            label: broker.heartbeat_request(broker_epoch=epoch, **flags)
            for label, epoch in broker.wrong_epochs().items()
        }
        expect_rejections(await error_codes(controller, requests), ErrorCode.STALE_BROKER_EPOCH)


async def _fenced_with_offsets(controller: Controller) -> list[tuple[Broker, int | None]]:
    """Return new fenced brokers, each with the offset of its registration record if the log shows it."""
    await controller.image_if_served()
    return [(broker, await controller.registration_offset(broker)) for broker in await fenced_brokers(controller)]


async def _expect_stays_fenced(controller: Controller, request: Message, *, is_caught_up: bool) -> None:
    for response in (await responses_to(controller, {"": request})).values():
        expect(response, error_code=ErrorCode.NONE, is_caught_up=is_caught_up, is_fenced=True)


@GROUP.case(
    "C-HB-03",
    Level.MUST,
    "a broker stays fenced until CurrentMetadataOffset reaches its registration",
    rule="While a fenced broker's CurrentMetadataOffset is below the offset of its registration record, the controller "
    "must keep it fenced and respond without IsCaughtUp.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="BrokerHeartbeatManagerTest.testCalculateNextBrokerState",
    mutant=on("BrokerHeartbeat", change={"is_fenced": False}),
)
async def behind(controller: Controller) -> None:
    for broker, registered_at in await _fenced_with_offsets(controller):
        just_before = [] if registered_at is None else [registered_at - 1]
        for offset, want_fence in product((*just_before, 0, -1), (False, True)):
            request = broker.heartbeat_request(current_metadata_offset=offset, want_fence=want_fence)
            await _expect_stays_fenced(controller, request, is_caught_up=False)


@GROUP.case(
    "C-HB-04",
    Level.MUST,
    "a broker that has caught up stays fenced while it sends WantFence",
    rule="When a fenced broker has caught up but sends WantFence, the controller must respond with IsCaughtUp and keep "
    "it fenced.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="BrokerHeartbeatManagerTest.testCalculateNextBrokerState",
    mutant=on("BrokerHeartbeat", change={"is_caught_up": False}),
)
async def wants_to_wait(controller: Controller) -> None:
    for broker, registered_at in await _fenced_with_offsets(controller):
        barely = [] if registered_at is None else [registered_at, registered_at + 1]
        for offset in CAUGHT_UP_OFFSET, *barely:
            request = broker.heartbeat_request(current_metadata_offset=offset, want_fence=True)
            await _expect_stays_fenced(controller, request, is_caught_up=True)


@GROUP.case(
    "C-HB-05",
    Level.MUST,
    "a broker is unfenced once CurrentMetadataOffset reaches its registration",
    rule="A controller must unfence a broker whose heartbeat has no WantFence and a CurrentMetadataOffset at or above "
    "the offset of its registration record. It may do so only when the broker repeats that heartbeat.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="ReplicationControlManager.processBrokerHeartbeat",
    mutant=on("BrokerHeartbeat", change_request={"current_metadata_offset": 0}),
)
async def caught_up(controller: Controller) -> None:
    for ahead_by in 0, 1:
        for broker, registered_at in await _fenced_with_offsets(controller):
            if ahead_by:  # As a real broker does while it starts.
                expect_success(await broker.heartbeat(current_metadata_offset=-1, want_fence=True))
            offset = CAUGHT_UP_OFFSET if registered_at is None else registered_at + ahead_by
            expect(await broker.unfence(current_metadata_offset=offset), is_caught_up=True)


@GROUP.case(
    "C-HB-06",
    Level.KAFKA,
    "an unfenced broker is not fenced for a low CurrentMetadataOffset",
    rule="When an unfenced broker reports a CurrentMetadataOffset below its registration, Kafka's controller responds "
    "without IsCaughtUp but does not fence it.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="BrokerHeartbeatManager.calculateNextBrokerState",
    mutant=on("BrokerHeartbeat", nth=2, change={"is_fenced": True}),
)
async def falls_behind(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    response = await broker.heartbeat(current_metadata_offset=0)
    expect(response, error_code=ErrorCode.NONE, is_caught_up=False, is_fenced=False)


@GROUP.case(
    "C-HB-07",
    Level.MUST,
    "WantFence fences an active broker, and a heartbeat without it unfences the broker",
    rule="A controller must fence an unfenced broker that sends WantFence, unfence it when its heartbeats no longer "
    "have WantFence, and write both to the log.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="BrokerHeartbeatManager.calculateNextBrokerState",
    mutant=NOT_FENCED,
)
async def fenced_and_back(controller: Controller) -> None:
    broker, other = await controller.live_brokers(2)
    if controller.is_varied:
        with if_possible("a partition leader"):
            await controller.topics([[broker]], [[broker, other], [other, broker]])
    for _ in range(2):
        expect(await broker.heartbeat(want_fence=True), error_code=ErrorCode.NONE, is_fenced=True)
        await expect_fencing_in_log(controller, broker, fenced=True)
        await broker.unfence()
        await expect_fencing_in_log(controller, broker, fenced=False)


async def _lifecycle_responses(broker: Broker, version: int) -> dict[str, object]:
    """Send the heartbeats from a broker's start to its shutdown, and return the responses."""
    heartbeats: dict[str, dict[str, Any]] = {
        "behind": {"current_metadata_offset": 0},
        "starting": {"want_fence": True},
        "ready": {},
        "with a wrong epoch": {"broker_epoch": 0},
        "WantFence": {"want_fence": True},
        "ready again": {},
        "WantShutDown": {"want_shut_down": True},
    }
    return {
        label: replace(await broker.heartbeat(version, **fields), throttle_time_ms=0)
        for label, fields in heartbeats.items()
    }


@GROUP.case(
    "C-HB-08",
    Level.MUST,
    "every version of BrokerHeartbeat gets the same response",
    rule="A controller must treat a heartbeat alike in every version of BrokerHeartbeat that it lists.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="ControllerApis.handleBrokerHeartBeatRequest",
    mutant=on("BrokerHeartbeat", version=0, change={"is_caught_up": False}),
)
async def each_version(controller: Controller) -> None:
    versions = controller.each_version(ApiKey.BROKER_HEARTBEAT)
    broker, *others = await controller.brokers(live=1, fenced=len(versions))
    for version in versions:
        response = await broker.heartbeat(version)
        expect(response, error_code=ErrorCode.NONE, is_caught_up=True, is_fenced=False, should_shut_down=False)
    lives = await concurrently(*(partial(_lifecycle_responses, *pair) for pair in zip(others, versions, strict=True)))
    for version, responses in zip(versions, lives, strict=True):
        expect_equal(f"response in v{version}:", lives[-1], responses)


@GROUP.case(
    "C-HB-09",
    Level.MUST,
    "fencing a partition leader elects another ISR member",
    rule="When it fences the leader of a partition, a controller must remove that broker from the ISR, elect another "
    "ISR member, and increase the leader epoch.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, Fetch v13+",
    source="ReplicationControlManager.handleBrokerFenced",
    mutant=NOT_FENCED,
)
async def leader_is_fenced(controller: Controller) -> None:
    first, second = await controller.live_brokers(2)
    await share_partitions(controller, first, second)
    before = await states_with(controller, first)
    await first.fence()
    await expect_left_isrs(controller, first, before)


async def _expect_leaderless(partition: Partition, *candidates: Broker) -> None:
    """Check that the partition has no leader and that one of `candidates` can be elected. Raises FailedError."""
    for state in await partition.states():
        expect_leaderless(state, [broker.id for broker in candidates])


@GROUP.case(
    "C-HB-10",
    Level.MUST,
    "fencing the last replica leaves no leader, and keeps that replica in the ISR or ELR",
    rule="When it fences the last ISR member of a partition, a controller must set the leader to -1 and keep that "
    "replica in the ISR or among the eligible leader replicas.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, Fetch v13+",
    source="PartitionChangeBuilder.build",
    mutant=NOT_FENCED,
)
async def last_replica_is_fenced(controller: Controller) -> None:
    broker, partitions = await last_member_partitions(controller)
    for _ in range(2):
        await broker.fence()
        for partition in partitions:
            await _expect_leaderless(partition, broker)
        await broker.unfence()
    # A shutdown waits for every broker's offset, which Kafka forgets when it unfences one.
    expect_success(await broker.heartbeat())
    if controller.is_varied:
        replicas = {replica.id: replica for partition in partitions for replica in partition.replicas}
        others = [replica for replica in replicas.values() if replica.is_active and replica is not broker]
        with if_possible("a controlled shutdown"):
            await wait_for_shutdown(controller, broker, others=others)
        if not broker.is_active and (await controller.registration(broker)).fenced:
            for partition in partitions:
                await _expect_leaderless(partition, broker)


@GROUP.case(
    "C-HB-11",
    Level.MUST,
    "the last replica of a leaderless partition becomes leader when it is unfenced",
    rule="When it unfences the last ISR member of a leaderless partition, a controller must make that broker the "
    "leader and increase the leader epoch.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, Fetch v13+",
    source="ReplicationControlManager.handleBrokerUnfenced",
    mutant=on("BrokerHeartbeat", nth=3, respond={"is_caught_up": True, "is_fenced": False}),
)
async def back_to_lead(controller: Controller) -> None:
    broker, partitions = await last_member_partitions(controller)
    for restarts in False, controller.is_varied:
        await broker.fence()
        if restarts:
            with if_possible("a restart"):
                await restart_after_session(controller, broker)
        epochs = [(await partition.state()).leader_epoch for partition in partitions]
        await broker.unfence()
        for partition, epoch in zip(partitions, epochs, strict=True):
            await partition.reaches(leader=broker.id, isr=(broker.id,), leader_epoch=above(epoch))


@GROUP.case(
    "C-HB-12",
    Level.SHOULD,
    "heartbeats get responses while CreateTopics creates 1000 partitions",
    rule="A controller should keep brokers unfenced and handle their heartbeats while it creates a topic with 1000 "
    "partitions.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics",
    source="QuorumController.processBrokerHeartbeat; KAFKA-15019",
    mutant=on("BrokerHeartbeat", nth=4, change={"is_fenced": True}),
)
async def during_topic_creation(controller: Controller) -> None:
    brokers = await controller.live_brokers(3)
    topic = CreatableTopic(controller.topic_name(), MANY_PARTITIONS, 1)
    create = CreateTopicsRequestData([topic], timeout_ms=60_000)
    _, *responses = await controller.send_concurrently(create, *(each.heartbeat_request() for each in brokers))
    for broker, response in zip(brokers, responses, strict=True):
        # On a slow machine a heartbeat may time out in the queue. It has renewed the session nevertheless.
        timed_out = response.error_code == ErrorCode.REQUEST_TIMED_OUT
        expect(await broker.heartbeat() if timed_out else response, error_code=ErrorCode.NONE, is_fenced=False)


@GROUP.case(
    "C-HB-13",
    Level.KAFKA,
    "a broker whose log directories are all cordoned gets no new replicas",
    rule="Kafka's controller places no new replica on a broker whose heartbeat lists all of its log directories in "
    "CordonedLogDirs.",
    apis="BrokerRegistration, BrokerHeartbeat v2+, CreateTopics, Fetch v13+",
    source="ReplicationControlManager.processBrokerHeartbeat; KIP-1066",
    since="4.3",
    mutant=on("BrokerHeartbeat", change_request={"cordoned_log_dirs": None}),
)
async def cordoned(controller: Controller) -> None:
    if not (await controller.image()).metadata_version.is_cordoned_log_dirs_supported:
        raise SkippedError("metadata.version is below 4.3")
    broker, _ = await controller.live_brokers(2)
    expect(await broker.heartbeat(cordoned_log_dirs=[broker.directory]), error_code=ErrorCode.NONE)
    topic = CreatableTopic(controller.topic_name(), 20, 1)
    expect_success(await controller.send(CreateTopicsRequestData([topic], timeout_ms=5000)))
    created = (await controller.image()).topics_by_name.get(topic.name)
    partitions = created.partitions.values() if created else ()
    replicas = {replica for partition in partitions for replica in partition.replicas}
    require(
        replicas and broker.id not in replicas,
        "replicas of the new topic",
        f"replicas, none of them on {broker.id}",
        replicas,
    )


@GROUP.case(
    "C-HB-14",
    Level.SHOULD,
    "heartbeats that change no state write no metadata records",
    rule="A controller should write no metadata record for a heartbeat that changes nothing about the broker.",
    apis="BrokerRegistration, BrokerHeartbeat, Fetch v13+",
    source="ReplicationControlManager.processBrokerHeartbeat",
    mutant=on("BrokerHeartbeat", nth=5, change_request={"want_fence": True}),
)
async def nothing_new(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    before, snapshot = await controller.registration(broker), controller.log.snapshot
    for _ in range(REPEATED):
        expect(await broker.heartbeat(), error_code=ErrorCode.NONE, is_fenced=False)
    new_records = [each.message for each in await controller.log.read() if _is_about(each.message, broker.id)]
    after = await controller.registration(broker)
    if controller.log.snapshot != snapshot:
        raise SkippedError("a snapshot has replaced the records from the time of the heartbeats")
    require(not new_records, "records about the broker", "no records", [type(each).__name__ for each in new_records])
    require(after == before, "registered broker's", before, after)


def _is_about(record: object, broker_id: int) -> bool:
    return broker_id in (getattr(record, "broker_id", None), getattr(record, "id", None))


@GROUP.case(
    "C-HB-15",
    Level.MUST,
    "a partition whose replicas are fenced concurrently gets a leader when they are unfenced",
    rule="When all replicas of a partition are fenced at the same time, a controller must keep one replica in the ISR "
    "or among the eligible leader replicas, and elect that replica when the brokers are unfenced.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, Fetch v13+",
    source="ReplicationControlManager.handleBrokerFenced",
    mutant=NOT_FENCED,
)
async def fenced_together(controller: Controller) -> None:
    brokers = await controller.live_brokers(3 if controller.is_varied else 2)
    partitions = [await new_partition(controller, *replicas) for replicas in (brokers, brokers[::-1])]
    responses = await controller.send_concurrently(*(each.heartbeat_request(want_fence=True) for each in brokers))
    for response in responses:
        expect(response, error_code=ErrorCode.NONE, is_fenced=True)
    for partition in partitions:
        await _expect_leaderless(partition, *brokers)
    before = await states_with(controller, brokers[0])
    for broker in brokers:
        await broker.unfence()
    for place, state in (await states_with(controller, brokers[0])).items():
        expect_partition(state, leader=one_of(*before[place].isr, *before[place].elr))


@GROUP.case(
    "C-HB-16",
    Level.MUST,
    "CreateTopics concurrent with fencing the first replica makes another one leader",
    rule="When a topic is created while its first replica is being fenced, another replica must end up as the "
    "leader, whichever request the controller handles first.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, Fetch v13+",
    source="ReplicationControlManager.createTopic",
    mutant=NOT_FENCED,
)
async def created_meanwhile(controller: Controller) -> None:
    brokers = await controller.live_brokers(3 if controller.is_varied else 2)
    first, *others = brokers
    for order in "concurrent", "fencing first", "creation first", "concurrent":
        name = controller.topic_name()
        creation = CreateTopicsRequestData([assigned_topic(name, brokers, brokers)])
        fencing = first.heartbeat_request(want_fence=True)
        if order == "concurrent":
            created, fenced = await controller.send_concurrently(creation, fencing)
            expect_success(fenced)
        elif order == "fencing first":
            expect_success(await controller.send(fencing))
            created = await controller.send(creation)
        else:
            created = await controller.send(creation)
            expect_success(await controller.send(fencing))
        expect(only(created.topics), error_code=ErrorCode.NONE)
        partition = await created_partition(controller, name, created.topics[0].topic_id, *brokers)
        partition.twins = partition.at(1).places
        await partition.expect_state(leader=one_of(*(broker.id for broker in others)))
        await first.unfence()
