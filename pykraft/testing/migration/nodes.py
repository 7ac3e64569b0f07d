"""Starts, stops and configures the brokers and controllers of a local migration.

The migration plan's commands, such as `restart 3`, are executed as Python calls instead of in a shell.
"""

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Protocol

import trio
from msgspec.structs import replace

from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.properties import LATIN_1, Properties
from pykraft.lab.ports import HOST
from pykraft.testing.controllers.zookeeper_access import ZooKeeper
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode, mode_of, parse
from pykraft.toolkit.migration.orchestrator.plans.plan import Controllers, Nodes, Plan


class NodeGroup(Protocol):
    """The brokers or the controllers of a cluster. Each node starts in the mode of its server.properties."""

    def __iter__(self) -> Iterator[int]:
        """Yield the node ids."""

    def wait_session_end(self, node_id: int) -> None:
        """Wait until the session of a stopped node's last run has ended, if that session would hinder a start."""

    def start(self, node_id: int) -> None:
        """Start a stopped node, without waiting for it or for any other node."""

    def wait_started(self, node_id: int, timeout_s: float) -> None:
        """Wait until a node has completed its start."""

    def stop(self, node_id: int) -> None:
        """Stop a node, if it runs, as SIGTERM would."""

    def kill(self, node_id: int) -> None:
        """Stop a node, if it runs, as SIGKILL would."""

    def runs(self, node_id: int) -> bool:
        """Return whether a node runs."""

    def check(self, node_id: int) -> None:
        """Raise the error with which a node has ended, unless a test has ended the node."""

    def format(self, node_id: int) -> None:
        """Give a stopped node an empty data directory."""


class LocalNodes(ABC):
    """The brokers, controllers and ZooKeeper of a local migration, with their config files in `directory`.

    `operate` executes the commands of the migration `plan`, such as `restart 3`. `restarts` counts each node's
    restarts. `on_command` is called with `restart` or `stop` and a node's id before the node stops. `on_restart` is
    called with the id after the node has stopped and before it starts again.
    """

    _may_checks_block = True
    """Whether `runs` may block, so that `execute` has to call it in a thread."""

    def __init__(
        self,
        zookeeper: ZooKeeper,
        directory: Path,
        plan: Plan,
        brokers: NodeGroup,
        controllers: NodeGroup,
    ) -> None:
        self.zookeeper, self.directory, self.plan = zookeeper, directory, plan
        self.groups = {Kind.BROKER: brokers, Kind.CONTROLLER: controllers}
        self.restarts: Counter[int] = Counter()
        self.on_command: Callable[[str, int], None] = lambda action, node_id: None
        self.on_restart: Callable[[int], None] = lambda node_id: None

    def kind(self, node_id: int) -> Kind:
        return Kind.CONTROLLER if node_id in self.groups[Kind.CONTROLLER] else Kind.BROKER

    def group(self, node_id: int) -> NodeGroup:
        """Return the `NodeGroup`, brokers or controllers, that a node belongs to."""
        return self.groups[self.kind(node_id)]

    def path(self, node_id: int) -> Path:
        """Return the path of a node's server.properties."""
        return self.directory / self.plan.of(self.kind(node_id)).path(node_id)

    def config(self, node_id: int) -> KafkaConfig:
        """Return the settings in a node's server.properties."""
        return read_config(self.path(node_id))

    def mode(self, node_id: int) -> Mode:
        """Return the mode (ZooKeeper, migration or KRaft) that a node's server.properties configures."""
        return mode_of(self.config(node_id), self.kind(node_id))

    def runs(self, node_id: int) -> bool:
        return self.group(node_id).runs(node_id)

    def add_broker(self, node_id: int) -> None:
        """Add a stopped broker with an empty disk and a ZooKeeper-mode server.properties."""
        hosts = {**self.plan.brokers.hosts, node_id: HOST}
        self.plan = replace(self.plan, brokers=replace(self.plan.brokers, hosts=hosts))
        self._create_broker(node_id)

    @abstractmethod
    def _create_broker(self, node_id: int) -> None:
        """Write the server.properties of a broker that is already in `plan`, and add it to the brokers' `NodeGroup`."""

    @abstractmethod
    def check_change(self, version: str | None, settings: Mapping[str, str | None]) -> None:
        """Raise an error if a broker cannot run with this Kafka version and these settings."""

    @abstractmethod
    def change_broker(self, node_id: int, version: str | None, settings: Mapping[str, str | None]) -> None:
        """Change the Kafka version or the settings of a stopped broker. A setting whose value is None is removed."""

    @abstractmethod
    def erase_broker(self, node_id: int) -> None:
        """Give a stopped broker empty log directories, which are not formatted for KRaft."""

    def operate(self, action: str, node_id: int) -> bool:
        """Apply `restart`, `stop`, `check` or `format` to a node. Return False if `check` finds the node stopped."""
        if action == "check":
            return self.runs(node_id)
        for step in self._steps_before_start(action, node_id):
            step(node_id)
        if action == "restart":
            self._start(node_id)
        return True

    async def execute(self, command: str) -> int:
        """Like `operate`, but for a command of the plan and in threads. Return the command's exit code.

        A test's fault can block each step before the start, so a cancellation abandons that step and skips the others.
        The start is never abandoned, because its node could otherwise outlive the teardown.
        """
        action, _, number = command.partition(" ")
        node_id = int(number)
        if action == "check":
            runs = await trio.to_thread.run_sync(self.runs, node_id) if self._may_checks_block else self.runs(node_id)
            return 0 if runs else 1
        for step in self._steps_before_start(action, node_id):
            await trio.to_thread.run_sync(step, node_id, abandon_on_cancel=True)
        if action == "restart":
            await trio.to_thread.run_sync(self._start, node_id)
        return 0

    def _steps_before_start(self, action: str, node_id: int) -> list[Callable[[int], None]]:
        group = self.group(node_id)
        if action == "format":
            return [group.format]
        steps: list[Callable[[int], None]] = [partial(self.on_command, action), group.stop, self.on_restart]
        return steps if action == "stop" else [*steps, group.wait_session_end]

    def _start(self, node_id: int) -> None:
        self.group(node_id).start(node_id)
        self.restarts[node_id] += 1


def read_config(path: Path) -> KafkaConfig:
    """Return the settings in a server.properties. Raises ConfigError, OSError."""
    return parse(path.read_text(LATIN_1))


def edit_config(path: Path, settings: Mapping[str, str | None]) -> None:
    """Set settings in a server.properties, and remove those whose value is None."""
    file = Properties.read(path)
    for key, value in settings.items():
        if value is None:
            file.pop(key, None)
        else:
            file[key] = value
    path.write_bytes(bytes(file))


def local_plan(zookeeper: str, path: str, brokers: list[int], controllers: list[int], settle_s: float) -> Plan:
    """Build the migration plan for `LocalNodes`.

    `path` is the template for the server.properties paths, with the placeholders {kind} and {id}.
    """
    common = {"restart": "restart {id}", "check": "check {id}"}
    return Plan(
        zookeeper=zookeeper,
        settle_s=settle_s,
        brokers=Nodes(properties=path.replace("{kind}", "broker"), hosts=dict.fromkeys(brokers, HOST), **common),
        controllers=Controllers(
            properties=path.replace("{kind}", "controller"),
            hosts=dict.fromkeys(controllers, HOST),
            stop="stop {id}",
            format="format {id}",
            **common,
        ),
    )
