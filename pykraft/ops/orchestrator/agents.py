"""A migration without a central machine: an agent beside each node, which all follow one goal in ZooKeeper.

An agent reports what its node is like, and makes the change of its node that whoever conducts has written there. Any of
them can conduct.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

import msgspec
import trio

from pykraft.client.quorum import AskError
from pykraft.ops.orchestrator.cluster import PlannedCluster
from pykraft.ops.orchestrator.lock import NODES, Shared, read_shared
from pykraft.ops.orchestrator.managed_node import CommandError, ManagedNode
from pykraft.ops.orchestrator.node_properties import NodeSettings, SettingsError, parse
from pykraft.ops.orchestrator.steps import Node, Step
from pykraft.ops.preflight_properties import SECRET
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.ops import ensure_paths, get_data, get_data_many, require_applied
from pykraft.zookeeper.port import ANY_VERSION, Create, DataResult, Delete, Op, ZooKeeperPort

PAUSE_S: Final = 1.0


class Report(msgspec.Struct, frozen=True):
    """What an agent says of its node, without secrets. `failure` is why the change of the time `tried_s` has failed."""

    settings: NodeSettings
    runs: bool
    failure: str | None = None
    tried_s: float = 0.0


def _path(node_id: int) -> str:
    return f"{NODES}/{node_id}"


class Agent:
    """The agent of one node."""

    def __init__(self, node: ManagedNode, zookeeper: str) -> None:
        """`zookeeper` is its address for the settings of the node."""
        self._node, self._zookeeper = node, zookeeper
        self._failure: str | None = None
        self._tried_s = 0.0
        self._has_reported = False

    async def serve(self, port: ZooKeeperPort) -> None:
        """Report, and make the changes that are due, until cancelled. ZooKeeper may be away for a while."""
        while True:
            with suppress(ZooKeeperError):
                await self._serve_once(port)
            await trio.sleep(PAUSE_S)

    async def _serve_once(self, port: ZooKeeperPort) -> None:
        settings, runs = self._node.settings(), await self._node.runs()
        shared = await read_shared(port)
        is_asked = shared.node_id == self._node.node_id and shared.changed_s != self._tried_s
        if is_asked and (settings.is_due or settings.mode(runs=runs) is not shared.mode):
            self._tried_s = shared.changed_s
            self._failure = await self._change(settings, shared)
            settings, runs = self._node.settings(), await self._node.runs()
        await self._report(port, Report(settings.without_secrets(), runs, self._failure, self._tried_s))

    async def _report(self, port: ZooKeeperPort, report: Report) -> None:
        """The znode is made anew: one that is there may be that of a killed agent, and end with its session."""
        path, content = _path(self._node.node_id), msgspec.json.encode(report)
        found = await get_data(port, path)
        if self._has_reported and found is not None and found.data == content:
            return
        await ensure_paths(port, [NODES])
        ops: list[Op] = [] if found is None else [Delete(path, ANY_VERSION)]
        ops.append(Create(path, content, ephemeral=True))
        require_applied("reporting", ops, await port.multi(ops))
        self._has_reported = True

    async def _change(self, settings: NodeSettings, shared: Shared) -> str | None:
        try:
            text = settings.text_for(shared.mode, shared.controller, self._zookeeper)
            await self._node.change(text, shared.mode, is_new=shared.is_new and not settings.is_due)
        except (CommandError, SettingsError, OSError) as error:  # Whoever conducts would wait for an agent that ends.
            return str(error)
        return None


class AgentsCluster(PlannedCluster):
    """A cluster whose nodes have agents. `own` is the node of this one."""

    own: ManagedNode | None = None

    async def _look_at_nodes(self) -> list[Node]:
        reports = await self._reports()
        self._settings = {node_id: report.settings for node_id, report in reports.items()}
        return [
            Node(node_id, each.settings.kind, each.settings.mode(runs=each.runs), each.settings.is_due, each.runs)
            for node_id, each in reports.items()
        ]

    async def _reports(self) -> dict[int, Report]:
        node_ids = [*self.plan.brokers.hosts, *self.plan.controllers.hosts]
        found = await get_data_many(await self.connected(), [_path(node_id) for node_id in node_ids])
        reports = {
            node_id: msgspec.json.decode(result.data or b"", type=Report)
            for node_id, result in zip(node_ids, found, strict=True)
            if isinstance(result, DataResult)
        }
        if missing := [node_id for node_id in node_ids if node_id not in reports]:
            raise AskError(f"node {missing[0]} has no agent: start `pykraft migration agent` beside it")
        return reports

    @property
    def _controller(self) -> Mapping[str, str]:
        """Reports have no secrets, and all nodes have the same one for what ZooKeeper holds encrypted."""
        secret = "" if self.own is None else parse(self.own.settings().text).get(SECRET, "")
        return {**super()._controller, SECRET: secret}

    async def _change(self, step: Step, node: Node) -> None:
        """The agent of the node reads what to do. Raises CommandError when it fails there."""
        while True:
            try:
                report = (await self._reports())[node.node_id]
            except AskError:  # An agent that is started again goes on.
                await trio.sleep(PAUSE_S)
                continue
            if report.failure is not None and report.tried_s == self.seat.shared.changed_s:
                raise CommandError(f"{node}: {report.failure}")
            if not report.settings.is_due and report.settings.mode(runs=report.runs) is step.mode:
                return
            await trio.sleep(PAUSE_S)

    async def forget(self) -> None:
        """The goal stays in ZooKeeper, for the agents."""
