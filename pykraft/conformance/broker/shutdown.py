"""B-SHD: the controlled shutdown of a broker, and the restart after it."""

from __future__ import annotations

from typing import Any, Final

import trio

from pykraft.conformance.broker.target import Broker
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Group, Level, defect, expect, on, require
from pykraft.journal.request import Request

GROUP: Final = Group[Broker]("B-SHD", "controlled shutdown")


def _not_yet(_: Request, response: Any) -> None:
    response.should_shut_down = False


async def stopped(broker: Broker) -> None:
    """Shut the broker down. Raises FailedError when the process does not exit."""
    await broker.stop()
    await broker.exits(broker.settings.timeout_s)


@GROUP.case(
    "B-SHD-05", Level.MUST, "produced records survive a controlled shutdown",
    rule="After a controlled shutdown and a restart, a broker must still serve the records that it had acknowledged, "
    "at the same offsets.",
    apis="Fetch v9-12, Metadata v10+, Produce v3-12",
    source="LogManager.shutdown",
    mutant=defect("loses_records"), symptom="a record with b'kept', got 0 bytes",
)  # fmt: skip
async def keeps_records(broker: Broker) -> None:
    await broker.serving()
    topic = await Topic.create(broker)
    offset = await topic.accepts(b"kept")
    await stopped(broker)
    await broker.serving()
    await topic.shown(leader_id=broker.id)
    await topic.has(offset, b"kept")


@GROUP.case(
    "B-SHD-06", Level.SHOULD, "PreviousBrokerEpoch is the last epoch after a clean shutdown, and -1 after a crash",
    rule="A broker should register with its last BrokerEpoch as PreviousBrokerEpoch after a clean shutdown, and with "
    "-1 after a crash, so that the controller knows whether it may have lost records.",
    source="CleanShutdownFileHandler.read; KIP-966", since="3.7",
    mutant=on("BrokerRegistration", change_request={"previous_broker_epoch": -1}), symptom="previousBrokerEpoch",
)  # fmt: skip
async def previous_epoch(broker: Broker) -> None:
    await broker.serving()
    epoch = broker.epoch
    await stopped(broker)
    expect((await broker.registering()).message, previous_broker_epoch=epoch)
    await broker.serving()
    expect((await broker.restart()).message, previous_broker_epoch=-1)


@GROUP.case(
    "B-SHD-01", Level.MUST, "on SIGTERM the broker sends WantShutDown and serves until it gets ShouldShutDown",
    rule="On SIGTERM, a broker must send heartbeats with WantShutDown, and keep running and responding to clients "
    "until it gets ShouldShutDown.",
    apis="Metadata v10+, Produce v3-12",
    source="BrokerLifecycleManagerTest.testControlledShutdown",
    mutant=on("BrokerHeartbeat", change_request={"want_shut_down": False}), symptom="want_shut_down",
)  # fmt: skip
async def controlled_shutdown(broker: Broker) -> None:
    await broker.serving()
    topic = await Topic.create(broker)
    await topic.accepts()
    broker.on("BrokerHeartbeat", change=_not_yet, times=None)
    await broker.stop()
    await broker.next("BrokerHeartbeat", want_shut_down=True)
    await trio.sleep(broker.settings.quiet_s)
    require(
        broker.settings.process.ended is None, "broker process", "a running broker", "an exit before ShouldShutDown"
    )
    latest = await broker.next("BrokerHeartbeat", broker.requests.latest)
    expect(latest.message, want_shut_down=True)
    await topic.metadata()


@GROUP.case(
    "B-SHD-03", Level.MUST, "the broker exits after ShouldShutDown",
    rule="A broker's process must exit after a heartbeat response with ShouldShutDown.",
    source="BrokerServer.shutdown",
    mutant=on("BrokerHeartbeat", change={"should_shut_down": False}), symptom="expected an exit",
)  # fmt: skip
async def ends(broker: Broker) -> None:
    await stopped(broker)
