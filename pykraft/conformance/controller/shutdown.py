"""C-SHD: controlled shutdown, in which a broker first hands over its leaderships."""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final

import trio

from pykraft.conformance.case import (
    FailedError,
    Group,
    Level,
    expect,
    expect_errors,
    expect_success,
    if_possible,
    on,
    one_of,
    recommended,
    require,
)
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.partitions import expect_partition, new_partition
from pykraft.conformance.controller.rounds import in_rounds
from pykraft.conformance.controller.situations import States, fenced_brokers, share_partitions, states_with
from pykraft.conformance.controller.target import Controller
from pykraft.conformance.controller.topics import add_partitions, create, topic
from pykraft.core.image.model import NO_LEADER
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.controlled_shutdown_request import ControlledShutdownRequestData

GROUP: Final = Group[Controller]("C-SHD", "controlled shutdown", runs=in_rounds)

PAUSE_S: Final = 0.02
"""The heartbeat interval of a broker that waits for its shutdown."""
REAL_BROKER_FACTOR: Final = 6
"""The multiplier of the controlled shutdown timeout when the cluster has real brokers.

A shutdown waits for every broker to catch up, and a real one may still be creating an earlier case's topics (C-HB-12).
"""
STAYS_UP: Final = on("BrokerHeartbeat", wantShutDown=True, change={"should_shut_down": False})
STOPS_AT_ONCE: Final = on("BrokerHeartbeat", wantShutDown=True, change={"should_shut_down": True})


async def wait_for_shutdown(
    controller: Controller,
    *brokers: Broker,
    others: Sequence[Broker] = (),
    extra_s: float = 0,
    before_each: Callable[[], Awaitable[object]] = trio.lowlevel.checkpoint,
) -> None:
    """Send heartbeats until `brokers` get ShouldShutDown, while `others` report their offsets. Raises FailedError."""
    waiting = list(brokers)
    timeout_s = extra_s + controller.settings.timeout_s * (REAL_BROKER_FACTOR if controller.settings.brokers else 1)
    with trio.move_on_after(timeout_s):
        while waiting:
            await before_each()
            responses = {each.id: await each.heartbeat(want_shut_down=True) for each in waiting}
            for response in responses.values():
                expect(response, error_code=ErrorCode.NONE)
            waiting = [each for each in waiting if not responses[each.id].should_shut_down]
            for other in others:
                expect(await other.heartbeat(), error_code=ErrorCode.NONE, is_fenced=False)
            await trio.sleep(PAUSE_S)
        return
    raise FailedError(True, f"false for {timeout_s:g} s", "BrokerHeartbeatResponse.shouldShutDown")


async def _expect_prompt_shutdown(
    controller: Controller, broker: Broker, lagging: Sequence[Broker] = (), **fields: Any
) -> None:
    """Check that WantShutDown gets ShouldShutDown, and warn unless the first response has it.

    The `lagging` brokers catch up after the first response, because a controller may wait for them.
    """
    send = partial(broker.heartbeat, want_shut_down=True, **fields)
    response = await send()
    expect(response, error_code=ErrorCode.NONE)
    with recommended():
        expect(response, is_fenced=True, should_shut_down=True)
    for other in lagging:
        expect_success(await other.heartbeat())
    # A broker also asks again if the response is lost.
    response = await controller.repeat(send, lambda found: found.should_shut_down or bool(found.error_code))
    expect(response, error_code=ErrorCode.NONE, should_shut_down=True)


@GROUP.case(
    "C-SHD-01",
    Level.MUST,
    "a broker that leads no partition gets ShouldShutDown at once",
    rule="When a broker that leads no partition sends WantShutDown, the controller must set ShouldShutDown. It should "
    "do so in the first response, together with IsFenced.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="BrokerHeartbeatManager.calculateNextBrokerState",
    mutant=STAYS_UP,
)
async def leads_nothing(controller: Controller) -> None:
    broker, leader = await controller.live_brokers(2)
    lagging = []
    if controller.is_varied:
        await controller.topic([leader, broker], [leader, broker])
        if (offset := await controller.registration_offset(leader)) is not None:
            expect_success(await leader.heartbeat(current_metadata_offset=offset))
            lagging.append(leader)
    await _expect_prompt_shutdown(controller, broker, lagging)


