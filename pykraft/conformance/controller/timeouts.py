"""C-TIM: broker sessions, election timeouts and durability.

To save time, the scenarios that wait out a session timeout run concurrently, if possible in the background during
earlier groups of cases. Their cases then only report the stored results.

The background run begins with the group C-CFG, unless a flag adds cases that can depose the leader. If one of its
checks fails, the scenarios are repeated on their own. Only the repetition counts, but the report mentions the first
failure.
"""

from contextlib import suppress
from functools import partial
from typing import Final

import trio

from pykraft.broker.controller_client.identity import CAUGHT_UP_OFFSET
from pykraft.conformance.case import (
    EarlyStart,
    FailedError,
    Group,
    Level,
    Option,
    SkippedError,
    concurrently,
    expect,
    expect_equal,
    if_possible,
    on,
    recommended,
    require,
)
from pykraft.conformance.controller import unfinished
from pykraft.conformance.controller.quorum_requests import describe, vote
from pykraft.conformance.controller.sessions import SCENARIOS, SESSION, expect_expiry, session_s, was_fenced
from pykraft.conformance.controller.situations import begin_shutdown
from pykraft.conformance.controller.target import BROKER_IDS, Controller
from pykraft.conformance.controller.topics import create, creation_results, topic
from pykraft.conformance.controller.workload import write_all_kinds
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.errors import ErrorCode

# From C-CFG on, no case lets the controller place replicas or complete a shutdown, which further brokers would change.
GROUP: Final = Group[Controller](
    "C-TIM", "sessions, timeouts and durability", early_start=EarlyStart("C-CFG", SESSION.start_early)
)

WITHOUT_LEADER_S_MAX: Final = 3.0
"""The longest acceptable election: twice Kafka's default controller.quorum.election.timeout.ms, plus a second."""
RESTART_S_MAX: Final = 60.0
TOPICS_BEFORE_RESTART: Final = 50
AFTER_ELECTION_OFFSET: Final = CAUGHT_UP_OFFSET - 1
"""A distinctive CurrentMetadataOffset for the first heartbeats after an election, so a fault rule can match them."""


@GROUP.case(
    "C-TIM-01",
    Level.MUST,
    "a new incarnation can register only after the session of the previous one has expired",
    rule="A controller must reject a new incarnation of an unfenced broker for broker.session.timeout.ms after the "
    "last heartbeat of the previous one, and accept it soon after that, with a higher BrokerEpoch.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="BrokerHeartbeatManager.hasValidSession",
    mutant=on("BrokerRegistration", change={"error_code": "NONE"}),
)
async def another_incarnation(controller: Controller) -> None:
    await SESSION.check(controller, "restarts")


@GROUP.case(
    "C-TIM-02",
    Level.MUST,
    "a broker that sends heartbeats is not fenced",
    rule="A controller must renew a broker's session with each heartbeat, and never fence a broker whose heartbeats "
    "arrive in time.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="BrokerHeartbeatManager.touch",
    mutant=on("BrokerHeartbeat", version=0, change={"is_fenced": True}),
)
async def heartbeats(controller: Controller) -> None:
    await SESSION.check(controller, "serves")


@GROUP.case(
    "C-TIM-03",
    Level.KAFKA,
    "a broker whose CurrentMetadataOffset stops advancing is not fenced",
    rule="Kafka's controller keeps a broker unfenced as long as it sends heartbeats, even if its CurrentMetadataOffset "
    "no longer advances.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="BrokerHeartbeatManager.touch",
    # The first heartbeat of each scenario's broker belongs to the set-up.
    mutant=on("BrokerHeartbeat", nth=sum(map(len, SCENARIOS.values())) + 1, change={"is_fenced": True}),
)
async def behind(controller: Controller) -> None:
    await SESSION.check(controller, "stops fetching")


