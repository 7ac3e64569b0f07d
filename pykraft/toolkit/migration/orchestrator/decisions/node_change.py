"""A planned change of one node, with the commands that make it, as prompts and the dry run show it. Pure."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from pykraft.toolkit.migration.orchestrator.decisions.state import NodeState
from pykraft.toolkit.migration.orchestrator.decisions.steps import discards_log
from pykraft.toolkit.migration.orchestrator.plans.format_command import deletes, prepared_directory
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode
from pykraft.toolkit.migration.orchestrator.plans.plan import Plan


class Command(NamedTuple):
    """A shell command of the plan, such as `restart`, with its placeholders filled in for one node.

    If the command cannot be undone, `irreversible` says why.
    """

    name: str
    text: str
    irreversible: str | None = None

    def __str__(self) -> str:
        mark = "" if self.irreversible is None else f" (CANNOT BE UNDONE: {self.irreversible})"
        return f"{self.name}{mark}: " + self.text.strip().replace("\n", "\n        ")


class NodeChange(NamedTuple):
    """A change of one node to `mode`. `settings` has the removed (`- key=value`) and added (`+ key=value`) settings."""

    phase: str
    node: NodeState
    mode: Mode
    settings: Sequence[str]
    commands: Sequence[Command] = ()

    def __str__(self) -> str:
        return "\n    $ ".join([f"{self.phase}: {self.description}", *map(str, self.commands)])

    @property
    def description(self) -> str:
        """A description of the restart or stop and its settings. It omits the commands, which may hold passwords."""
        is_stop = self.node.kind is Kind.CONTROLLER and self.mode is Mode.ZOOKEEPER
        action = f"stop {self.node}" if is_stop else f"restart {self.node} in {self.mode.label} mode"
        if discards_log(self.phase, self.mode):
            action += " once more, so that it discards its metadata log"
        return "\n    ".join([action, *self.settings])


def commands_of(plan: Plan, node: NodeState, mode: Mode, *, is_new: bool) -> list[Command]:
    """Return the commands that change a node to `mode`, in order. A controller that `is_new` is formatted first."""
    nodes, found = plan.of(node.kind), []
    for name, template in _templates(plan, node, mode, is_new=is_new):
        text, irreversible = nodes.command(template, node.node_id), None
        if deletes(text):
            irreversible = "it deletes files"
        elif name == "format" and prepared_directory(text) is None:
            irreversible = "it may delete files"
        elif name == "restart" and node.kind is Kind.CONTROLLER and mode is Mode.KRAFT:
            irreversible = "it finalizes the migration"
        found.append(Command(name, text, irreversible))
    return found


def _templates(plan: Plan, node: NodeState, mode: Mode, *, is_new: bool) -> Iterator[tuple[str, str]]:
    nodes = plan.of(node.kind)
    if node.kind is Kind.CONTROLLER and mode is Mode.ZOOKEEPER:
        yield "stop", plan.controllers.stop
    else:
        if nodes.fetch is not None and not is_new:
            yield "fetch", nodes.fetch
        if is_new and plan.controllers.format is not None:
            yield "format", plan.controllers.format
        yield "restart", nodes.restart
    yield "check", nodes.check
    if nodes.log is not None:
        yield "log", nodes.log
