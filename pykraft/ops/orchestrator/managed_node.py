"""One node of a plan: its server.properties on this machine, and the commands that restart, stop and check it."""

from __future__ import annotations

import subprocess
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Final, TypeAlias

import trio

from pykraft.config.errors import ConfigError
from pykraft.errors import PykraftError
from pykraft.ops.orchestrator.node_files import NodeFile
from pykraft.ops.orchestrator.node_properties import Kind, Mode, NodeProperties, mode_of, parse
from pykraft.ops.orchestrator.plan import Plan, PlanError
from pykraft.ops.preflight_properties import node_id_of

CHECK_TIMEOUT_S: Final = 30.0
COMMAND_TIMEOUT_S: Final = 900.0
STDERR_FD: Final = 2

Execute: TypeAlias = Callable[[str], Awaitable[int]]
"""Runs a command line and returns its exit code."""


class CommandError(PykraftError):
    """A command of the plan failed; the message names it and the node."""


async def in_shell(directory: Path, command: str, *, quiet: bool = False) -> int:
    """Run a command in `directory` and return its exit code. Its output goes to stderr, unless `quiet` discards it."""
    # Not stdout, which is for --json. Not a pipe, which a node that is started in the background would keep open.
    output = subprocess.DEVNULL if quiet else STDERR_FD
    done = await trio.run_process(["/bin/sh", "-c", command], cwd=directory, stdout=output, stderr=output, check=False)
    return done.returncode


class ManagedNode:
    """A node of a `plan`, whose paths are relative to `directory`. Methods raise OSError, PlanError."""

    def __init__(self, plan: Plan, directory: Path, kind: Kind, node_id: int, execute: Execute | None) -> None:
        """`execute` replaces the shell that runs the plan's commands."""
        self.node_id, self.kind = node_id, kind
        self._plan, self._nodes = plan, plan.of(kind)
        self.file = NodeFile(directory / self._nodes.path(node_id), kind)
        self._execute = execute or partial(in_shell, directory)
        self._check = execute or partial(in_shell, directory, quiet=True)

    def settings(self) -> NodeProperties:
        """Read the node's server.properties."""
        settings = self.file.read()
        try:
            config = parse(settings.text)
            mode_of(config)
            named = None if config.first_key("node.id", "broker.id") in config.unknown else node_id_of(config)
        except ConfigError as error:
            raise PlanError(f"{self.file.path} cannot be read: {error}") from error
        if named not in (None, self.node_id):
            node = f"{self.kind} {self.node_id}"
            raise PlanError(f"{self.file.path} belongs to node {named}: copy the server.properties of {node} there")
        return settings

    async def runs(self) -> bool:
        """Whether the plan's `check` command succeeds within CHECK_TIMEOUT_S."""
        with trio.move_on_after(CHECK_TIMEOUT_S):
            return await self._check(self._nodes.command(self._nodes.check, self.node_id)) == 0
        return False

    async def change(self, text: str, mode: Mode, *, is_new: bool) -> None:
        """Write `text` as the server.properties and restart the node, or stop a controller for ZooKeeper mode. A
        controller that `is_new` is formatted first. Raises CommandError."""
        if self.kind is Kind.CONTROLLER:
            controllers = self._plan.controllers
            if mode is Mode.ZOOKEEPER:
                await self._require(controllers.stop)
                self.file.restore(text)
                return
            if is_new and controllers.format is not None:
                await self._require(controllers.format)
        self.file.begin(text)
        await self._require(self._nodes.restart)
        self.file.end(mode)

    async def _require(self, command: str) -> None:
        filled = self._nodes.command(command, self.node_id)
        with trio.move_on_after(COMMAND_TIMEOUT_S):
            code = await self._execute(filled)
            if code == 0:
                return
            raise CommandError(f"`{filled}` exited with code {code}: fix the cause, then run again to resume")
        raise CommandError(f"`{filled}` timed out after {COMMAND_TIMEOUT_S:.0f} s: check whether the node is running")