@GROUP.case(
    "C-SHD-02",
    Level.MUST,
    "a partition leader gets ShouldShutDown only after its leadership has moved",
    rule="When a partition leader sends WantShutDown, the controller must move each leadership to another ISR member "
    "before it sets ShouldShutDown, and must not set that in its first response. The last leadership should move with "
    "an earlier heartbeat, and until ShouldShutDown, IsFenced should be false.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, Fetch v13+",
    source="ReplicationControlManagerTest.testProcessBrokerHeartbeatInControlledShutdown",
    mutant=STOPS_AT_ONCE,
)
async def hands_over(controller: Controller) -> None:
    first, second = await controller.live_brokers(2)
    others = await share_partitions(controller, first, second)
    await _expect_handover(controller, first, others)
    if controller.is_varied:
        substitute, preferred = await controller.brokers(live=1, fenced=1)
        await controller.topic([second, preferred, substitute], [preferred, substitute, second])
        await _expect_handover(controller, substitute, others)


@GROUP.case(
    "C-SHD-03",
    Level.KAFKA,
    "ShouldShutDown waits until the other brokers have caught up with the leader change",
    rule="Kafka's controller withholds ShouldShutDown until every other unfenced broker reports a "
    "CurrentMetadataOffset that includes the leader changes of the shutdown.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics",
    source="BrokerHeartbeatManager.lowestActiveOffset",
    mutant=on("BrokerHeartbeat", change={"should_shut_down": True}),
)
async def others_are_behind(controller: Controller) -> None:
    first, second = await controller.live_brokers(2)
    await controller.topic([first, second])
    expect(await second.heartbeat(current_metadata_offset=0), error_code=ErrorCode.NONE, is_fenced=False)
    for _ in range(3):
        expect(await first.heartbeat(want_shut_down=True), error_code=ErrorCode.NONE, should_shut_down=False)
    await wait_for_shutdown(controller, first, others=[second])


