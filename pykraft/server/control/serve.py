"""Runs a node with a fault plan and a journal."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from pykraft.controller.configs.controller_config import ControllerConfig
from pykraft.faults.plan import planned_rules
from pykraft.journal.journal import Journal
from pykraft.server.control.runs import NodeRunner
from pykraft.server.events import Emit
from pykraft.server.node import Node
from pykraft.server.settings import NodeSettings


async def run_gated_node(
    config: ControllerConfig,
    settings: NodeSettings,
    fault_plan: Path | None,
    journal: Journal,
    emit: Emit,
    on_start: Callable[[Node], None] = lambda node: None,
) -> None:
    """Run a node until cancelled. `on_start` gets the node once it is ready.

    Raises FaultError for the plan, and the errors of `run_node`.
    """
    with planned_rules(fault_plan) as rules:
        await NodeRunner(config, settings, rules, journal).run(emit, on_start)