@GROUP.case(
    "C-TIM-04",
    Level.SHOULD,
    "after a Vote for the next epoch the quorum has a leader again within 3 s",
    rule="After a Vote for the next epoch has deposed the quorum leader, the quorum should have an active controller "
    "again within 3 seconds, with Kafka's default election timeout.",
    apis="DescribeQuorum, Vote",
    source="KafkaRaftClient.handleVoteRequest; CandidateState.hasElectionTimeoutExpired",
    needs=Option.DISRUPTIVE,
    mutant=on("BrokerHeartbeat", error="NOT_CONTROLLER"),
)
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
    "C-TIM-05",
    Level.MUST,
    "brokers keep their epochs and sessions across a quorum election",
    rule="A newly elected controller must accept the BrokerEpochs that the previous one gave out, and must begin a new "
    f"session for each unfenced broker instead of fencing it. {unfinished.RULE}",
    apis="BrokerRegistration, BrokerHeartbeat, DescribeQuorum, Vote, Fetch v13+",
    source="ClusterControlManager.activate",
    needs=Option.DISRUPTIVE,
    mutant=on("BrokerHeartbeat", current_metadata_offset=AFTER_ELECTION_OFFSET, error="STALE_BROKER_EPOCH"),
)
async def next_leader(controller: Controller) -> None:
    session = await session_s(controller)
    expect_continued = await unfinished.leave_unfinished(controller)
    await controller.log.read()
    with controller.varied({}):
        serving, idle, idle_leader, leaving, fenced = await controller.brokers(live=4, fenced=1)
    controller.let_sessions_expire(idle, idle_leader, leaving)
    silent = [idle, idle_leader]
    with if_possible("partition leaders"):
        await controller.topic([idle_leader, serving])
        await begin_shutdown(controller, leaving)
        silent.append(leaving)
    await trio.sleep(min(session / 4, 1))  # A session that goes on from before the election then ends too early.
    deposed_s = trio.current_time()
    await force_election(controller)
    await concurrently(
        *(partial(each.unfence, current_metadata_offset=AFTER_ELECTION_OFFSET) for each in (serving, fenced))
    )
    await controller.log.read()
    epoch_start = min(
        (batch.base_offset for batch in controller.log.batches if batch.leader_epoch == controller.leader_epoch),
        default=0,
    )
    # On a slow machine, a session may have expired before the election.
    silent = [
        broker for broker in silent if was_fenced(controller, broker) == was_fenced(controller, broker, epoch_start)
    ]
    await concurrently(
        *(partial(expect_expiry, controller, broker, session, deposed_s, serving.unfence) for broker in silent),
        expect_continued,
    )
    await serving.unfence()


@GROUP.case(
    "C-TIM-06",
    Level.MUST,
    "acknowledged topics and registrations survive a crash of the leader",
    rule="Every topic and registration that a controller has acknowledged must still exist after the quorum leader is "
    f"killed and restarted, and the next leader must have a higher epoch. {unfinished.RULE}",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics v1+, DescribeQuorum",
    source="KafkaRaftClient.initialize",
    needs=Option.RESTART_COMMAND,
    mutant=on("CreateTopics", validate_only=True, change={"topics": {"error_code": "NONE"}}),
)
async def crash(controller: Controller) -> None:
    brokers, before = await controller.brokers(live=2, fenced=1), await describe(controller)
    await write_all_kinds(controller)
    names = [controller.topic_name() for _ in range(TOPICS_BEFORE_RESTART)]
    for name in names:
        await create(controller, topic(name))
    expect_continued = await unfinished.leave_unfinished(controller)
    latest = await controller.fenced_broker()
    acknowledged = _durable(controller, await controller.image_if_served())
    await _restart(controller)
    controller.log = controller.new_log()
    if acknowledged:
        expect_equal("after the restart:", acknowledged, _durable(controller, await controller.image()))
    after = await describe(controller)
    require(
        after.leader_epoch > before.leader_epoch,
        "leaderEpoch after the restart",
        f"above {before.leader_epoch}",
        after.leader_epoch,
    )
    found = await creation_results(controller, *map(topic, names), validate_only=True)
    lost = [name for name in names if found[name].error_code != ErrorCode.TOPIC_ALREADY_EXISTS]
    require(
        not lost,
        "topics after the restart",
        f"{len(names)} topics",
        f"{len(lost)} of them are lost, such as {lost[0]}" if lost else "",
    )
    highest, epoch = latest.epoch, (await controller.fenced_broker()).epoch
    with recommended():  # Nodes compare only the epochs of one broker id.
        require(epoch > highest, "BrokerEpoch after the restart", f"above {highest}", epoch)
    for broker in *brokers, latest:
        expect(await broker.heartbeat(), error_code=ErrorCode.NONE)
    await expect_continued()


def _durable(controller: Controller, image: MetadataImage | None) -> dict[str, object]:
    """Return the fields of the suite's topics and registrations that stay the same even if sessions expire."""
    found: dict[str, object] = {}
    if image is None:
        return found
    for name, created in image.topics_by_name.items():
        if name.startswith(controller.prefix):
            found[f"topic {name}"] = created.id, len(created.partitions), dict(image.topic_configs(name))
    for broker in image.brokers.values():
        if broker.id in controller.broker_ids:
            found[f"broker {broker.id}"] = broker.epoch, broker.incarnation_id, broker.rack, set(broker.listeners)
    return found


@GROUP.case(
    "C-TIM-07",
    Level.MUST,
    "a broker that stops sending heartbeats is fenced after broker.session.timeout.ms",
    rule="A controller must fence a broker that has sent no heartbeat for broker.session.timeout.ms, and write that to "
    "the log. Its partitions must change as for a broker that asks to be fenced, also when several sessions expire "
    "together: another ISR member leads, or else one replica stays eligible and is elected when it is unfenced.",
    apis="BrokerRegistration, BrokerHeartbeat, Fetch v13+",
    source="ReplicationControlManagerTest.testFenceMultipleBrokers; BrokerHeartbeatManager.findOneStaleBroker",
    mutant=on("Fetch", change={"responses": {"partitions": {"high_watermark": 0}}}),
)
async def idle(controller: Controller) -> None:
    await SESSION.check(controller, "stops heartbeats")