@GROUP.case(
    "C-SHD-04",
    Level.KAFKA,
    "the only in-sync replica can shut down, which leaves its partition leaderless",
    rule="Kafka's controller lets the only in-sync replica of a partition shut down, and sets the partition's leader "
    "to -1.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, Fetch v13+",
    source="ReplicationControlManager.handleBrokerInControlledShutdown",
    mutant=STAYS_UP,
)
async def only_replica(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    partition = await new_partition(controller, broker)
    await wait_for_shutdown(controller, broker)
    await partition.expect_state(leader=NO_LEADER)


@GROUP.case(
    "C-SHD-05",
    Level.KAFKA,
    "WantFence together with WantShutDown gets ShouldShutDown at once",
    rule="When an unfenced broker sends WantFence and WantShutDown together, Kafka's controller fences it and sets "
    "ShouldShutDown at once, even if it leads partitions.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics",
    source="BrokerHeartbeatManager.calculateNextBrokerState",
    mutant=STAYS_UP,
)
async def without_waiting(controller: Controller) -> None:
    first, second = await controller.live_brokers(2)
    await controller.topic([first, second])
    response = await first.heartbeat(want_fence=True, want_shut_down=True)
    expect(response, error_code=ErrorCode.NONE, is_fenced=True, should_shut_down=True)


@GROUP.case(
    "C-SHD-06",
    Level.KAFKA,
    "after ShouldShutDown, a heartbeat without WantShutDown unfences the broker again",
    rule="When a broker that was told ShouldShutDown sends a heartbeat without WantShutDown, Kafka's controller "
    "unfences it again.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="BrokerHeartbeatManager.calculateNextBrokerState",
    mutant=on("BrokerHeartbeat", nth=3, change={"is_fenced": True}),
)
async def resumes(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    expect(await broker.heartbeat(want_shut_down=True), should_shut_down=True)
    expect(await broker.heartbeat(), error_code=ErrorCode.NONE, is_fenced=False, should_shut_down=False)


@GROUP.case(
    "C-SHD-07",
    Level.KAFKA,
    "the ZooKeeper-mode ControlledShutdown request gets UNKNOWN_SERVER_ERROR",
    rule="Up to 3.9, Kafka's controller lists the ControlledShutdown request of ZooKeeper mode, but responds to it "
    "with UNKNOWN_SERVER_ERROR.",
    apis="ControlledShutdown",
    source="ControllerApis.handle",
    until="3.9",
    mutant=on("ControlledShutdown", change={"error_code": "NONE"}),
)
async def old_request(controller: Controller) -> None:
    broker = await controller.broker()
    request = ControlledShutdownRequestData(broker_id=broker.id)
    for version in controller.each_version(ApiKey.CONTROLLED_SHUTDOWN):
        response = await controller.send(request, version)
        expect_errors({f"v{version}": ErrorCode.UNKNOWN_SERVER_ERROR}, {f"v{version}": response.error_code})


async def _expect_handover(controller: Controller, broker: Broker, others: Sequence[Broker]) -> None:
    before = await states_with(controller, broker)
    response = await broker.heartbeat(want_shut_down=True)
    expect(response, error_code=ErrorCode.NONE)
    if any(state.leader == broker.id for state in before.values()):  # Unless preferred, it need not be the one elected.
        expect(response, should_shut_down=False)
        with recommended():
            expect(response, is_fenced=False)
    before_last_heartbeat = dict(before)

    async def note_states() -> None:
        before_last_heartbeat.update(await states_with(controller, broker))

    def expect_moved(states: States) -> None:
        for place, state in states.items():
            expect_partition(state, leader=one_of(*(member for member in before[place].isr if member != broker.id)))

    await wait_for_shutdown(controller, broker, others=others, before_each=note_states)
    expect_moved(await states_with(controller, broker))
    with recommended():
        expect_moved(before_last_heartbeat)


@GROUP.case(
    "C-SHD-08",
    Level.MUST,
    "all replicas of a partition can shut down concurrently without a deadlock",
    rule="When all replicas of a partition ask to shut down at the same time, a controller must give each of them "
    "ShouldShutDown and leave the partition without a leader.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, Fetch v13+",
    source="BrokerHeartbeatManager.lowestActiveOffset",
    mutant=STAYS_UP,
)
async def together(controller: Controller) -> None:
    brokers = await controller.live_brokers(2 if controller.is_varied else 3)
    partitions = [await new_partition(controller, *replicas) for replicas in (brokers, brokers[::-1])]
    if controller.is_varied:
        requests = [broker.heartbeat_request(want_shut_down=True) for broker in brokers]
        for response in await controller.send_concurrently(*requests):
            expect_success(response)
    await wait_for_shutdown(controller, *brokers)
    for partition in partitions:
        await partition.expect_state(leader=NO_LEADER)


@GROUP.case(
    "C-SHD-09",
    Level.MUST,
    "a broker that was never unfenced gets ShouldShutDown at once",
    rule="When a broker that is still fenced sends WantShutDown, the controller must set ShouldShutDown. It should do "
    "so in the first response, together with IsFenced.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="BrokerHeartbeatManager.calculateNextBrokerState",
    mutant=STAYS_UP,
)
async def never_served(controller: Controller) -> None:
    for broker in await fenced_brokers(controller):
        await _expect_prompt_shutdown(controller, broker)
    behind, starting = await controller.fenced_brokers(2)
    await _expect_prompt_shutdown(controller, behind, current_metadata_offset=-1)
    await _expect_prompt_shutdown(controller, starting, want_fence=True)


@GROUP.case(
    "C-SHD-10",
    Level.MUST,
    "a broker in controlled shutdown does not become the leader of a new partition",
    rule="A controller must leave a broker that is in controlled shutdown out of the ISR of a new partition, and must "
    "not make it the leader.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, Fetch v13+",
    source="ReplicationControlManagerTest.testCreateTopicsISRInvariants",
    mutant=on("BrokerHeartbeat", wantShutDown=True, change_request={"want_shut_down": False}),
)
async def leads_nothing_new(controller: Controller) -> None:
    first, second, _ = await controller.live_brokers(3)
    name = await controller.topic([first, second])
    expect(await first.heartbeat(want_shut_down=True), error_code=ErrorCode.NONE)
    for replicas in (first, second), (second, first):
        await (await new_partition(controller, *replicas)).expect_state(leader=second.id, isr=(second.id,))
    if controller.is_varied:
        before = await states_with(controller, first)
        await create(controller, topic(controller.topic_name(), 4, 2))
        with if_possible("added partitions"):
            await add_partitions(controller, name, 3, [first, second], [second, first])
            await add_partitions(controller, name, 6)
        for place, state in (await states_with(controller, first)).items():
            is_left_out = place in before or first.id not in (state.leader, *state.isr)
            require(is_left_out, f"leader and ISR of {place}", f"not {first.id}", [state.leader, state.isr])
