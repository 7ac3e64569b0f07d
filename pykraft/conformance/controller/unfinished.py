"""Checks that a new quorum leader continues its predecessor's unfinished operations from the metadata log."""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final, NamedTuple

from pykraft.conformance.case import FailedError, SkippedError, expect, if_possible, omit, require
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.elections import expect_listed
from pykraft.conformance.controller.partitions import expect_partition, new_partition
from pykraft.conformance.controller.rejections import rejects
from pykraft.conformance.controller.sessions import session_s, was_fenced
from pykraft.conformance.controller.shutdown import wait_for_shutdown
from pykraft.conformance.controller.situations import begin_shutdown
from pykraft.conformance.controller.target import Controller
from pykraft.core.image.model import NO_LEADER
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode

RULE: Final = (
    "It must also continue what its predecessor left unfinished: a partition without a leader, a reassignment, a "
    "controlled shutdown, and the start of a broker's next incarnation."
)


class Continuation(NamedTuple):
    """A check to run after a controller failover. It is meaningful only while `brokers` are unfenced."""

    check: Callable[[], Awaitable[None]]
    brokers: Sequence[Broker] = ()


async def _leaderless(controller: Controller) -> list[Continuation]:
    last, out_of_sync = await controller.brokers(live=1, fenced=1)
    partitions = [await new_partition(controller, last), await new_partition(controller, out_of_sync, last)]
    await last.fence()
    for partition in partitions:
        await partition.expect_state(leader=NO_LEADER)

    async def elects() -> None:
        for broker, leader in (out_of_sync, NO_LEADER), (last, last.id):
            await broker.unfence()
            for partition in partitions:
                await partition.reaches(leader=leader)

    return [Continuation(elects, [last])]


async def _reassignment(controller: Controller) -> list[Continuation]:
    controller.version(ApiKey.ALTER_PARTITION)
    leader, removed, added = brokers = await controller.live_brokers(3)
    partition = await new_partition(controller, leader, removed)
    expect(await partition.reassign(leader, added), error_code=ErrorCode.NONE)
    moving = {"adding_replicas": [added.id], "removing_replicas": [removed.id]}
    await partition.expect_state(leader=leader.id, **moving)

    async def completes() -> None:
        await partition.expect_state(**moving)
        if controller.offers(ApiKey.LIST_PARTITION_REASSIGNMENTS):
            await expect_listed(partition, **moving)
        expect(await partition.alter(*brokers), error_code=ErrorCode.NONE)
        await partition.reaches(replicas=(leader.id, added.id), adding_replicas=(), removing_replicas=())

    return [Continuation(completes, brokers)]


async def _shutdown(controller: Controller) -> list[Continuation]:
    leaving, other = await controller.live_brokers(2)
    await begin_shutdown(controller, leaving)
    is_in_log = (await controller.image()).metadata_version.is_in_controlled_shutdown_state_supported

    async def stays_out() -> None:
        state = await (await new_partition(controller, leaving, other)).state()
        expect_partition(state, leader=other.id, isr=[other.id])

    async def ends() -> None:
        # A controller may wait for the offsets of brokers that have gone silent, until their sessions expire.
        await wait_for_shutdown(controller, leaving, extra_s=await session_s(controller))

    return [Continuation(stays_out, [other])] * is_in_log + [Continuation(ends)]


async def _next_incarnations(controller: Controller) -> list[Continuation]:
    starting, replaced = brokers = await controller.live_brokers(2)
    await controller.topic([starting, replaced], [replaced, starting])
    for broker in brokers:
        await broker.fence()
        await broker.restart_if_accepted()
    if any(broker.previous_epoch < 0 for broker in brokers):
        return []
    offset = await controller.registration_offset(starting)

    async def start() -> None:
        await replaced.reincarnate()
        former, epoch = replaced.previous_epoch, replaced.epoch
        require(epoch > former, "BrokerEpoch of the new incarnation", f"above {former}", epoch)
        stale = starting.heartbeat_request(broker_epoch=starting.previous_epoch)
        await rejects(controller, stale, ErrorCode.STALE_BROKER_EPOCH)
        behind = await starting.heartbeat(current_metadata_offset=0 if offset is None else offset - 1)
        expect(behind, error_code=ErrorCode.NONE, is_caught_up=False, is_fenced=True)
        await starting.unfence()

    return [Continuation(start)]


_STATES: Final = {
    "a partition without a leader": _leaderless,
    "a reassignment": _reassignment,
    "a broker's next incarnation": _next_incarnations,
    "a controlled shutdown": _shutdown,
}


async def leave_unfinished(controller: Controller) -> Callable[[], Awaitable[None]]:
    """Begin operations that the next quorum leader must continue, and return a function that checks that it does."""
    continuations = []
    for name, set_up in _STATES.items():
        with if_possible(name):
            await controller.log.read()
            begun = await set_up(controller)
            await controller.log.read()
            continuations += [(name, each, controller.log.end_offset) for each in begun]
    return partial(_expect_continued, controller, continuations)


async def _expect_continued(controller: Controller, continuations: Sequence[tuple[str, Continuation, int]]) -> None:
    """Check that the new leader continues each unfinished operation. A failure after a session expiry is only noted.

    Each entry has the operation's name, its check, and the log end offset after its set-up.
    """
    for name, (check, brokers), offset in continuations:
        try:
            await check()
        except FailedError:
            image = await controller.image()
            fenced = {broker.id for broker in image.brokers.values() if broker.fenced}
            if not any(
                each.is_active and (each.id in fenced or was_fenced(controller, each, offset)) for each in brokers
            ):
                raise
            omit(name, SkippedError("a session expired meanwhile"))
