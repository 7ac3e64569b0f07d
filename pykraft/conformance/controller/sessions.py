"""The scenarios that take a whole broker session. They run concurrently, each with brokers of its own."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

import trio

from pykraft.broker.controller_client.identity import CAUGHT_UP_OFFSET
from pykraft.client.metadata_log import set_replica
from pykraft.common.polling import async_poll
from pykraft.conformance.case import (
    FailedError,
    SkippedError,
    collected_omissions,
    concurrently,
    expect,
    expect_equal,
    expect_success,
    if_possible,
    omit,
    one_of,
    only,
    require,
)
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.effects import NOT_FENCED, fenced_since
from pykraft.conformance.controller.observation import Failures, Observation, Omissions
from pykraft.conformance.controller.partitions import expect_partition
from pykraft.conformance.controller.quorum_requests import fetch_at_end
from pykraft.conformance.controller.situations import States, expect_leaderless, states_with
from pykraft.conformance.controller.target import Controller
from pykraft.core.image.model import ResourceType
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData, DescribeConfigsResource
from pykraft.protocol.uuids import random_uuid

SESSION_KEY: Final = "broker.session.timeout.ms"
AWAITED_SESSION_S_MAX: Final = 30.0
"""The longest session whose end the suite awaits only in order to restart a broker."""
WATCHED_SESSIONS: Final = 1.2
PROBES_IN_SESSION: Final = 30
SLACK: Final = 0.25
SLACK_S: Final = 1.0
"""The seconds by which a broker session may expire late, on top of the relative tolerance SLACK."""
EARLY: Final = 0.98
"""The fraction of the session timeout that must pass before a session may expire.

