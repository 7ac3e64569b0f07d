"""The handles for asyncio and trio: wrappers that call the blocking handles in a thread."""

import asyncio
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Generator, Iterable, Mapping
from contextlib import AbstractAsyncContextManager, AbstractContextManager, asynccontextmanager, suppress
from functools import cached_property, partial, wraps
from inspect import CORO_CREATED, getcoroutinestate
from pathlib import Path
from typing import TYPE_CHECKING, Any, Concatenate, Final, Generic, ParamSpec, TypeVar, cast  # noqa: TID251 - type checkers see other definitions than Python

import trio

from pykraft.broker.broker import SimulatedBroker
from pykraft.faults.mistakes import ArgumentError, missing_member
from pykraft.faults.rule import Rule, Rules
from pykraft.journal.journal import Journal
from pykraft.journal.request import Request, RequestT, ResponseT
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import RequestMessage
from pykraft.testing.blocks import explained_async_block
from pykraft.testing.controllers.controller_group import LEADER_TIMEOUT_S
from pykraft.testing.controllers.controller_handle import Controller
from pykraft.testing.controllers.handle import Handle
from pykraft.testing.controllers.history import Mark
from pykraft.testing.controllers.migration_control import MigrationControl
from pykraft.testing.controllers.quorum_handle import Quorum, quorum
from pykraft.testing.controllers.simulated_group import simulated_brokers
from pykraft.testing.controllers.start import controller
from pykraft.testing.errors import ControllerError

P = ParamSpec("P")
T = TypeVar("T")
U = TypeVar("U")


async def in_thread(function: Callable[[], T]) -> T:
    """Call a blocking function in a thread and return its result. Cancellation abandons the thread."""
    if not callable(function):
        raise ArgumentError("in_thread() needs a function, not its result: write in_thread(lambda: c.records(…))")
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
        except BaseException as error:
            outcome = done.set_exception, error
        with suppress(RuntimeError):  # The loop is closed.
            loop.call_soon_threadsafe(settle, *outcome)

    threading.Thread(target=run, name="pykraft wait", daemon=True).start()
    return await done


class Calls:
    """Creates a handle's coroutines and tracks those not yet awaited, to detect a forgotten `await`."""

    def __init__(self) -> None:
        self._unawaited: dict[Coroutine[Any, Any, Any], str] = {}

    def make(self, name: str, function: Callable[[], T]) -> Coroutine[Any, Any, T]:
        async def call() -> T:
            self._unawaited.pop(coroutine, None)
            return await in_thread(function)

        call.__qualname__ = name  # Python's warning about a missing `await` has this name.
        coroutine = call()
        self._unawaited[coroutine] = name
        return coroutine

    def check(self) -> None:
        """Raise ControllerError if the test has called one of the handle's async methods without awaiting it."""
        made, self._unawaited = self._unawaited, {}
        forgotten = {each: name for each, name in made.items() if getcoroutinestate(each) == CORO_CREATED}
        for each in forgotten:
            each.close()
        if forgotten:
            names = ", ".join(f"{name}()" for name in dict.fromkeys(forgotten.values()))
            raise ControllerError(f"{names} was never awaited, so it did nothing: write `await` before the call")


class Front:
    """The base of the asynchronous wrappers around blocking objects. `sync` is the wrapped object."""

    sync: Any
    _calls: Calls

    if not TYPE_CHECKING:  # Type checkers would accept every misspelt member.

        def __getattr__(self, name: str) -> Any:
            if not name.startswith("_") and name in dir(vars(self).get("sync")):
                raise AttributeError(f"only the blocking handle has {name}: write .sync.{name}", name=name, obj=self)
            raise missing_member(self, name)

    def _front_of(self, result: Any) -> Any:
        """Wrap a result in an `AsyncRule` if it is a rule; return any other result unchanged."""
        return AsyncRule(result, self._calls) if isinstance(result, Rule) else result


