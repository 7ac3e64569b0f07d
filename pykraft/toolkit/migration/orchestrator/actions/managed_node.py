"""One node of a plan: its server.properties on this machine, and the commands that restart, stop and check it."""

import math
import shlex
import tempfile
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Final

import trio

from pykraft.config.errors import ConfigError
from pykraft.errors import PykraftError
from pykraft.toolkit.migration.orchestrator.actions.node_log import LOG_BYTES_MAX, last_error
from pykraft.toolkit.migration.orchestrator.actions.shell import in_shell
from pykraft.toolkit.migration.orchestrator.plans.node_files import FETCHED, NodeFile
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode, NodeProperties, mode_of, parse
from pykraft.toolkit.migration.orchestrator.plans.plan import Plan, PlanError
from pykraft.toolkit.migration.preflight.properties import node_id_of

CHECK_TIMEOUT_S: Final = 30.0
LOG_FRESH_S: Final = 30.0
FETCH_TIMEOUT_S: Final = 60.0
COMMAND_TIMEOUT_S: Final = 900.0
GENERATED_ID: Final = -1

type Execute = Callable[[str], Awaitable[int]]
"""Runs a command line and returns its exit code."""


class CommandError(PykraftError):
    """A command of the plan failed. The message quotes the command, which may hold a password; `summary` does not."""

    def __init__(self, name: str, command: str, outcome: str) -> None:
        super().__init__(f"`{command}` {outcome}")
        self.summary = f"the `{name}` command {outcome}"


class ChangeError(PykraftError):
    """A node's restart or another step failed, for a reason other than a failed local command (CommandError)."""


class ManagedNode:
    """A node of a `plan`, whose paths are relative to `directory`. Methods raise OSError, PlanError."""

    def __init__(self, plan: Plan, directory: Path, kind: Kind, node_id: int, execute: Execute | None) -> None:
        """Set up one node of the plan. If `execute` is given, it runs the plan's commands instead of a shell."""
        self.node_id, self.kind = node_id, kind
        self._plan, self._nodes = plan, plan.of(kind)
        self.file = NodeFile(directory / self._nodes.path(node_id), kind)
        self._execute = execute or partial(in_shell, directory)
        self._check = execute or partial(in_shell, directory, quiet=True)
        self._error, self._error_s = "", -math.inf
        self.changing: trio.CancelScope | None = None
        """The shielded cancel scope of the running restart or stop, if any. Cancel it to abort the commands."""

    def __str__(self) -> str:
        return f"{self.kind} {self.node_id}"

    def settings(self) -> NodeProperties:
        """Read the node's server.properties."""
        settings = self.file.read()
        self._require_own(settings.text, str(self.file.path))
        return settings

    def _require_own(self, text: str, source: str) -> None:
        try:
            config = parse(text)
            mode_of(config, self.kind)
            named = None if config.first_key("node.id", "broker.id") in config.unknown else node_id_of(config)
        except ConfigError as error:
            raise PlanError(f"{source} cannot be read: {error}") from error
        if named not in (None, GENERATED_ID, self.node_id):
            raise PlanError(f"{source} belongs to node {named}: copy the server.properties of {self} there")

    @property
    def can_fetch(self) -> bool:
        return self._nodes.fetch is not None

    async def fetch(self) -> str:
        """Return the file that the node has now, with the plan's `fetch` command. Raises CommandError."""
        assert self._nodes.fetch is not None
        with self.file.fetching() as read:
            await self._require("fetch", self._nodes.fetch, FETCH_TIMEOUT_S, FETCHED)
            text = read()
        self._require_own(text, f"the file that `fetch` has copied from {self}")
        if not parse(text):
            raise PlanError(f"`fetch` has copied no settings from {self}: the command must write to {{properties}}")
        return text

    async def runs(self) -> bool:
        """Whether the plan's `check` command succeeds within CHECK_TIMEOUT_S."""
        with trio.move_on_after(CHECK_TIMEOUT_S):
            return await self._check(self._nodes.command(self._nodes.check, self.node_id)) == 0
        return False

    async def last_error(self) -> str:
        """Return the last error in the node's log, or an empty string if there is none or no `log` command is set.

        The result of the plan's `log` command is cached for LOG_FRESH_S.
        """
        if self._nodes.log is not None and trio.current_time() >= self._error_s + LOG_FRESH_S:
            with tempfile.NamedTemporaryFile(prefix="pykraft-log-") as file:
                command = self._nodes.command(self._nodes.log, self.node_id)
                with trio.move_on_after(CHECK_TIMEOUT_S):
                    await self._check(f"({command}\n) 2>&1 | tail -c {LOG_BYTES_MAX} > {shlex.quote(file.name)}")
                self._error, self._error_s = last_error(file.read().decode(errors="replace")), trio.current_time()
        return self._error

    async def change(self, text: str, mode: Mode, *, is_new: bool) -> None:
        """Write `text` to server.properties and restart the node in `mode`. Raises CommandError.

        A controller is stopped instead if `mode` is ZOOKEEPER, and formatted first if `is_new`. The operation is
        shielded from cancellation, because an interrupted restart would leave the node down.
        """
        await trio.lowlevel.checkpoint()
        try:
            with trio.CancelScope(shield=True) as self.changing:
                await self._change(text, mode, is_new=is_new)
                return
        finally:
            self.changing, self._error_s = None, -math.inf
        raise ChangeError(f"the change of {self} was ended early")

    async def _change(self, text: str, mode: Mode, *, is_new: bool) -> None:
        if self.kind is Kind.CONTROLLER:
            controllers = self._plan.controllers
            if mode is Mode.ZOOKEEPER:
                await self._require("stop", controllers.stop)
                self.file.restore(text)
                return
            if is_new and controllers.format is not None:
                await self._require("format", controllers.format)
        self.file.begin(text)
        await self._require("restart", self._nodes.restart)
        self.file.end(mode)

    async def _require(self, name: str, command: str, timeout_s: float = COMMAND_TIMEOUT_S, suffix: str = "") -> None:
        filled = self._nodes.command(command, self.node_id, suffix)
        with trio.move_on_after(timeout_s):
            code = await self._execute(filled)
            if code == 0:
                return
            raise CommandError(name, filled, f"exited with code {code}: fix the cause, then run again to resume")
        raise CommandError(name, filled, f"timed out after {timeout_s:.0f} s")
