"""Runs a node behind a gate with fault rules, for the test handle and for the command alike."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

import trio

from pykraft.controller.configs.controller_config import ControllerConfig
from pykraft.faults.interceptors import FaultGate, NodeRules
from pykraft.faults.migration import MigrationHold
from pykraft.faults.rule import Rules
from pykraft.journal.journal import Journal
from pykraft.server.diagnostics import diagnostic, diagnostic_interceptor
from pykraft.server.events import Emit
from pykraft.server.fenced import FencedBrokers
from pykraft.server.node import Node, run_node
from pykraft.server.settings import NodeSettings

EVENTS_KEPT_MAX: Final = 10_000


class Changes:
    """Wakes the tasks that wait for a change. `notify` may be called from any thread."""

    def __init__(self) -> None:
        self._next: trio.Event | None = None
        self._token: trio.lowlevel.TrioToken | None = None

    def next(self) -> trio.Event:
        """Return an event that the next change sets."""
        token = trio.lowlevel.current_trio_token()
        if self._next is None or token is not self._token:
            self._token = token
            self._next = trio.Event()
        return self._next

    def notify(self) -> None:
        """Report a change."""
        if self._next is not None and self._token is not None:
            with suppress(trio.RunFinishedError):  # A test handle has a new event loop for each run.
                self._token.run_sync_soon(self._wake, idempotent=True)

    def _wake(self) -> None:
        event, self._next = self._next, None
        if event is not None:
            event.set()


class NodeRunner:
    """Runs a node, and restarts it on the same ports and data. Rules, journal, events and holds outlast a restart.

    `node` and `gate` belong to the latest run. `changes` is notified of each start, event and commit in that run.
    `shared` are the rules of the node's quorum. `journal` is the node's part of the given journal.
    """

    def __init__(
        self,
        config: ControllerConfig,
        settings: NodeSettings,
        rules: Rules,
        journal: Journal,
        shared: Rules | None = None,
    ) -> None:
        self.journal = journal.of_node(config.node_id, self.is_standby)
        self.events: list[dict[str, Any]] = []
        self.hold = MigrationHold()
        self.fenced = FencedBrokers(rules)
        self.changes = Changes()
        self.node: Node | None = None
        self.gate: FaultGate | None = None
        self._config = config
        self._settings = settings
        self._rules = rules if shared is None else NodeRules(rules, shared, self.is_standby)
        self._journal = diagnostic_interceptor("the journal", self.journal)
        self._is_ready = False
        self._run = trio.CancelScope()

    def is_standby(self) -> bool:
        """Return whether the node is starting, or is not the active controller."""
        return not (self._is_ready and self.node is not None and self.node.writer.is_active)

    async def run(self, emit: Emit, on_start: Callable[[Node], None]) -> None:
        """Run until cancelled, and call `on_start` each time the node is ready. Raises the errors of `run_node`."""

        def report(event: str, **fields: object) -> None:
            self.events.append({"event": event, **fields})
            del self.events[:-EVENTS_KEPT_MAX]
            self.changes.notify()
            emit(event, **fields)

        while True:
            with trio.CancelScope() as self._run:
                async with trio.open_nursery() as nursery:
                    self._is_ready = False
                    self.gate = FaultGate(self._rules, self._journal, self.hold, self._config.node_id, self.is_standby)
                    node: Node = await nursery.start(run_node, self._config, self._settings, report, self.gate)
                    node.writer.subscribe(lambda *_: self.changes.notify())
                    self._settings = node.bound_settings or self._settings
                    self.node, self._is_ready = node, not self._run.cancel_called
                    diagnostic("the start callback", on_start)(node)
                    self.changes.notify()

    async def restart(self) -> Node:
        """Shut the node down cleanly, start it again, and return the new node."""
        self._is_ready = False
        self._run.cancel()
        return await self.running()

    async def running(self) -> Node:
        """Return the node once it is ready."""
        while self.node is None or not self._is_ready:
            await self.changes.next().wait()
        return self.node
