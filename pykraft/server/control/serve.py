"""Runs a node with a fault plan, a journal and a control interface."""

from __future__ import annotations

import secrets
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import trio

from pykraft.controller.configs.controller_config import ControllerConfig
from pykraft.faults.plan import planned_rules
from pykraft.journal.journal import Journal
from pykraft.server.control.runs import NodeRunner
from pykraft.server.diagnostics import run_diagnostic
from pykraft.server.events import Emit, with_ready
from pykraft.server.network.listener import bind
from pykraft.server.node import Node
from pykraft.server.settings import NodeSettings


@dataclass(frozen=True, slots=True)
class ControlSettings:
    """Where the control interface listens; port 0 is any free port. Without a `token`, a random one is generated and
    reported, unless the host is a loopback address."""

    host: str
    port: int
    token: str | None = None


async def run_controlled_node(
    config: ControllerConfig,
    settings: NodeSettings,
    control: ControlSettings | None,
    fault_plan: Path | None,
    journal: Journal,
    emit: Emit,
    on_start: Callable[[Node], None] = lambda node: None,
) -> None:
    """Run a node until cancelled. The address of the control interface is in the event `ready`. `on_start` gets the
    node after each start.

    Raises ListenError, FaultError for the plan, and the errors of `run_node`.
    """
    with planned_rules(fault_plan) as rules:
        runner = NodeRunner(config, settings, rules, journal)
        if control is None:
            await runner.run(emit, on_start)
            return
        from pykraft.server.control.resources import Control  # Only the control interface needs HTTP.
        from pykraft.server.http import HttpServer, is_loopback

        listeners = await bind(control.host, control.port)
        reported = {"control": f"{control.host}:{listeners[0].socket.getsockname()[1]}"}
        token = control.token
        if token is None and not is_loopback(control.host):
            token = reported["control_token"] = secrets.token_urlsafe()
        rules.on_change = journal.on_change = runner.changes.notify
        server = HttpServer(Control(runner, rules, journal).respond, token)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run_diagnostic, "the control interface", server.serve, listeners)
            await runner.run(with_ready(emit, **reported), on_start)
