"""B-HB: the heartbeats of a broker."""

from contextlib import suppress
from typing import Any, Final

import trio

from pykraft.conformance.broker.feed import Feed
from pykraft.conformance.broker.mutants import gives_up
from pykraft.conformance.broker.needed_settings import CONTROLLER_TIMEOUT, HEARTBEAT_INTERVAL
from pykraft.conformance.broker.target import Broker, BrokerStage
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import FailedError, Group, Level, defect, expect, on, own_check, recommended, require
from pykraft.journal.request import Request
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.protocol.records.no_op_record import NoOpRecord

GROUP: Final = Group[Broker]("B-HB", "BrokerHeartbeat")

HEARTBEATS: Final = 12
BURST_MIN: Final = 3
"""The margin for detecting a burst of heartbeats: a burst is at least twice the usual count plus this number."""
SESSION_S: Final = 9.0
"""Kafka's default of broker.session.timeout.ms."""
INTERVAL_S_MAX: Final = SESSION_S / 3


@GROUP.case(
    "B-HB-01",
    Level.MUST,
    "the first heartbeat has the assigned BrokerEpoch and WantFence",
    rule="A broker's first heartbeat must have the BrokerEpoch of its registration and WantFence, and must not have "
    "WantShutDown.",
    source="BrokerLifecycleManager.sendBrokerHeartbeat",
    mutant=on("BrokerHeartbeat", change_request={"want_fence": False}),
    symptom="wantFence",
)
async def first(broker: Broker) -> None:
    async def check() -> None:
        await broker.registered_but_fenced()
        heartbeat = await broker.next("BrokerHeartbeat")
        expect(heartbeat.message, broker_epoch=broker.epoch, want_fence=True, want_shut_down=False)

    await check()
    follows_clean_shutdown = broker.incarnations[-1].message.previous_broker_epoch >= 0
    if not follows_clean_shutdown:
        async with broker.if_possible():
            await broker.shut_down()
        await check()


@GROUP.case(
    "B-HB-02",
    Level.MUST,
    "heartbeats have WantFence until the broker has caught up",
    rule="A starting broker must keep sending WantFence as long as the controller responds without IsCaughtUp.",
    source="BrokerLifecycleManager.BrokerHeartbeatResponseEvent",
    mutant=on("BrokerHeartbeat", nth=3, change_request={"want_fence": False}),
    symptom="wantFence",
)
async def behind(broker: Broker) -> None:
    await broker.registered_but_fenced()
    await trio.sleep(broker.settings.quiet_s)
    await broker.heartbeats(HEARTBEATS)
    async with broker.if_possible():
        await broker.retried("BrokerHeartbeat", error="REQUEST_TIMED_OUT")
        await broker.retried("BrokerHeartbeat", close=True)
        await broker.retried("BrokerHeartbeat", respond={"is_caught_up": False, "is_fenced": False})
        await broker.heartbeats(2)
    for heartbeat in broker.requests.sent("BrokerHeartbeat"):
        expect(heartbeat.message, want_fence=True)
    if broker.stage is not BrokerStage.STOPPED and await _responds(broker):
        await broker.kill()  # The broker takes itself for unfenced.


async def _responds(broker: Broker) -> bool:
    with suppress(FailedError):
        await (await broker.client.connect()).send(ApiVersionsRequestData(), 0, broker.settings.quiet_s)
        return True
    return False


@GROUP.case(
    "B-HB-04",
    Level.KAFKA,
    "the broker responds to no client before it is unfenced",
    rule="Kafka's broker responds to no client until a heartbeat response has told it that it is unfenced.",
    source="BrokerServer.startup; SocketServer.enableRequestProcessing",
    since="3.5",
    mutant=on("BrokerHeartbeat", change={"is_fenced": False}),
    symptom="fenced broker",
)
async def not_unfenced(broker: Broker) -> None:
    def change(_: Request, response: Any) -> None:
        response.is_caught_up = response.is_fenced = True

    def change_request(request: Request) -> None:
        request.message.want_fence = True

    await broker.registered_but_fenced()
    broker.on("BrokerHeartbeat", change=change, change_request=change_request, times=None)
    await broker.next("BrokerHeartbeat", want_fence=False, within_s=broker.starts.limit_s)
    responds = await _responds(broker)
    require(not responds, "client listener of the fenced broker", "no response to a client", "an ApiVersions response")