It is below 1 because a controller's clock has a coarser resolution.
"""


async def session_s(controller: Controller) -> float:
    """Return broker.session.timeout.ms in seconds, from DescribeConfigs or else from the settings."""
    leader = DescribeConfigsResource(ResourceType.BROKER, str(controller.quorum.leader_id), [SESSION_KEY])
    values = []
    if controller.offers(ApiKey.DESCRIBE_CONFIGS):
        with suppress(FailedError):
            found = only((await controller.send(DescribeConfigsRequestData([leader]))).results)
            values = [
                each.value for each in found.configs if each.name == SESSION_KEY and (each.value or "").isdecimal()
            ]
    return int(values[0]) / 1000 if values else controller.settings.session_s


async def restart_after_session(controller: Controller, broker: Broker) -> None:
    """Register the next incarnation of a fenced broker that has shut down cleanly. Raises FailedError.

    From 4.0 on, Kafka rejects it until the old session has expired, so the request is repeated for that long.
    """
    session = min(await session_s(controller), AWAITED_SESSION_S_MAX)
    response = await async_poll(
        partial(broker.register, incarnation_id=random_uuid(controller.random), previous_broker_epoch=broker.epoch),
        session * (1 + SLACK) + SLACK_S,
        until=lambda found: found.error_code != ErrorCode.DUPLICATE_BROKER_REGISTRATION,
        interval_s=session / PROBES_IN_SESSION,
    )
    expect(response, error_code=ErrorCode.NONE)


def was_fenced(controller: Controller, broker: Broker, since_offset: int = 0) -> bool:
    """Return whether the log, as far as it has been read, fences the broker at or after `since_offset`."""
    return broker.id in fenced_since(controller.log, since_offset)


def _has_session(response: BrokerHeartbeatResponseData) -> bool:
    """Return whether a heartbeat response shows the broker as unfenced, so that it has a session that can expire."""
    if response.is_fenced and not response.should_shut_down:
        omit("the expiry of a session", SkippedError("the broker's last heartbeat left it fenced"))
    return not response.is_fenced


async def _restarts(controller: Controller, broker: Broker, session: float, **last_heartbeat: Any) -> None:
    """Register another incarnation of a broker, retrying until the session of its last heartbeat has expired."""
    await trio.sleep(session / 7)
    sent_s = trio.current_time()
    response = await broker.heartbeat(**last_heartbeat)
    expect(response, error_code=ErrorCode.NONE)
    if not _has_session(response):
        return
    responded_s, field = trio.current_time(), "registration of a new incarnation"
    incarnation, former_epoch = random_uuid(controller.random), broker.epoch
    while True:
        late_s = trio.current_time() - responded_s  # A rejection can be right although its response is late.
        if not (await broker.register(incarnation_id=incarnation)).error_code:
            break
        require(
            late_s < session * (1 + SLACK) + SLACK_S,
            field,
            f"accepted after {session:g} s",
            f"rejected after {late_s:.1f} s",
        )
        await trio.sleep(session / PROBES_IN_SESSION)
    early_s = trio.current_time() - sent_s
    require(early_s >= session * EARLY, field, f"rejected for {session:g} s", f"accepted after {early_s:.1f} s")
    require(broker.epoch > former_epoch, "BrokerEpoch of the new incarnation", f"above {former_epoch}", broker.epoch)


async def expect_expiry(
    controller: Controller,
    broker: Broker,
    session: float,
    sent_s: float,
    meanwhile: Callable[[], Awaitable[object]] | None = None,
) -> None:
    """Wait until the metadata log shows that the broker was fenced when its session expired. Raises FailedError.

    `sent_s` is the time at which its last heartbeat was sent.
    """
    latest_s = trio.current_time() + session * (1 + SLACK) + SLACK_S
    field, wanted = "broker without heartbeats", f"fenced after {session:g} s"
    while True:
        is_overdue = trio.current_time() > latest_s
        if (await controller.registration(broker)).fenced:
            break
        if is_overdue:
            raise FailedError(wanted, f"unfenced after {trio.current_time() - sent_s:.1f} s", field, cause=NOT_FENCED)
        if meanwhile is not None:
            await meanwhile()
        await trio.sleep(session / PROBES_IN_SESSION)
    after_s = trio.current_time() - sent_s
    require(after_s >= session * EARLY, field, wanted, f"fenced after {after_s:.1f} s")


async def _stops(controller: Controller, broker: Broker, session: float, **last_heartbeat: Any) -> None:
    """Send a last heartbeat, and wait until the broker is fenced."""
    sent_s = trio.current_time()
    if _has_session(await broker.heartbeat(**last_heartbeat)):
        await expect_expiry(controller, broker, session, sent_s)


async def _only_fetches(controller: Controller, broker: Broker, session: float) -> None:
    """Stop the heartbeats of a broker that was fenced before, and keep fetching the log in its name."""

    async def fetch_as_broker() -> None:
        request = await fetch_at_end(controller)
        set_replica(request, controller.version(ApiKey.FETCH), broker.id)
        await controller.send(request)

    expect_success(await broker.heartbeat(want_fence=True))
    with if_possible("a broker that was fenced before"):
        await broker.unfence()
    sent_s = trio.current_time()
    if _has_session(await broker.heartbeat()):
        await expect_expiry(controller, broker, session, sent_s, fetch_as_broker)


async def _outage(controller: Controller, first: Broker, session: float) -> None:
    """Let the sessions of two brokers expire together, check their partitions, and resume their heartbeats.

    The two share partitions, some of which also have a replica on a third broker that stays alive.
    """

    async def hosted() -> States:
        states = await states_with(controller, first)
        return {place: state for place, state in states.items() if first.id in state.replicas}

    second, survivor = await controller.live_brokers(2)
    controller.let_sessions_expire(second)
    with if_possible("partitions"):
        await controller.topic([first, second], [second, first], [survivor, first], [first, survivor])
        await controller.topic([first, second, survivor], [second, survivor, first])
    sent_s, silent = trio.current_time(), [first, second]
    if not all(map(_has_session, await concurrently(first.heartbeat, second.heartbeat))):
        return
    before = await hosted()
    for broker in silent:
        await expect_expiry(controller, broker, session, sent_s, survivor.heartbeat)
    fenced = await hosted()
    if was_fenced(controller, survivor):
        omit("the partitions of expired brokers", SkippedError("this machine sent a heartbeat too late"))
        return
    expect_equal("partitions of an expired broker in the log", set(map(str, before)), set(map(str, fenced)))
    for place, state in fenced.items():
        if survivor.id in before[place].isr:
            expect_partition(state, leader=survivor.id, isr=[survivor.id])
        else:
            expect_leaderless(state, before[place].isr)

    await concurrently(first.unfence, second.unfence, survivor.unfence)
    since_offset = controller.log.end_offset
    for place, state in (await hosted()).items():
        require(place in fenced, "partitions of a broker in the log", "the same as before", f"also {place}")
        if not any(was_fenced(controller, broker, since_offset) for broker in (*silent, survivor)):
            expect_partition(state, leader=one_of(*fenced[place].isr, *fenced[place].elr))


async def _serves(
    controller: Controller,
    broker: Broker,
    session: float,
    *,
    pause: float = 0.2,
    is_stuck: bool = False,
    is_old: bool = False,
    want_shut_down: bool = False,
) -> None:
    """Check that a broker which keeps sending heartbeats stays unfenced for longer than the session timeout.

    `pause` is the heartbeat interval, as a fraction of that timeout. With `want_shut_down`, ShouldShutDown ends the
    check.
    """
    version = controller.each_version(ApiKey.BROKER_HEARTBEAT)[0] if is_old else None
    send = partial(
        broker.heartbeat,
        version,
        want_shut_down=want_shut_down,
        current_metadata_offset=broker.epoch if is_stuck else CAUGHT_UP_OFFSET,
    )
    sent_s = trio.current_time()
    response = await send()
    has_log = await controller.image_if_served() is not None
    since_offset = controller.log.end_offset
    for _ in range(round(WATCHED_SESSIONS / pause)):
        if want_shut_down and response.should_shut_down:
            return
        await trio.sleep_until(sent_s + session * pause)
        if has_log:
            await controller.log.read()
        previous_s, sent_s, is_fenced = sent_s, trio.current_time(), was_fenced(controller, broker, since_offset)
        response = await send()
        expect(response, error_code=ErrorCode.NONE)
        if not want_shut_down:
            expect(response, is_fenced=False)
        if trio.current_time() - previous_s >= session * EARLY:
            omit("some heartbeats", SkippedError("this machine sent one too late"))
            return
        require(not is_fenced, "broker with heartbeats", "no fencing in the metadata log", "fencing")


type Scenario = Callable[[Controller, Broker, float], Awaitable[None]]
SCENARIOS: Final[Mapping[str, Sequence[Scenario]]] = {
    "restarts": (_restarts, partial(_restarts, want_shut_down=True)),
    "stops heartbeats": (_stops, _stops, partial(_stops, want_shut_down=True), _only_fetches, _outage),
    "serves": (_serves, partial(_serves, pause=0.6, is_old=True), partial(_serves, want_shut_down=True)),
    "stops fetching": (partial(_serves, is_stuck=True),),
}
"""Maps the name of each broker session check to the scenarios that test it.

