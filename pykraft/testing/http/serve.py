"""Runs controllers for a CLI command through a test `Handle`, and serves their HTTP control interface."""

import secrets
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from typing import Annotated, Final

import trio

from pykraft.common.address import HostPort, is_loopback
from pykraft.faults.plan import planned_rules
from pykraft.server.diagnostics import run_diagnostic
from pykraft.server.events import Emit, with_ready
from pykraft.server.http import HttpServer
from pykraft.server.network.listener import bind
from pykraft.testing.controllers.controller_handle import Controller
from pykraft.testing.controllers.handle import Handle
from pykraft.testing.errors import ControllerError
from pykraft.testing.http.controllers import CONTROLLERS, MIGRATION
from pykraft.testing.http.observations import OBSERVATIONS
from pykraft.testing.http.openapi import document
from pykraft.testing.http.responses import Json
from pykraft.testing.http.routes import Arguments, Dispatcher, Routes, about
from pykraft.testing.http.rules import RULES
from pykraft.testing.http.set_up import SET_UP

WATCH_INTERVAL_S: Final = 0.1
STANDARD: Final = (RULES, OBSERVATIONS, SET_UP, CONTROLLERS, MIGRATION)
"""The route tables of every controller's handle."""


@dataclass(frozen=True, slots=True)
class ControlSettings:
    """Where the control interface listens; port 0 is any free port. Without a `token`, a random one is generated and
    reported, unless the host is a loopback address."""

    host: str
    port: int
    token: str | None = None


def all_tables(*more: Routes) -> list[Routes]:
    """Return the standard route tables, the tables in `more`, and a table with `GET /openapi.json`."""
    return described(*STANDARD, *more)


def described(*given: Routes) -> list[Routes]:
    """Return the `given` route tables, and a table with `GET /openapi.json`.

    If two routes have the same method and path, the later table wins.
    """
    own = Routes("Description")
    tables = [*given, own]
    text = cache(lambda: document(tables))

    @own.add("GET /openapi.json", needs_start=False)
    def describe(handle: Handle, arguments: Arguments) -> Annotated[Json, about("the document", {"openapi": "3.1.0"})]:
        """Describe all routes, with examples, in OpenAPI 3.1."""
        return text()

    return tables


class ControlInterface:
    """Serves the HTTP control interface on sockets that are already bound.

    `reported` has the interface's address and any generated token, to include in the `ready` event.
    """

    def __init__(self, settings: ControlSettings, listeners: list[trio.SocketListener]) -> None:
        self.reported = {"control": str(HostPort(settings.host, listeners[0].socket.getsockname()[1]))}
        self._listeners = listeners
        self._token = settings.token
        if self._token is None and not is_loopback(settings.host):
            self._token = self.reported["control_token"] = secrets.token_urlsafe()

    async def serve(self, handle: Handle, *tables: Routes, started: trio.Event | None = None) -> None:
        """Serve the standard routes and the `tables` until cancelled, as `serve_tables` does."""
        await self.serve_tables(handle, all_tables(*tables), started)

    async def serve_tables(self, target: object, tables: Sequence[Routes], started: trio.Event | None = None) -> None:
        """Serve until cancelled. Routes that need a running controller wait for `started`, if that is given."""
        server = HttpServer(Dispatcher(target, tables, started).respond, self._token)
        await run_diagnostic("the control interface", server.serve, self._listeners)


async def open_control(settings: ControlSettings) -> ControlInterface:
    """Bind the control interface. Raises ListenError."""
    return ControlInterface(settings, await bind(settings.host, settings.port))


async def serve_handle(
    make: Callable[[Emit], Handle],
    control: ControlSettings | None,
    emit: Emit,
    *,
    fault_plan: Path | None = None,
    tables: Sequence[Routes] = (),
) -> None:
    """Run the handle that `make` returns until cancelled, with an HTTP control interface if `control` is given.

    `tables` has additional routes. Raises ListenError, FaultError for an invalid `fault_plan`, and the error of a
    failed controller. In a quorum, a controller that is killed, or crashed by a fault rule, stays down without raising
    an error.
    """
    interface = None if control is None else await open_control(control)
    handle = make(emit if interface is None else with_ready(emit, **interface.reported))
    started = trio.Event()
    try:
        with planned_rules(fault_plan, handle.rules):
            async with trio.open_nursery() as nursery:
                if interface is not None:
                    nursery.start_soon(partial(interface.serve, handle, *tables, started=started))
                await _run(handle, started)
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(_stop, handle)


def _stop(handle: Handle) -> None:
    is_reported = _failure(handle) is not None
    try:
        handle.stop()
    except ControllerError:
        if not is_reported:
            raise


async def _run(handle: Handle, started: trio.Event) -> None:
    try:
        await trio.to_thread.run_sync(handle.start, None)
    except ControllerError:
        if _failure(handle) is None:
            raise
    started.set()
    while (failure := _failure(handle)) is None:  # noqa: ASYNC110 - the controllers run in other threads
        await trio.sleep(WATCH_INTERVAL_S)
    raise failure


def _failure(handle: Handle) -> BaseException | None:
    """Return the node failure that should end the process, if any. Outside a quorum, an injected crash counts too."""
    if isinstance(handle, Controller):
        return handle.error if handle.has_ended_by_itself else None
    try:
        handle.check()
    except ControllerError as error:
        return error.__cause__ or error
    return None
