"""The handle of a controller for asyncio and trio, with awaitable methods instead of blocking ones."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import AbstractAsyncContextManager, AbstractContextManager, asynccontextmanager, suppress
from functools import partial, wraps
from typing import Any, ParamSpec, TypeVar

import trio

from pykraft.fakes.broker.broker import SimulatedBroker
from pykraft.faults.requests import RequestRule
from pykraft.journal.request import Request
from pykraft.testing.handle import Controller
from pykraft.testing.simulated_group import simulated_brokers
from pykraft.testing.start import controller

P = ParamSpec("P")
T = TypeVar("T")
U = TypeVar("U")


async def in_thread(function: Callable[[], T]) -> T:
    """Call a blocking function in a thread and return its result. Cancellation abandons the thread."""
    if trio.lowlevel.in_trio_run():
        return await trio.to_thread.run_sync(function, abandon_on_cancel=True)
    loop = asyncio.get_running_loop()
    done: asyncio.Future[T] = loop.create_future()

    def settle(set_it: Callable[[Any], None], value: object) -> None:
        if not done.done():
            set_it(value)

    def run() -> None:
        try:
            outcome: tuple[Callable[[Any], None], object] = done.set_result, function()
        except Exception as error:
            outcome = done.set_exception, error
        with suppress(RuntimeError):  # The loop is closed.
            loop.call_soon_threadsafe(settle, *outcome)

    threading.Thread(target=run, name="pykraft wait", daemon=True).start()
    return await done


def _awaitable(function: Callable[P, T]) -> Callable[P, Awaitable[T]]:
    @wraps(function)
    async def wait(*args: P.args, **kwargs: P.kwargs) -> T:
        return await in_thread(partial(function, *args, **kwargs))

    return wait


class AsyncRule:
    """A rule of `AsyncController.on`, whose `wait` is awaitable. `sync` is the underlying rule."""

    def __init__(self, rule: RequestRule) -> None:
        self.sync = rule
        self.release, self.remove = rule.release, rule.remove
        self.wait = _awaitable(rule.wait)

    @property
    def requests(self) -> list[Request]:
        """The requests that the rule applied to, oldest first."""
        return self.sync.requests


class AsyncController:
    """A running controller for asynchronous tests. It has the common methods of `Controller`; those that block there
    are awaitable here.

    `sync` is the `Controller`, for crashes, the migration and the rest. Call its blocking methods with `in_thread`.
    """

    def __init__(self, handle: Controller) -> None:
        self.sync = handle
        self.address, self.cluster_id, self.node_id = handle.address, handle.cluster_id, handle.node_id
        self.data_directory = handle.data_directory
        self.events, self.journal, self.requests = handle.events, handle.journal, handle.requests
        self.broker_properties = _awaitable(handle.broker_properties)
        self.fence, self.unfence = _awaitable(handle.fence), _awaitable(handle.unfence)
        self.read, self.wait = _awaitable(handle.read), _awaitable(handle.wait)
        self.restart = _awaitable(handle.restart)
        self.wait_event, self.wait_request = _awaitable(handle.wait_event), _awaitable(handle.wait_request)

    def on(self, api: str, **options: Any) -> AsyncRule:
        """Inject a fault as `Controller.on` does, and return a rule whose `wait` is awaitable."""
        return AsyncRule(self.sync.on(api, **options))


def _asynchronous(
    start: Callable[P, AbstractContextManager[T]], wrap: Callable[[T], U]
) -> Callable[P, AbstractAsyncContextManager[U]]:
    @asynccontextmanager
    async def run(*args: P.args, **kwargs: P.kwargs) -> AsyncIterator[U]:
        manager = start(*args, **kwargs)
        value = await _uninterrupted(manager.__enter__)
        try:
            yield wrap(value)
        except BaseException as error:
            await _uninterrupted(partial(manager.__exit__, type(error), error, error.__traceback__))
            raise
        await _uninterrupted(partial(manager.__exit__, None, None, None))

    return run


async def _uninterrupted(function: Callable[[], T]) -> T:
    """Call a function and wait for its end even if cancelled: nothing else could undo its effects."""
    if trio.lowlevel.in_trio_run():
        with trio.CancelScope(shield=True):
            return await trio.to_thread.run_sync(function)
    return function()  # It blocks the loop of asyncio for some hundredths of a second.


async_controller = _asynchronous(controller, AsyncController)
"""`controller` for asyncio and trio.

>>> async with pykraft.testing.async_controller(release="3.9") as c:
...     await c.wait_request("BrokerRegistration", broker=2)
"""


def _simulated_brokers(
    controller: AsyncController, brokers: int | Iterable[int] = 1, **options: Any
) -> AbstractContextManager[list[SimulatedBroker]]:
    return simulated_brokers(controller.sync, brokers, **options)


async_simulated_brokers = _asynchronous(_simulated_brokers, list)
"""`simulated_brokers` for asyncio and trio. Call blocking methods of the brokers with `in_thread`.

>>> async with pykraft.testing.async_simulated_brokers(c, 3) as brokers:
...     await pykraft.testing.in_thread(brokers[0].shut_down)
"""