Each scenario gets its own broker, which leads a partition unless the scenario is the first in its list. The broker of
"stops fetching" never advances its metadata offset, so it delays the other brokers' controlled shutdowns.
"""


async def _watch(controller: Controller, omissions: Omissions) -> Failures:
    session, failures = await session_s(controller), dict[str, FailedError | SkippedError | None].fromkeys(SCENARIOS)
    runs = [
        (name, number, scenario) for name, scenarios in SCENARIOS.items() for number, scenario in enumerate(scenarios)
    ]
    await controller.image_if_served()  # The first read can be long.
    brokers = await controller.live_brokers(len(runs))
    controller.let_sessions_expire(*brokers)
    with if_possible("partition leaders"):
        await controller.topic(*([broker] for broker, (_, number, _) in zip(brokers, runs, strict=True) if number))

    async def run(name: str, scenario: Scenario, broker: Broker) -> None:
        try:
            with collected_omissions(omissions[name]):
                await scenario(controller, broker, session)
        except (FailedError, SkippedError) as failure:
            failures[name] = failures[name] or failure

    async with trio.open_nursery() as nursery:
        for (name, _, scenario), broker in zip(runs, brokers, strict=True):
            nursery.start_soon(run, name, scenario, broker)
    return failures


SESSION: Final = Observation(_watch)
