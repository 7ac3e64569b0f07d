"""C-TIM: broker sessions, election timeouts and durability.

The first case that needs a whole session runs the scenarios of all such cases concurrently. The other cases only report
their results.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, TypeAlias

import trio

from pykraft.conformance.case import (
    FailedError,
    Group,
    Level,
    Option,
    SkippedError,
    expect,
    on,
    only,
    require,
    setting_up,
)
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.effects import NOT_FENCED
from pykraft.conformance.controller.observation import Failures, Observation
from pykraft.conformance.controller.quorum_requests import describe, vote
from pykraft.conformance.controller.target import BROKER_IDS, Controller
from pykraft.conformance.controller.topics import create, topic
from pykraft.image.model import ResourceType
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData, DescribeConfigsResource
from pykraft.protocol.uuids import random_uuid

GROUP: Final = Group[Controller]("C-TIM", "sessions, timeouts and durability")

SESSION_KEY: Final = "broker.session.timeout.ms"
HEARTBEATS_IN_SESSION: Final = 4.5
WATCHED_SESSIONS: Final = 1.3
PROBES_IN_SESSION: Final = 30
SLACK: Final = 0.25
SLACK_S: Final = 1.0
"""A session may expire late by the fraction SLACK of its length, plus SLACK_S."""
WITHOUT_LEADER_S_MAX: Final = 3.0
"""Twice Kafka's default of controller.quorum.election.timeout.ms, plus a second."""
RESTART_S_MAX: Final = 60.0
TOPICS_BEFORE_RESTART: Final = 50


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


async def watch(controller: Controller) -> Failures:
    """Run all of WATCHES, each with a broker of its own."""
    session, failures = await session_s(controller), dict[str, FailedError | SkippedError | None]()
    brokers = [await controller.broker(await controller.new_sender()) for _ in WATCHES]

    async def run(scenario: Watch, broker: Broker) -> None:
        failures[scenario.__name__] = None
        try:
            await scenario(controller, broker, session)
        except (FailedError, SkippedError) as failure:
            failures[scenario.__name__] = failure

    for broker in brokers:
        with setting_up("starting a broker"):
            await broker.serve()
    async with trio.open_nursery() as nursery:
        for scenario, broker in zip(WATCHES, brokers, strict=True):
            nursery.start_soon(run, scenario, broker)
    return failures


async def restarts(controller: Controller, broker: Broker, session: float) -> None:
    """Register another incarnation of a broker, retrying until the session has expired."""
    sent_s = trio.current_time()
    expect(await broker.heartbeat(), error_code=ErrorCode.NONE)
    responded_s = trio.current_time()
    incarnation, latest_s = random_uuid(controller.random), responded_s + session * (1 + SLACK) + SLACK_S
    while (await broker.register(incarnation_id=incarnation)).error_code:
        late_s = trio.current_time() - responded_s
        require(
            trio.current_time() < latest_s,
            "registration of a new incarnation",
            f"accepted after {session:g} s",
            f"rejected after {late_s:.1f} s",
        )
        await trio.sleep(session / PROBES_IN_SESSION)
    early_s = trio.current_time() - sent_s
    require(
        early_s >= session,
        "registration of a new incarnation",
        f"rejected for {session:g} s",
        f"accepted after {early_s:.1f} s",
    )


async def stops_heartbeats(controller: Controller, broker: Broker, session: float) -> None:
    """Send no more heartbeats, and wait until the broker is fenced."""
    begun_s = trio.current_time()
    while True:
        found = (await controller.image()).brokers.get(broker.id)
        after_s = trio.current_time() - begun_s
        if found is None or found.fenced:
            break
        if after_s > session * (1 + SLACK) + SLACK_S:
            wanted, got = f"fenced after {session:g} s", f"unfenced after {after_s:.1f} s"
            raise FailedError(wanted, got, "broker without heartbeats", cause=NOT_FENCED)
        await trio.sleep(session / PROBES_IN_SESSION)
    require(found, "metadata log", f"broker {broker.id}", "no such broker")
    # Its last heartbeat was a little earlier.
    require(
        after_s >= session * (1 - SLACK),
        "broker without heartbeats",
        f"fenced after {session:g} s",
        f"fenced after {after_s:.1f} s",
    )


