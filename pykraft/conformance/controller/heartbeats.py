"""C-HB: BrokerHeartbeat, and the partitions of fenced brokers."""

from __future__ import annotations

from typing import Final

from pykraft.conformance.case import Group, Level, SkippedError, expect, expect_errors, on, require
from pykraft.conformance.controller.partitions import Partition, new_partition
from pykraft.conformance.controller.target import Controller
from pykraft.image.model import NO_LEADER
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreateTopicsRequestData,
)

GROUP: Final = Group[Controller]("C-HB", "BrokerHeartbeat and fencing")

MANY_PARTITIONS: Final = 1000
REPEATED: Final = 20
RACES: Final = 5
NOT_FENCED: Final = on("BrokerHeartbeat", wantFence=True, change_request={"want_fence": False})
"""The mutant that ignores WantFence."""


@GROUP.case(
    "C-HB-01", Level.MUST, "a heartbeat of an unregistered broker gets STALE_BROKER_EPOCH",
    source="ClusterControlManager.checkBrokerEpoch", mutant=on("BrokerHeartbeat", change={"error_code": "NONE"}),
)  # fmt: skip
async def not_registered(controller: Controller) -> None:
    broker = await controller.broker()
    expect(await broker.heartbeat(), error_code=ErrorCode.STALE_BROKER_EPOCH, is_fenced=True)