def awaitable(method: Callable[Concatenate[Any, P], T]) -> Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]:
    """Return a method for a `Front` subclass that runs the blocking `method` in a thread when awaited."""

    @wraps(method)
    def call(self: Front, /, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, T]:
        blocking = getattr(self.sync, method.__name__)
        return self._calls.make(method.__name__, lambda: self._front_of(blocking(*args, **kwargs)))

    return call


def immediate(method: Callable[Concatenate[Any, P], T]) -> Callable[Concatenate[Any, P], T]:
    """Return a method for a `Front` subclass that calls the non-blocking `method` directly, without `await`."""

    @wraps(method)
    def call(self: Front, /, *args: P.args, **kwargs: P.kwargs) -> T:
        result: T = self._front_of(getattr(self.sync, method.__name__)(*args, **kwargs))
        return result

    return call


def _adding(method: Callable[Concatenate[Any, P], Rule[Any]]) -> Callable[Concatenate[Any, P], AsyncRule]:
    return cast("Callable[Concatenate[Any, P], AsyncRule]", immediate(method))


class Attribute(Generic[T]):
    """A descriptor that reads the attribute of the same name from the wrapped blocking object."""

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __get__(self, front: Front | None, owner: type | None = None) -> T:
        return cast("T", self if front is None else getattr(front.sync, self._name))


class AsyncRule(Front):
    """A rule of an asynchronous handle, whose `wait` is awaitable. `sync` is the underlying rule."""

    def __init__(self, rule: Rule[Any], calls: Calls | None = None) -> None:
        self.sync: Rule[Any] = rule
        self._calls = calls or Calls()

    def __repr__(self) -> str:
        return repr(self.sync)

    wait = awaitable(Rule.wait)
    release = immediate(Rule.release)
    remove = immediate(Rule.remove)
    description = Attribute[str]()
    number = Attribute[int]()
    matched = Attribute[int]()
    applied = Attribute[int]()
    held = Attribute[int]()
    is_done = Attribute[bool]()
    failure = Attribute[Exception | None]()
    met = Attribute[list[Any]]()
    requests = Attribute[list[Request]]()


class AsyncMigrationControl(Front):
    """`MigrationControl` with awaitable methods."""

    def __init__(self, control: MigrationControl, calls: Calls) -> None:
        self.sync: MigrationControl = control
        self._calls = calls

    state = Attribute[str]()
    hold = awaitable(MigrationControl.hold)
    wait_held = awaitable(MigrationControl.wait_held)
    wait = awaitable(MigrationControl.wait)
    step = awaitable(MigrationControl.step)
    go = awaitable(MigrationControl.go)


