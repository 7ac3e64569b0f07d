"""Lets a chaos run call a migration's `advance` and `rollback`, and tells it of each node's restart."""

from collections.abc import Callable

from pykraft.chaos import faults as f
from pykraft.testing.migration.stages import Stages
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode


class ScheduleSteps:
    """The `Migration` of a chaos run. `advance` and `rollback` are the methods of the migration's handle."""

    def __init__(self, stages: Stages, advance: Callable[[f.Stage], None], rollback: Callable[[], None]) -> None:
        self._stages, self._nodes = stages, stages.nodes
        self._advance, self._rollback = advance, rollback

    @property
    def has_begun(self) -> bool:
        """Whether a controller runs, or a broker has left ZooKeeper mode."""
        nodes = self._nodes
        has_controller = any(map(nodes.runs, nodes.groups[Kind.CONTROLLER]))
        return has_controller or any(nodes.mode(each) is not Mode.ZOOKEEPER for each in nodes.groups[Kind.BROKER])

    def carry_out(self, fault: f.OfMigration, on_step: Callable[[str], None], watch: Callable[[], None]) -> None:
        """Advance or roll back. Raises the errors of the handle's methods, and those of `watch`."""
        before = self._nodes.on_command, self._stages.watch
        self._nodes.on_command, self._stages.watch = lambda *command: on_step(self._describe(*command)), watch
        try:
            if isinstance(fault, f.Advance):
                self._advance(fault.stage)
            else:
                self._rollback()
        finally:
            self._nodes.on_command, self._stages.watch = before

    def _describe(self, action: str, node_id: int) -> str:
        """Describe a node's stop or restart. Before a restart, its server.properties already has the new mode."""
        kind, mode = self._nodes.kind(node_id), self._nodes.mode(node_id)
        if action == "stop":
            return f"{kind.value} {node_id} stops"
        return f"{kind.value} {node_id} {'restarts' if self._nodes.runs(node_id) else 'starts'} in {mode.label} mode"
