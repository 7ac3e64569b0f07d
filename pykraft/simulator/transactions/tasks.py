"""Runs coroutines and delivers requests on the simulation's virtual clock, replacing trio and sockets."""

import math
from collections.abc import Awaitable, Callable, Coroutine, Generator
from functools import partial
from typing import Any, Final, cast

from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.errors import ErrorCode
from pykraft.simulator.replication.broker import Broker
from pykraft.simulator.replication.world import World

type Resume = Callable[[Any], None]

REQUEST_TIMEOUT_MS: Final = 400
"""The request timeout, which exceeds every network delay except those of deliberately late messages."""
LATE_MS_MAX: Final = 1_500
LATE_SHARE: Final = 0.15


class Wait[T]:
    """An awaitable that suspends a coroutine until a callback resumes it with a result.

    `begin` receives the callback. Only the callback's first call counts.
    """

    def __init__(self, begin: Callable[[Callable[[T], None]], object]) -> None:
        self._begin = begin

    def __await__(self) -> Generator[object, T, T]:
        return (yield self._begin)


def spawn(world: World, run: Callable[[], Awaitable[object]], is_alive: Callable[[], bool]) -> None:
    """Schedule a coroutine function on the virtual clock. It is abandoned once `is_alive` returns false."""

    def step(coroutine: Coroutine[Callable[[Resume], object], Any, object] | None, result: object) -> None:
        if not is_alive():
            return
        running = coroutine or cast("Coroutine[Callable[[Resume], object], Any, object]", run())
        try:
            begin = running.send(result)
        except StopIteration:
            return
        results: list[object] = []

        def resume(value: object) -> None:
            if not results:
                results.append(value)
                world.after(0, partial(step, running, value))

        begin(resume)

    world.after(0, partial(step, None, None))


def sleep(world: World, duration_ms: int) -> Wait[None]:
    """Wait for `duration_ms` of virtual time."""
    return Wait(lambda resume: world.after(duration_ms, partial(resume, None)))


def lateness_ms(world: World) -> int:
    """Return a random extra network delay for the next message. It is 0 for most messages."""
    rng = world.random
    return int(rng.random() ** 3 * LATE_MS_MAX) if world.has_faults and rng.random() < LATE_SHARE else 0


def while_running(broker: Broker) -> Callable[[], bool]:
    """Return a function that tells whether the broker's current incarnation still runs."""
    identity = broker.identity
    return lambda: broker.is_running and broker.identity is identity


async def committed(world: World, replica: SimulatedPartition, end_offset: int, timeout_s: float = math.inf) -> None:
    """Wait until a partition is replicated up to `end_offset`, as for acks=all. Raises ApiError."""

    def begin(resume: Callable[[ErrorCode], None]) -> None:
        def end(code: ErrorCode | None) -> None:
            if code is not None:
                replica.watchers.pop(check, None)
                resume(code)

        def check() -> None:
            end(replica.commit_result(end_offset))

        replica.watchers[check] = None
        world.at(world.now_s() + timeout_s, partial(end, ErrorCode.REQUEST_TIMED_OUT))
        check()

    if code := await Wait(begin):
        raise ApiError(code, "")


async def request[T](
    broker: Broker | None, handle: Callable[[], Awaitable[T]], world: World, *, may_be_late: bool = False
) -> T:
    """Simulate a request by running `handle` on a broker, and return its result.

    Raises the handler's ApiError, or NETWORK_EXCEPTION if no response arrives. With `may_be_late`, the request
    sometimes reaches the broker long after the sender has given up on it.
    """

    def arrive(resume: Resume) -> None:
        async def serve() -> None:
            result: T | ApiError
            try:
                result = await handle()
            except ApiError as error:
                result = error
            if not world.is_lost():
                world.after(world.delay_ms(), partial(resume, result))

        if broker is not None and broker.is_running and broker.has_published:
            spawn(world, serve, while_running(broker))
        else:
            resume(ApiError(ErrorCode.NETWORK_EXCEPTION, ""))

    def send(resume: Resume) -> None:
        world.after(REQUEST_TIMEOUT_MS, partial(resume, ApiError(ErrorCode.NETWORK_EXCEPTION, "")))
        if may_be_late and (late_ms := lateness_ms(world)):
            world.after(late_ms, partial(arrive, lambda result: None))
            world.after(world.delay_ms(), partial(resume, ApiError(ErrorCode.NETWORK_EXCEPTION, "")))
        elif not world.is_lost():
            world.after(world.delay_ms(), partial(arrive, resume))

    result: T | ApiError = await Wait(send)
    if isinstance(result, ApiError):
        raise result
    return result