class AsyncHandle(Front):
    """The members of `Handle` for asyncio and trio. Methods that wait or reach a controller are awaitable.

    Adding a rule, `mark`, `requests`, `find_events` and `check` need no `await`. A call that lacks its `await` fails
    the test at the end of the block. `sync` is the blocking handle.
    """

    def __init__(self, handle: Handle, calls: Calls | None = None) -> None:
        self.sync: Handle = handle
        self._calls = calls or Calls()
        self.migration = AsyncMigrationControl(handle.migration, self._calls)

    address = Attribute[str]()
    broker_session_timeout_ms = Attribute[int]()
    cluster_id = Attribute[str]()
    data_directory = Attribute[Path]()
    events = Attribute[list[dict[str, object]]]()
    is_active = Attribute[bool]()
    is_running = Attribute[bool]()
    journal = Attribute[Journal]()
    leader_epoch = Attribute[int]()
    node_id = Attribute[int]()
    rules = Attribute[Rules]()

    if TYPE_CHECKING:  # Pyright does not apply the defaults of type parameters to a wrapped method.

        def on(
            self,
            api: str | type[RequestMessage[RequestT, ResponseT]],
            *,
            broker: int | None = None,
            when: Callable[[Request[RequestT, ResponseT]], bool] | None = None,
            times: int | None = 1,
            error: str | ErrorCode | None = None,
            **options: Any,
        ) -> AsyncRule:
            """Inject a fault as `Handle.on` does, and return a rule whose `wait` is awaitable."""

        def requests(
            self,
            api: str | type[RequestMessage[RequestT, ResponseT]] | None = None,
            *,
            since: Mark | str | None = None,
            **options: Any,
        ) -> list[Request[RequestT, ResponseT]]:
            """Return the requests so far, as `Handle.requests` does."""

        async def wait_request(
            self,
            api: str | type[RequestMessage[RequestT, ResponseT]],
            *,
            timeout_s: float = 10.0,
            since: Mark | str | None = None,
            count: int = 1,
            **options: Any,
        ) -> Request[RequestT, ResponseT]:
            """Wait for a request, as `Handle.wait_request` does."""

        async def wait_requests(
            self,
            api: str | type[RequestMessage[RequestT, ResponseT]] | None = None,
            *,
            timeout_s: float = 10.0,
            since: Mark | str | None = None,
            count: int = 1,
            **options: Any,
        ) -> list[Request[RequestT, ResponseT]]:
            """Wait for `count` requests, as `Handle.wait_requests` does."""

    else:
        on = _adding(Handle.on)
        requests = immediate(Handle.requests)
        wait_request = awaitable(Handle.wait_request)
        wait_requests = awaitable(Handle.wait_requests)

    on_zookeeper = _adding(Handle.on_zookeeper)
    on_disk = _adding(Handle.on_disk)
    crash = _adding(Handle.crash)
    fence = awaitable(Handle.fence)
    unfence = awaitable(Handle.unfence)
    broker_gate = immediate(Handle.broker_gate)

    mark = immediate(Handle.mark)
    find_events = immediate(Handle.find_events)
    wait_event = awaitable(Handle.wait_event)
    wait_events = awaitable(Handle.wait_events)

    read = awaitable(Handle.read)
    wait = awaitable(Handle.wait)
    create_topic = awaitable(Handle.create_topic)
    delete_topic = awaitable(Handle.delete_topic)
    create_partitions = awaitable(Handle.create_partitions)
    alter_configs = awaitable(Handle.alter_configs)
    reassign = awaitable(Handle.reassign)
    elect_leader = awaitable(Handle.elect_leader)

    broker_properties = awaitable(Handle.broker_properties)
    ui = awaitable(Handle.ui)
    wait_end = awaitable(Handle.wait_end)
    check = immediate(Handle.check)
    start = awaitable(Handle.start)
    restart = awaitable(Handle.restart)
    kill = awaitable(Handle.kill)
    stop = awaitable(Handle.stop)
    reset = awaitable(Handle.reset)


class AsyncController(AsyncHandle):
    """A `Controller` for asyncio and trio; `async_controller` starts one."""

    sync: Controller
    error = Attribute[BaseException | None]()
    has_ended_by_itself = Attribute[bool]()

    @property
    def controllers(self) -> Mapping[int, AsyncController]:
        """A mapping from the node id to this controller, so that a test can treat it like a quorum."""
        return {self.node_id: self}

    def kill_leader(self) -> Coroutine[Any, Any, AsyncController]:
        """Kill this controller as SIGKILL would, and return it, so that a test can treat it like a quorum."""
        return self._calls.make("kill_leader", lambda: self.controllers[self.sync.kill_leader().node_id])