async def serves(controller: Controller, broker: Broker, session: float, offset: int | None = None) -> None:
    """Send heartbeats for longer than a session."""
    fields = {} if offset is None else {"current_metadata_offset": offset}
    end_s = trio.current_time() + session * WATCHED_SESSIONS
    while trio.current_time() < end_s:
        await trio.sleep(session / HEARTBEATS_IN_SESSION)
        expect(await broker.heartbeat(**fields), error_code=ErrorCode.NONE, is_fenced=False)


async def stops_fetching(controller: Controller, broker: Broker, session: float) -> None:
    """Send heartbeats whose CurrentMetadataOffset does not advance."""
    await serves(controller, broker, session, offset=broker.epoch)


Watch: TypeAlias = Callable[[Controller, Broker, float], Awaitable[None]]
WATCHES: Final[tuple[Watch, ...]] = (restarts, stops_heartbeats, serves, stops_fetching)
SESSION: Final = Observation(watch)


@GROUP.case(
    "C-TIM-01", Level.MUST, "a new incarnation can register only after the session of the previous one has expired",
    rule="A controller must reject a new incarnation of a broker for broker.session.timeout.ms after the last "
    "heartbeat of the previous one, and accept it soon after that.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="BrokerHeartbeatManager.hasValidSession",
    mutant=on("BrokerRegistration", nth=5, change={"error_code": "NONE"}),
)  # fmt: skip
async def another_incarnation(controller: Controller) -> None:
    await SESSION.check(controller, restarts.__name__)


@GROUP.case(
    "C-TIM-02", Level.MUST, "a broker that sends heartbeats is not fenced",
    rule="A controller must renew a broker's session with each heartbeat, and never fence a broker whose heartbeats "
    "arrive in time.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="BrokerHeartbeatManager.touch",
    mutant=on("BrokerHeartbeat", nth=9, change={"is_fenced": True}),
)  # fmt: skip
async def heartbeats(controller: Controller) -> None:
    await SESSION.check(controller, serves.__name__)


@GROUP.case(
    "C-TIM-03", Level.KAFKA, "a broker whose CurrentMetadataOffset stops advancing is not fenced",
    rule="Kafka's controller keeps a broker unfenced as long as it sends heartbeats, even if its CurrentMetadataOffset "
    "no longer advances.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="BrokerHeartbeatManager.touch",
    mutant=on("BrokerHeartbeat", nth=9, change={"is_fenced": True}),
)  # fmt: skip
async def behind(controller: Controller) -> None:
    await SESSION.check(controller, stops_fetching.__name__)


@GROUP.case(
    "C-TIM-04", Level.SHOULD, "after a Vote for the next epoch the quorum has a leader again within 3 s",
    rule="After a Vote for the next epoch has deposed the quorum leader, the quorum should have an active controller "
    "again within 3 seconds, with Kafka's default election timeout.",
    apis="DescribeQuorum, Vote",
    source="KafkaRaftClient.handleVoteRequest; CandidateState.hasElectionTimeoutExpired", needs=Option.DISRUPTIVE,
    mutant=on("BrokerHeartbeat", error="NOT_CONTROLLER"),
)  # fmt: skip
async def without_leader(controller: Controller) -> None:
    took_s = await depose(controller)
    require(
        took_s <= WITHOUT_LEADER_S_MAX,
        "election",
        f"a leader within {WITHOUT_LEADER_S_MAX:g} s",
        f"a leader after {took_s:.1f} s",
    )


async def depose(controller: Controller) -> float:
    """Send a Vote for the next epoch, and return the seconds until there is a leader. Raises FailedError."""
    epoch = (await describe(controller)).leader_epoch + 1
    non_voter = controller.random.choice(BROKER_IDS)
    begun_s = trio.current_time()
    await controller.send(vote(candidate_epoch=epoch, candidate_id=non_voter, last_offset=2**40))
    await controller.follow_leader()
    return trio.current_time() - begun_s