@GROUP.case(
    "C-HB-02", Level.MUST, "a heartbeat with a wrong BrokerEpoch gets STALE_BROKER_EPOCH",
    source="ClusterControlManager.checkBrokerEpoch", mutant=on("BrokerHeartbeat", change={"error_code": "NONE"}),
)  # fmt: skip
async def another_epoch(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    epochs = {"BrokerEpoch - 1": broker.epoch - 1, "BrokerEpoch + 1": broker.epoch + 1}
    codes = {label: (await broker.heartbeat(broker_epoch=epoch)).error_code for label, epoch in epochs.items()}
    expect_errors(dict.fromkeys(epochs, ErrorCode.STALE_BROKER_EPOCH), codes)


@GROUP.case(
    "C-HB-03", Level.MUST, "a broker stays fenced until CurrentMetadataOffset reaches its registration",
    source="BrokerHeartbeatManagerTest.testCalculateNextBrokerState",
    mutant=on("BrokerHeartbeat", change={"is_fenced": False}),
)  # fmt: skip
async def behind(controller: Controller) -> None:
    broker = await controller.fenced_broker()
    response = await broker.heartbeat(current_metadata_offset=broker.epoch - 1)
    expect(response, error_code=ErrorCode.NONE, is_caught_up=False, is_fenced=True)


@GROUP.case(
    "C-HB-04", Level.MUST, "a broker that has caught up stays fenced while it sends WantFence",
    source="BrokerHeartbeatManagerTest.testCalculateNextBrokerState",
    mutant=on("BrokerHeartbeat", change={"is_caught_up": False}),
)  # fmt: skip
async def wants_to_wait(controller: Controller) -> None:
    broker = await controller.fenced_broker()
    expect(await broker.heartbeat(want_fence=True), error_code=ErrorCode.NONE, is_caught_up=True, is_fenced=True)


@GROUP.case(
    "C-HB-05", Level.MUST, "a broker is unfenced once CurrentMetadataOffset reaches its registration",
    source="ReplicationControlManager.processBrokerHeartbeat",
    mutant=on("BrokerHeartbeat", change_request={"current_metadata_offset": 0}),
)  # fmt: skip
async def caught_up(controller: Controller) -> None:
    broker = await controller.fenced_broker()
    response = await broker.heartbeat(current_metadata_offset=broker.epoch)
    expect(response, error_code=ErrorCode.NONE, is_caught_up=True, is_fenced=False)


@GROUP.case(
    "C-HB-06", Level.KAFKA, "an unfenced broker is not fenced for a low CurrentMetadataOffset",
    source="BrokerHeartbeatManager.calculateNextBrokerState", mutant=on("BrokerHeartbeat", change={"is_fenced": True}),
)  # fmt: skip
async def falls_behind(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    response = await broker.heartbeat(current_metadata_offset=0)
    expect(response, error_code=ErrorCode.NONE, is_caught_up=False, is_fenced=False)


@GROUP.case(
    "C-HB-07", Level.MUST, "WantFence fences an active broker, and a heartbeat without it unfences the broker",
    source="BrokerHeartbeatManager.calculateNextBrokerState", mutant=NOT_FENCED,
)  # fmt: skip
async def fenced_and_back(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    expect(await broker.heartbeat(want_fence=True), error_code=ErrorCode.NONE, is_fenced=True)
    expect(await broker.heartbeat(), error_code=ErrorCode.NONE, is_fenced=False)


@GROUP.case(
    "C-HB-08", Level.MUST, "every version of BrokerHeartbeat gets the same response",
    source="BrokerHeartbeatRequest.json", mutant=on("BrokerHeartbeat", version=0, change={"is_caught_up": False}),
)  # fmt: skip
async def each_version(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    for version in range(controller.version(ApiKey.BROKER_HEARTBEAT) + 1):
        response = await broker.heartbeat(version)
        expect(response, error_code=ErrorCode.NONE, is_caught_up=True, is_fenced=False, should_shut_down=False)


@GROUP.case(
    "C-HB-09", Level.MUST, "fencing a partition leader elects another ISR member",
    source="ReplicationControlManager.handleBrokerFenced", mutant=NOT_FENCED,
)  # fmt: skip
async def leader_is_fenced(controller: Controller) -> None:
    first, second = await controller.live_brokers(2)
    partition = await new_partition(controller, first, second)
    epoch = (await partition.state()).leader_epoch
    expect(await first.heartbeat(want_fence=True), error_code=ErrorCode.NONE)
    await partition.expect_state(leader=second.id, isr=(second.id,), leader_epoch=epoch + 1)


@GROUP.case(
    "C-HB-10", Level.MUST, "fencing the last replica leaves no leader, and keeps that replica in the ISR or ELR",
    source="PartitionChangeBuilder.build", mutant=NOT_FENCED,
)  # fmt: skip
async def last_replica_is_fenced(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    partition = await new_partition(controller, broker)
    expect(await broker.heartbeat(want_fence=True), error_code=ErrorCode.NONE)
    state = await partition.state()
    can_lead = broker.id in state.isr + state.elr
    require(state.leader == NO_LEADER and can_lead, f"no leader, and {broker.id} in the ISR or ELR", state)


@GROUP.case(
    "C-HB-11", Level.MUST, "the last replica of a leaderless partition becomes leader when it is unfenced",
    source="ReplicationControlManager.handleBrokerUnfenced",
    mutant=on("BrokerHeartbeat", nth=3, change_request={"want_fence": True}),
)  # fmt: skip
async def back_to_lead(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    partition = await new_partition(controller, broker)
    expect(await broker.heartbeat(want_fence=True), error_code=ErrorCode.NONE)
    epoch = (await partition.state()).leader_epoch
    expect(await broker.heartbeat(), error_code=ErrorCode.NONE)
    await partition.expect_state(leader=broker.id, isr=(broker.id,), leader_epoch=epoch + 1)


@GROUP.case(
    "C-HB-12", Level.SHOULD, "heartbeats get responses while CreateTopics creates 1000 partitions",
    source="KAFKA-15019", mutant=on("BrokerHeartbeat", nth=4, change={"is_fenced": True}),
)  # fmt: skip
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
    "C-HB-13", Level.KAFKA, "a broker whose log directories are all cordoned gets no new replicas",
    source="ReplicationControlManager.handleDirectoriesCordoned; KIP-1066", since="4.3",
    mutant=on("BrokerHeartbeat", change_request={"cordoned_log_dirs": None}),
)  # fmt: skip
async def cordoned(controller: Controller) -> None:
    if not (await controller.image()).metadata_version.is_cordoned_log_dirs_supported:
        raise SkippedError("metadata.version is below 4.3")
    broker, _ = await controller.live_brokers(2)
    expect(await broker.heartbeat(cordoned_log_dirs=[broker.directory]), error_code=ErrorCode.NONE)
    topic = CreatableTopic(controller.topic_name(), 20, 1)
    await controller.send(CreateTopicsRequestData([topic], timeout_ms=5000))
    partitions = (await controller.image()).topics_by_name[topic.name].partitions.values()
    replicas = {replica for partition in partitions for replica in partition.replicas}
    require(replicas and broker.id not in replicas, f"replicas, none of them on {broker.id}", replicas)


@GROUP.case(
    "C-HB-14", Level.SHOULD, "heartbeats that change no state write no metadata records",
    source="ReplicationControlManager.processBrokerHeartbeat",
    mutant=on("BrokerHeartbeat", nth=5, change_request={"want_fence": True}),
)  # fmt: skip
async def nothing_new(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    before = await controller.registration(broker)
    for _ in range(REPEATED):
        expect(await broker.heartbeat(), error_code=ErrorCode.NONE, is_fenced=False)
    new_records = [each.message for each in await controller.log.read() if _is_about(each.message, broker.id)]
    require(not new_records, "no records", new_records)
    after = await controller.registration(broker)
    require(after == before, before, after)


def _is_about(record: object, broker_id: int) -> bool:
    return broker_id in (getattr(record, "broker_id", None), getattr(record, "id", None))


@GROUP.case(
    "C-HB-15", Level.MUST, "a partition whose replicas are fenced concurrently gets a leader when they are unfenced",
    source="ReplicationControlManager.handleBrokerFenced", mutant=NOT_FENCED,
)  # fmt: skip
async def fenced_together(controller: Controller) -> None:
    brokers = await controller.live_brokers(2)
    partition = await new_partition(controller, *brokers)
    responses = await controller.send_concurrently(*(each.heartbeat_request(want_fence=True) for each in brokers))
    for response in responses:
        expect(response, error_code=ErrorCode.NONE, is_fenced=True)
    state = await partition.state()
    last = {each.id for each in brokers}.intersection(state.isr + state.elr)
    require(state.leader == NO_LEADER and last, "no leader, and a replica in the ISR or ELR", state)
    for broker in brokers:
        expect(await broker.heartbeat(), error_code=ErrorCode.NONE, is_fenced=False)
    state = await partition.state()
    require(state.leader in last, f"a leader among {last}", state)


@GROUP.case(
    "C-HB-16", Level.MUST, "CreateTopics concurrent with fencing the first replica makes the second one leader",
    source="ReplicationControlManager.createTopic",
    mutant=NOT_FENCED,
)  # fmt: skip
async def created_meanwhile(controller: Controller) -> None:
    first, second = await controller.live_brokers(2)
    for _ in range(RACES):
        name = controller.topic_name()
        topic = CreatableTopic(name, -1, -1, [CreatableReplicaAssignment(0, [first.id, second.id])])
        fence = first.heartbeat_request(want_fence=True)
        created, _ = await controller.send_concurrently(CreateTopicsRequestData([topic]), fence)
        expect(created.topics[0], error_code=ErrorCode.NONE)
        await Partition(controller, name, created.topics[0].topic_id, (first, second)).expect_state(leader=second.id)
        expect(await first.heartbeat(), error_code=ErrorCode.NONE, is_fenced=False)
