"""B-SHD: the controlled shutdown of a broker, and the restart after it."""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import trio

from pykraft.conformance.broker.cluster import PEER_ID
from pykraft.conformance.broker.lost_roles import Loss, check_cells
from pykraft.conformance.broker.target import Broker, BrokerStage, HiddenShutdown
from pykraft.conformance.broker.topic import ALL, Topic, served
from pykraft.conformance.case import FailedError, Group, Level, defect, expect, if_possible, on
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.metadata_request import MetadataRequestData

GROUP: Final = Group[Broker]("B-SHD", "controlled shutdown")


@GROUP.case(
    "B-SHD-05",
    Level.MUST,
    "produced records survive a controlled shutdown",
    rule="After a controlled shutdown and a restart, a broker must still serve the records that it had acknowledged, "
    "at the same offsets.",
    apis="Fetch v9-12, Metadata v10+, Produce v3-12",
    source="LogManager.shutdown",
    mutant=defect("loses_records"),
    symptom="a record with b'value', got 0 bytes",
)
async def keeps_records(broker: Broker) -> None:
    async def write(partition: Topic, value: bytes, acks: int) -> None:
        written[partition][await partition.accepts(value, acks)] = value

    partitions = await served(broker)
    written = {partition: {0: b"value"} for partition in partitions}
    for number, partition in enumerate(partitions):
        for acks in (ALL, 1) * (number + 1):
            await write(partition, f"{partition} after {max(written[partition])}.".encode(), acks)
    leading = broker.on("BrokerHeartbeat", change_request={"want_shut_down": False}, times=None)
    with suppress(FailedError):  # B-SHD-01 checks that the broker still serves.
        await broker.stop()
        await broker.next("BrokerHeartbeat", want_shut_down=True)
        await write(partitions[-1], b"during the shutdown", 1)
    leading.remove()
    await broker.shut_down()
    await broker.restart_with_data()
    await broker.serving()
    for partition, records in written.items():
        await partition.shown(leader_id=broker.id)
        for offset, value in records.items():
            await partition.has(offset, value)
        await partition.continues_at(max(records) + 1)


@GROUP.case(
    "B-SHD-06",
    Level.SHOULD,
    "PreviousBrokerEpoch is the last epoch after a clean shutdown, and -1 after a crash",
    rule="A broker should register with its last BrokerEpoch as PreviousBrokerEpoch after a clean shutdown, and with "
    "-1 after a crash, so that the controller knows whether it may have lost records.",
    source="CleanShutdownFileHandler.read; KIP-966",
    since="3.7",
    mutant=on("BrokerRegistration", change_request={"previous_broker_epoch": -1}),
    symptom="previousBrokerEpoch",
)
async def previous_epoch(broker: Broker) -> None:
    await broker.serving()
    epoch = broker.epoch
    await broker.shut_down()
    expect((await broker.restart_with_data()).message, previous_broker_epoch=epoch)
    await broker.serving()
    expect((await broker.restart_with_data()).message, previous_broker_epoch=-1)


async def _begin_shutdown(partitions: Sequence[Topic]) -> None:
    broker = partitions[0].broker
    await broker.stop()
    await broker.next("BrokerHeartbeat", want_shut_down=True)


GROUP.case(
    "B-SHD-07",
    Level.MUST,
    "a leader steps down during its controlled shutdown",
    rule="When a broker loses a leadership during its controlled shutdown, it must refuse Produce, the Fetch of a "
    "follower and any Fetch with the former leader epoch, and fail a waiting Produce whose acks=all record is not "
    "replicated. It should also respond to a waiting Fetch before its MaxWaitMs.",
    apis="Fetch v9-12, Produce v3-12",
    source="ReplicaManager.applyLocalFollowersDelta; KAFKA-14296",
    mutant=defect("keeps_leading_in_shutdown"),
    symptom="refuse a new Produce",
)(partial(check_cells, "B-SHD-07", {Loss.SHUTDOWN: _begin_shutdown}))


async def stop_as_leader(broker: Broker) -> HiddenShutdown:
    """Begin a shutdown of which the controller learns nothing, so that the broker still leads a partition.

    If the previous case has left the broker in that state, it is reused, which saves a restart. Raises FailedError.
    """
    if broker.hidden_shutdown is None or broker.settings.process.ended:
        await broker.serving()
        topic = await Topic.create(broker)
        await topic.accepts()
        await broker.stop(is_hidden=True)
        await broker.next("BrokerHeartbeat", want_shut_down=True)
        broker.topic_ids.remove(topic.id)
        broker.hidden_shutdown = HiddenShutdown(topic.name, topic.id, trio.current_time())
    return broker.hidden_shutdown


@GROUP.case(
    "B-SHD-01",
    Level.MUST,
    "on SIGTERM the broker sends WantShutDown and serves until it gets ShouldShutDown",
    rule="On SIGTERM, a broker must send heartbeats with WantShutDown, and keep running and responding to clients "
    "until it gets ShouldShutDown.",
    apis="Metadata v10+, Produce v3-12",
    source="BrokerLifecycleManagerTest.testControlledShutdown",
    mutant=on("BrokerHeartbeat", change_request={"want_shut_down": False}),
    symptom="want_shut_down",
)
async def controlled_shutdown(broker: Broker) -> None:
    hidden = await stop_as_leader(broker)
    topic = Topic(broker, hidden.topic_name, hidden.topic_id)
    broker.topic_ids.add(topic.id)
    first = await broker.next("BrokerHeartbeat", want_shut_down=True)
    await broker.heartbeats(1)
    await topic.expect_produce(ErrorCode.NONE)
    for response in await topic.fetch_in_each_version():
        expect(response, error_code=ErrorCode.NONE)
    await broker.retried("BrokerHeartbeat", error="NOT_CONTROLLER")
    await broker.retried("BrokerHeartbeat", error="REQUEST_TIMED_OUT")
    await broker.retried("BrokerHeartbeat", close=True)
    await broker.stop()  # The controller learns of the shutdown, so the broker loses its partitions and is fenced.
    await broker.heartbeats(2)
    await trio.sleep_until(hidden.begun_s + broker.settings.quiet_s)
    await broker.heartbeats(1)
    for heartbeat in broker.requests.sent("BrokerHeartbeat", first):
        expect(heartbeat.message, want_shut_down=True)
    await topic.metadata()
    broker.client.reconnect()
    await topic.metadata()


@GROUP.case(
    "B-SHD-03",
    Level.MUST,
    "the broker exits after ShouldShutDown",
    rule="A broker's process must exit after a heartbeat response with ShouldShutDown.",
    source="BrokerServer.shutdown",
    mutant=on("BrokerHeartbeat", change={"should_shut_down": False}),
    symptom="expected an exit",
)
async def ends(broker: Broker) -> None:
    if broker.stage is not BrokerStage.STOPPING:
        await broker.serving()
    with if_possible("a replica and a connected client"):  # Neither may keep the broker running.
        await Topic.create_on(broker, [broker.id, PEER_ID])
        await broker.client.send_if_listed(MetadataRequestData())
    await broker.shut_down()
