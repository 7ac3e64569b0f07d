"""Runs a node behind a gate with fault rules, for the test handle and for the command alike."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

import trio

from pykraft.controller.configs.controller_config import ControllerConfig
from pykraft.faults.interceptors import FaultGate, NodeRules
from pykraft.faults.migration import MigrationHold
from pykraft.faults.rule import Rules
from pykraft.journal.journal import Journal
from pykraft.server.diagnostics import diagnostic, diagnostic_interceptor
from pykraft.server.events import Emit
from pykraft.server.node import Node, run_node
from pykraft.server.settings import NodeSettings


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
    """Runs a node, each time on the same ports and data. Rules, journal and migration holds outlast a run.

    `node` and `gate` belong to the latest run. `shared` are the rules of the node's quorum. `journal` is the node's
    part of the given journal.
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
        self.hold = MigrationHold()
        self.node: Node | None = None
        self.gate: FaultGate | None = None
        self._config = config
        self._settings = settings
        self._rules = rules if shared is None else NodeRules(rules, shared, self.is_standby)
        self._journal = diagnostic_interceptor("the journal", self.journal)
        self._is_ready = False

    def is_standby(self) -> bool:
        """Return whether the node is starting, or is not the active controller."""
        return not (self._is_ready and self.node is not None and self.node.writer.is_active)

    async def run(self, emit: Emit, on_start: Callable[[Node], None]) -> None:
        """Run until cancelled, and call `on_start` when the node is ready. Raises the errors of `run_node`."""
        self._is_ready = False
        hold = self.hold if self._config.zookeeper_metadata_migration_enable else None
        self.gate = FaultGate(self._rules, self._journal, hold, self._config.node_id, self.is_standby)
        async with trio.open_nursery() as nursery:
            node: Node = await nursery.start(run_node, self._config, self._settings, emit, self.gate)
            self._settings = node.bound_settings or self._settings
            self.node, self._is_ready = node, True
            diagnostic("the start callback", on_start)(node)