@GROUP.case(
    "B-HB-03",
    Level.MUST,
    "the broker clears WantFence once it has caught up, and then serves clients",
    rule="Once the controller has responded with IsCaughtUp and the broker is ready to serve its partitions, the "
    "broker must stop sending WantFence, and must accept clients when it is unfenced.",
    source="BrokerServer.startup",
    mutant=on("BrokerHeartbeat", change_request={"want_fence": True}),
    symptom="unfences the broker",
)
async def caught_up(broker: Broker) -> None:
    await broker.registered_but_fenced()
    with own_check():
        await broker.serving()
    await broker.client.send_if_listed(MetadataRequestData())
    ready = await broker.next("BrokerHeartbeat", want_fence=False)
    async with broker.if_possible():
        await Topic.create(broker)
        await broker.heartbeats(2)
        await broker.retried("BrokerHeartbeat", close=True)
    for heartbeat in ready, *broker.requests.sent("BrokerHeartbeat", ready):
        expect(heartbeat.message, want_fence=False, want_shut_down=False)


@GROUP.case(
    "B-HB-05",
    Level.MUST,
    "the broker sends heartbeats often enough to keep its session",
    rule="A running broker must send a heartbeat with its BrokerEpoch at least every 9 seconds, the default session "
    "timeout. It should send one every 3 seconds.",
    source="BrokerLifecycleManager.scheduleNextCommunicationAfterSuccess",
    mutant=on("BrokerHeartbeat", want_fence=False, nth=2, drop=True),
    symptom="expected BrokerHeartbeat",
)
async def regular(broker: Broker) -> None:
    async def expect_heartbeats(count: int) -> None:
        latest = broker.requests.sent("BrokerHeartbeat")[-1]
        for _ in range(count):
            begun_s = trio.current_time()
            with broker.depending_on(HEARTBEAT_INTERVAL.key):
                latest = await broker.next("BrokerHeartbeat", latest, within_s=within_s)
            pause_s = trio.current_time() - begun_s
            with recommended(), broker.depending_on(HEARTBEAT_INTERVAL.key):
                wanted = f"BrokerHeartbeat within {INTERVAL_S_MAX:g} s"
                require(pause_s <= INTERVAL_S_MAX, "broker", wanted, f"one after {pause_s:.1f} s")
            expect(latest.message, broker_epoch=broker.epoch, want_fence=False)

    within_s = min(SESSION_S, broker.settings.timeout_s)
    await broker.serving()
    await expect_heartbeats(HEARTBEATS // 2)
    await Topic.create(broker)
    for error in ("NOT_CONTROLLER", "REQUEST_TIMED_OUT"):
        broker.on("BrokerHeartbeat", error=error)
    broker.on("BrokerHeartbeat", close=True)
    await expect_heartbeats(HEARTBEATS // 2)
    broker.on("Fetch", hold=True, times=None)  # The broker has no new offset to report.
    await expect_heartbeats(HEARTBEATS // 2)


@GROUP.case(
    "B-HB-06",
    Level.MUST,
    "CurrentMetadataOffset follows the log, never decreases and never exceeds the log end",
    rule="A broker's CurrentMetadataOffset must reach the last record of the metadata log, never decrease, and never "
    "exceed that record's offset.",
    source="MetadataLoader.lastAppliedOffset",
    mutant=on("BrokerHeartbeat", want_fence=False, change_request={"current_metadata_offset": 2**40}),
    symptom="currentMetadataOffset",
)
async def metadata_offset(broker: Broker) -> None:
    field = "BrokerHeartbeatRequest.currentMetadataOffset"

    def reported() -> list[int]:
        return [heartbeat.message.current_metadata_offset for heartbeat in broker.requests.sent("BrokerHeartbeat")]

    async def reaches_the_end() -> None:
        await broker.has_read()
        feed.is_frozen = True
        last = (await feed.position()).fetch_offset - 1
        await broker.until(lambda: reported()[-1] >= last or None, f"CurrentMetadataOffset {last}")
        await broker.heartbeats(2)
        require(max(reported()) == last, field, last, max(reported()))
        feed.is_frozen = False

    feed = await Feed.of_serving(broker)
    await Topic.create(broker)
    await reaches_the_end()
    await feed.inject(NoOpRecord())
    await reaches_the_end()
    async with broker.if_possible():
        await broker.retried("BrokerHeartbeat", error="NOT_CONTROLLER")
        await broker.fail_over()
        await broker.has_read()
        await broker.heartbeats(1)
    require(reported() == sorted(reported()), field, "offsets that never decrease", reported())


@GROUP.case(
    "B-HB-07",
    Level.KAFKA,
    "a running broker keeps serving after a heartbeat response with IsFenced",
    rule="When a running Kafka broker gets a heartbeat response with IsFenced, it keeps serving clients and does not "
    "ask to be fenced.",
    apis="Produce v3-12",
    source="BrokerLifecycleManager.BrokerHeartbeatResponseEvent",
    mutant=defect("fences_itself"),
    symptom="wantFence",
)
async def fenced(broker: Broker) -> None:
    def change(_: Request, response: Any) -> None:
        response.is_fenced = True

    await broker.serving()
    topic = await Topic.create(broker)
    fenced_heartbeat = await broker.fired(broker.on("BrokerHeartbeat", times=2, change=change), 2)
    expect((await broker.next("BrokerHeartbeat", fenced_heartbeat)).message, want_fence=False)
    await topic.accepts()


@GROUP.case(
    "B-HB-08",
    Level.SHOULD,
    "the broker recovers after some heartbeats get STALE_BROKER_EPOCH",
    rule="After heartbeats that got STALE_BROKER_EPOCH, a broker should keep running, and either send further "
    "heartbeats or register again.",
    source="BrokerLifecycleManager.BrokerHeartbeatResponseEvent",
    mutant=gives_up("BrokerHeartbeat", "STALE_BROKER_EPOCH"),
    symptom="BrokerHeartbeat request 2 of 3",
)
async def stale_epoch(broker: Broker) -> None:
    await broker.serving()
    await broker.fired(broker.on("BrokerHeartbeat", times=3, error="STALE_BROKER_EPOCH"), 3)
    rejected = broker.requests.sent("BrokerHeartbeat")[-1]

    def accepted() -> Request | None:
        # A new registration is correct, too.
        later = [
            *broker.requests.sent("BrokerHeartbeat", rejected),
            *broker.requests.sent("BrokerRegistration", rejected),
        ]
        return next((each for each in later if each.answer is not None and not each.errors), None)

    await broker.until(accepted, "an accepted BrokerHeartbeat or BrokerRegistration")


@GROUP.case(
    "B-HB-09",
    Level.MUST,
    "the broker sends another heartbeat when one gets no response",
    rule="When a heartbeat gets no response, a broker must give up on it and send another one.",
    source="NetworkClient.handleTimedOutRequests; BrokerLifecycleManager.BrokerHeartbeatResponseHandler",
    mutant=gives_up("BrokerHeartbeat", ""),
    symptom="expected BrokerHeartbeat",
)
async def no_response(broker: Broker) -> None:
    async def expect_retries(times: int) -> None:
        with broker.depending_on(CONTROLLER_TIMEOUT.key):
            await broker.retried("BrokerHeartbeat", times, drop=True)

    await broker.restart(**{CONTROLLER_TIMEOUT.key: CONTROLLER_TIMEOUT.kraft})
    await broker.registered_but_fenced()
    await expect_retries(1)
    await broker.serving()
    await expect_retries(2)
    async with broker.if_possible():
        await broker.stop()
        await broker.next("BrokerHeartbeat", want_shut_down=True)
    if broker.stage is BrokerStage.STOPPING:
        await expect_retries(1)


@GROUP.case(
    "B-HB-10",
    Level.SHOULD,
    "the broker sends no burst of heartbeats after delayed responses",
    rule="After delayed heartbeat responses, a broker should return to its usual interval, and not send the missed "
    "heartbeats in a burst.",
    source="BrokerLifecycleManager.CommunicationEvent",
    mutant=defect("sends_missed_heartbeats"),
    symptom="heartbeats in one quiet period",
)
async def no_burst(broker: Broker) -> None:
    async def count(after: Request) -> int:
        await trio.sleep(broker.settings.quiet_s)
        return len(broker.requests.sent("BrokerHeartbeat", after))

    await broker.serving()
    usual = await count(broker.requests.latest)
    delay_s = 2 * broker.settings.quiet_s
    late = await broker.fired(broker.on("BrokerHeartbeat", delay_s=delay_s, times=2), 2, delay_s=delay_s)
    # A burst can be over before the wait for its first heartbeat returns.
    after_delay = await count(await broker.next("BrokerHeartbeat", late))
    if after_delay >= 2 * usual + BURST_MIN:  # A busy machine may have slowed down the first count.
        usual = max(usual, await count(broker.requests.latest))
    require(
        after_delay < 2 * usual + BURST_MIN,
        "heartbeats in one quiet period",
        f"about {usual} heartbeats, as before",
        after_delay,
    )