async def _restart(controller: Controller) -> None:
    assert controller.settings.restart is not None, "the case needs --restart-command"
    await controller.settings.restart()
    with trio.move_on_after(RESTART_S_MAX):
        while True:
            with suppress(FailedError):
                await controller.follow_leader()
                break


async def force_election(controller: Controller) -> None:
    """Begin a new leader epoch with a Vote, or else with --restart-command. Raises FailedError, SkippedError."""
    epoch = (await describe(controller)).leader_epoch
    await depose(controller)
    if controller.leader_epoch == epoch:
        if controller.settings.restart is None:
            raise SkippedError("needs --restart-command: a Vote from a non-voter forces no election here")
        await _restart(controller)


@GROUP.case(
    "C-TIM-05", Level.MUST, "brokers keep their epochs and sessions across a quorum election",
    rule="A newly elected controller must accept the BrokerEpochs that the previous one gave out, and must begin a new "
    "session for each unfenced broker instead of fencing it.",
    apis="BrokerRegistration, BrokerHeartbeat, DescribeQuorum, Vote, Fetch v13+",
    source="ClusterControlManager.activate", needs=Option.DISRUPTIVE,
    mutant=on("BrokerHeartbeat", nth=4, error="STALE_BROKER_EPOCH"),
)  # fmt: skip
async def next_leader(controller: Controller) -> None:
    session = await session_s(controller)
    serving, idle = await controller.live_brokers(2)
    await force_election(controller)
    expect(await serving.heartbeat(), error_code=ErrorCode.NONE, is_fenced=False)
    await trio.sleep(session / 2)
    require(
        not (await controller.registration(idle)).fenced,
        "broker without heartbeats",
        f"no fencing within {session:g} s",
        "fencing",
    )
    expect(await serving.heartbeat(), error_code=ErrorCode.NONE, is_fenced=False)


@GROUP.case(
    "C-TIM-06", Level.MUST, "acknowledged topics and registrations survive a crash of the leader",
    rule="Every topic and registration that a controller has acknowledged must still exist after the quorum leader is "
    "killed and restarted, and the quorum must continue in a higher epoch.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+, DescribeQuorum",
    source="KafkaRaftClient.initialize", needs=Option.RESTART_COMMAND,
    mutant=on("CreateTopics", validate_only=True, change={"topics": {"error_code": "NONE"}}),
)  # fmt: skip
async def crash(controller: Controller) -> None:
    (broker,), before = await controller.live_brokers(1), await describe(controller)
    names = [controller.topic_name() for _ in range(TOPICS_BEFORE_RESTART)]
    for name in names:
        expect((await create(controller, topic(name)))[name], error_code=ErrorCode.NONE)
    await _restart(controller)
    after = await describe(controller)
    require(
        after.leader_epoch > before.leader_epoch,
        "leaderEpoch after the restart",
        f"above {before.leader_epoch}",
        after.leader_epoch,
    )
    found = await create(controller, *map(topic, names), validate_only=True)
    lost = [name for name in names if found[name].error_code != ErrorCode.TOPIC_ALREADY_EXISTS]
    require(
        not lost,
        "topics after the restart",
        f"{len(names)} topics",
        f"{len(lost)} of them are lost, such as {lost[0]}" if lost else "",
    )
    expect(await broker.heartbeat(), error_code=ErrorCode.NONE)


@GROUP.case(
    "C-TIM-07", Level.MUST, "a broker that stops sending heartbeats is fenced after broker.session.timeout.ms",
    rule="A controller must fence a broker that has sent no heartbeat for broker.session.timeout.ms, and write that to "
    "the log.",
    apis="BrokerRegistration, BrokerHeartbeat, Fetch v13+",
    source="ReplicationControlManagerTest.testFenceMultipleBrokers; BrokerHeartbeatManager.findOneStaleBroker",
    mutant=on("Fetch", change={"responses": {"partitions": {"high_watermark": 0}}}),
)  # fmt: skip
async def idle(controller: Controller) -> None:
    await SESSION.check(controller, stops_heartbeats.__name__)
