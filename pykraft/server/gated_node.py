"""Runs a node with fault rules and a request journal, for both the test API and the command line."""

from collections.abc import Callable
from pathlib import Path

import trio

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.faults.interceptors import FaultGate, NodeRules
from pykraft.faults.migration import MigrationHold
from pykraft.faults.plan import planned_rules
from pykraft.faults.rule import Rules
from pykraft.journal.journal import Journal
from pykraft.server.diagnostics import diagnostic, diagnostic_interceptor
from pykraft.server.events import Emit
from pykraft.server.node import Node, run_node
from pykraft.server.settings import NodeSettings


class NodeRunner:
    """Runs a node, and restarts it with the same ports and data directory.

    The fault rules, the request journal and `hold`, which can pause a migration, survive restarts. `node` and `gate`
    are replaced at each start. `shared` are the fault rules of the whole quorum. The attribute `journal` is this node's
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

    def reconfigure(self, config: ControllerConfig, settings: NodeSettings) -> None:
        """Set the configuration and the settings for the node's next start."""
        self._config, self._settings = config, settings

    def is_standby(self) -> bool:
        """Return whether the node is starting, or is not the active controller."""
        return not (self._is_ready and self.node is not None and self.node.writer.is_active)

    async def run(self, emit: Emit, on_start: Callable[[Node], None]) -> None:
        """Run until cancelled, and call `on_start` when the node is ready. Raises the errors of `run_node`."""
        self._is_ready = False
        hold = self.hold if self._config.zookeeper_metadata_migration_enable else None
        self.gate = FaultGate(
            self._rules, self._journal, hold, self._config.node_id, self.is_standby, self.journal.holding
        )
        async with trio.open_nursery() as nursery:
            run = self._settings.stand_in or run_node
            node: Node = await nursery.start(run, self._config, self._settings, emit, self.gate)
            self._settings = node.bound_settings or self._settings
            if self.node is not None and self.node.migration is not None and node.migration is not None:
                node.migration.runner.avoided.continue_from(self.node.migration.runner.avoided)
            self.node, self._is_ready = node, True
            diagnostic("the start callback", on_start)(node)


async def run_gated_node(
    config: ControllerConfig,
    settings: NodeSettings,
    fault_plan: Path | None,
    journal: Journal,
    emit: Emit,
    on_start: Callable[[Node], None] = lambda node: None,
) -> None:
    """Run a node with the fault rules in `fault_plan` until cancelled. `on_start` gets the node once it is ready.

    Raises FaultError for an invalid fault plan, and the errors of `run_node`.
    """
    with planned_rules(fault_plan) as rules:
        await NodeRunner(config, settings, rules, journal).run(emit, on_start)
