"""Runs a node together with its control interface."""

from __future__ import annotations

import secrets
from collections.abc import Callable
from dataclasses import dataclass

import trio

from pykraft.controller.configs.controller_config import ControllerConfig
from pykraft.faults.interceptors import FaultGate
from pykraft.faults.migration import MigrationHold
from pykraft.faults.rule import Rules
from pykraft.journal.journal import Journal
from pykraft.server.control.resources import Control
from pykraft.server.control.runs import Changes, Runs
from pykraft.server.events import Emit, with_ready
from pykraft.server.http import HttpServer, is_loopback
from pykraft.server.network.listener import bind
from pykraft.server.node import Node, NodeSettings


@dataclass(frozen=True, slots=True)
class ControlSettings:
    """Where the control interface listens; port 0 is any free one. Without a `token`, one is made and reported unless
    the host is a loopback address, which needs none."""

    host: str
    port: int
    token: str | None = None


async def run_controlled_node(
    config: ControllerConfig,
    settings: NodeSettings,
    emit: Emit,
    control: ControlSettings,
    rules: Rules,
    journal: Journal,
    on_start: Callable[[Node], None] = lambda node: None,
) -> None:
    """Run a node with its control interface until cancelled; its address is in the event `ready`. `on_start` gets the
    node, and the new one after each restart.

    Raises ListenError, and what `run_node` raises.
    """
    listeners = await bind(control.host, control.port)
    port = listeners[0].socket.getsockname()[1]
    reported = {"control": f"{control.host}:{port}"}
    token = control.token
    if token is None and not is_loopback(control.host):
        token = reported["control_token"] = secrets.token_urlsafe()

    changes = Changes()
    rules.on_change = journal.on_change = changes.notify
    hold = MigrationHold()
    runs = Runs(config, settings, with_ready(emit, **reported), changes, on_start)
    server = HttpServer(Control(runs, rules, journal, hold, changes).answer, token)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(server.serve, listeners)
        await runs.run(lambda: FaultGate(rules, journal, hold))