class AsyncQuorum(AsyncHandle):
    """A `Quorum` for asyncio and trio; `async_quorum` starts one."""

    sync: Quorum
    voters = Attribute[str]()
    partition = immediate(Quorum.partition)
    heal = immediate(Quorum.heal)

    def __getitem__(self, node_id: int) -> AsyncController:
        return self.controllers[node_id]

    @cached_property
    def controllers(self) -> Mapping[int, AsyncController]:
        """The controllers by node id."""
        return {key: AsyncController(each, self._calls) for key, each in self.sync.controllers.items()}

    @property
    def leader(self) -> Awaitable[AsyncController]:
        """The active controller, as in `await q.leader`."""
        return _Later(self.wait_leader)

    def wait_leader(
        self, *, other_than: AsyncController | int | None = None, timeout_s: float = LEADER_TIMEOUT_S
    ) -> Coroutine[Any, Any, AsyncController]:
        """Wait for an active controller besides `other_than`, a controller or its id, and return it."""
        excluded = other_than.sync if isinstance(other_than, AsyncController) else other_than
        wait = partial(self.sync.wait_leader, other_than=excluded, timeout_s=timeout_s)
        return self._calls.make("wait_leader", lambda: self[wait().node_id])

    def kill_leader(self) -> Coroutine[Any, Any, AsyncController]:
        """Kill the active controller as SIGKILL would, and return it."""
        return self._calls.make("kill_leader", lambda: self[self.sync.kill_leader().node_id])


class _Later(Generic[T]):
    """An awaitable that starts only when awaited, so a debugger can safely read a property that returns one."""

    def __init__(self, begin: Callable[[], Awaitable[T]]) -> None:
        self._begin = begin

    def __await__(self) -> Generator[Any, None, T]:
        return self._begin().__await__()


def asynchronous(
    start: Callable[P, AbstractContextManager[T]], wrap: Callable[[T], U]
) -> Callable[P, AbstractAsyncContextManager[U]]:
    """Turn a function that returns a context manager into one for `async with`, which yields `wrap(value)`."""

    @asynccontextmanager
    async def run(*args: P.args, **kwargs: P.kwargs) -> AsyncIterator[U]:
        manager = start(*args, **kwargs)
        value = await _uninterrupted(manager.__enter__)
        try:
            front = wrap(value)
            yield front
            if isinstance(front, Front):
                front._calls.check()  # noqa: SLF001 - hidden from users, not from this module
        except BaseException as error:
            await _uninterrupted(partial(manager.__exit__, type(error), error, error.__traceback__))
            raise
        await _uninterrupted(partial(manager.__exit__, None, None, None))

    run.__name__ = f"async_{start.__name__.removeprefix('_')}"
    return explained_async_block(run)


async def _uninterrupted(function: Callable[[], T]) -> T:
    """Run a blocking function to completion, shielded from cancellation so that the caller can undo its effects."""
    if trio.lowlevel.in_trio_run():
        with trio.CancelScope(shield=True):
            return await trio.to_thread.run_sync(function)
    return function()  # It blocks the loop of asyncio for some hundredths of a second.


async_controller: Final = asynchronous(controller, AsyncController)
"""`controller` for asyncio and trio.

>>> async with pykraft.testing.async_controller(release="3.9") as c:
...     await c.wait_request("BrokerRegistration", broker=2)
"""

async_quorum: Final = asynchronous(quorum, AsyncQuorum)
"""`quorum` for asyncio and trio.

>>> async with pykraft.testing.async_quorum(3) as q:
...     await q.wait_leader(other_than=await q.kill_leader())
"""


def _simulated_brokers(
    controller: AsyncHandle, brokers: int | Iterable[int] = 1, **options: Any
) -> AbstractContextManager[list[SimulatedBroker]]:
    if not hasattr(controller, "sync"):
        raise ArgumentError(f"controller={controller!r}: give the handle of async_controller() or async_quorum()")
    return simulated_brokers(controller.sync, brokers, **options)


async_simulated_brokers: Final = asynchronous(_simulated_brokers, list)
"""`simulated_brokers` for asyncio and trio. Call blocking methods of the brokers with `in_thread`.

>>> async with pykraft.testing.async_simulated_brokers(c, 3) as brokers:
...     await pykraft.testing.in_thread(brokers[0].shut_down)
"""
