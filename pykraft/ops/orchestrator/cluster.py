"""A cluster that migrates by a plan: gathers what the next step is decided from, and carries it out."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from pathlib import Path
from typing import Final, Self, TypeAlias

import msgspec
import trio

from pykraft.client.quorum import AskError, call_election
from pykraft.client.zk_reader import read_topics, topic_names
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import NO_LEADER, ZkMigrationState
from pykraft.migration.operations import ZkOperation
from pykraft.migration.passwords import password_encoder
from pykraft.migration.preconditions import has_metadata
from pykraft.migration.zk_contents import PlainPasswords
from pykraft.ops import zk_survey as survey
from pykraft.ops.orchestrator.lock import Seat, while_connected
from pykraft.ops.orchestrator.managed_node import CommandError, Execute, ManagedNode, in_shell
from pykraft.ops.orchestrator.node_properties import (
    Kind,
    Mode,
    NodeSettings,
    SettingsError,
    controller_addresses,
    differences,
    for_brokers,
    parse,
)
from pykraft.ops.orchestrator.plan import Plan
from pykraft.ops.orchestrator.steps import Do, Facts, Leg, Node, Step, changes_ahead
from pykraft.ops.preflight import Severity, check_zookeeper
from pykraft.ops.preflight_properties import IBP, SECRET, check_properties, other_version
from pykraft.ops.status_facts import BROKER_TIMEOUT_S, CONTROLLER_TIMEOUT_S, LeadersLog, status_facts
from pykraft.security.client import ClientSecurity
from pykraft.security.zookeeper import IN_PLAINTEXT, ZooKeeperSecurity
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.ops import get_data, require_applied
from pykraft.zookeeper.port import Delete, Op, SetData, ZooKeeperPort

CHECKS_AT_ONCE: Final = 10
DAY_S: Final = 86_400
MISSING_SETTLE_S: Final = 10.0
"""How long ZooKeeper and the log are compared again while they differ: a controller may be writing."""

Connect: TypeAlias = Callable[[], AbstractAsyncContextManager[ZooKeeperPort]]
"""Opens a connection to ZooKeeper."""


class PlannedCluster:
    """One cluster and its plan; the paths in it are relative to `folder`. Raises PlanError, SettingsError."""

    _nursery: trio.Nursery

    def __init__(
        self,
        plan: Plan,
        folder: Path,
        connect: Connect,
        *,
        security: ClientSecurity | None = None,
        at_zookeeper: ZooKeeperSecurity = IN_PLAINTEXT,
        execute: Execute | None = None,
    ) -> None:
        """`execute` runs the commands of the plan, a shell unless it says otherwise. `at_zookeeper` is how `connect`
        logs in."""
        self.plan, self._folder, self._connect = plan, folder, connect
        self._nodes = {
            node_id: ManagedNode(plan, folder, kind, node_id, execute)
            for kind in Kind
            for node_id in plan.of(kind).hosts
        }
        self._settings: dict[int, NodeSettings] = {}
        self._security, self._at_zookeeper = security, at_zookeeper
        self._log: LeadersLog | None = None
        self._port: ZooKeeperPort | None = None
        self.seat = Seat()

    def check_files(self) -> None:
        """Whether all files are there, and name the controllers."""
        self._settings = {node_id: node.settings() for node_id, node in self._nodes.items()}
        controller_addresses(self._controller)

    @asynccontextmanager
    async def opened(self) -> AsyncIterator[Self]:
        """Stays connected to ZooKeeper until the end of the block: others see there that this process conducts."""
        failure: Exception | None = None
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            try:
                yield self
            except Exception as error:
                failure = error  # raised outside of the nursery, which would wrap it in a group
            nursery.cancel_scope.cancel()
        if failure is not None:
            raise failure

    async def _stay_connected(self, task_status: trio.TaskStatus[ZooKeeperPort] = trio.TASK_STATUS_IGNORED) -> None:
        async with self._connect() as port:
            task_status.started(port)
            await trio.sleep_forever()

    # -- what the next step is decided from ------------------------------------------------------------------------

    async def look(self, *, forward: bool, conducts: bool = True) -> Facts:
        """The state of the cluster; on the way `forward` with what has to be right there only: the findings of the
        preflight, as long as no broker has changed its mode, and whether ZooKeeper has all that the log has.

        Unless this process `conducts`, another one may. Raises ZooKeeperError, ZnodeError, AskError.
        """
        nodes = await self._look_at_nodes()
        if all(node.mode is Mode.KRAFT and not node.is_due for node in nodes):  # ZooKeeper may be gone already.
            return await self._look(nodes, None, forward=forward)
        port = await self.connected()
        if conducts:
            other = await self.seat.take(port)
            if other is not None:
                return Facts(nodes=nodes, conductor=other)
        else:
            await self.seat.read(port)
        nodes = [self._with_change(node) for node in nodes]
        return await self._look(nodes, port, forward=forward)

    async def connected(self) -> ZooKeeperPort:
        """The connection to ZooKeeper. Raises ZooKeeperError when there was never one."""
        if self._port is None:
            self._port = await self._nursery.start(self._stay_connected)
        return self._port

    def _with_change(self, node: Node) -> Node:
        """A change that another process has begun and not ended is due, unless the node's file says that it is done."""
        change = self.seat.shared
        if change.node_id != node.node_id or node.is_due or node.mode is change.mode:
            return node
        return msgspec.structs.replace(node, mode=change.mode, is_due=True)

    async def _look(self, nodes: Sequence[Node], port: ZooKeeperPort | None, *, forward: bool) -> Facts:
        status, no_leader, zookeeper = None, "", None
        self._log = self._log or LeadersLog(controller_addresses(self._controller), self._security)
        try:
            expected = frozenset(self.plan.brokers.hosts)
            status = await status_facts(self._log, port, expected=expected)
            zookeeper = status.zookeeper
        except AskError as error:
            no_leader = str(error)
            if port is not None:
                zookeeper = await survey.zookeeper_facts(port, before_copy=True, ask_timeout_s=BROKER_TIMEOUT_S)
        state = None if status is None else status.image.zk_migration_state
        if status is not None and state is not ZkMigrationState.PRE_MIGRATION:
            out_of_sync = _out_of_sync(status.image)
        else:
            out_of_sync = {} if port is None else await _out_of_sync_in_zookeeper(port)
        missing, blockers = 0, list[str]()
        # Both read all of ZooKeeper: not while the brokers are on their way from one mode to the next.
        modes = {node.mode for node in nodes if node.kind is Kind.BROKER}
        if forward and port is not None and modes == {Mode.ZOOKEEPER}:
            blockers = await self._blockers(port, None if status is None else status.image)
        elif forward and port is not None and len(modes) == 1 and state is ZkMigrationState.MIGRATION:
            missing = await self._missing(port, self._log)
        return Facts(
            nodes=nodes,
            status=status,
            no_leader=no_leader,
            zookeeper=zookeeper,
            out_of_sync=out_of_sync,
            missing=missing,
            blockers=blockers,
            reversible_until=self._reversible_until(),
        )

    def _reversible_until(self) -> str | None:
        end_s = self.seat.shared.changed_s + self.plan.reversible_days * DAY_S
        return time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(end_s)) if end_s > time.time() else None

    async def _look_at_nodes(self) -> list[Node]:
        self._settings = {node_id: node.settings() for node_id, node in self._nodes.items()}
        runs: dict[int, bool] = {}
        limiter = trio.CapacityLimiter(CHECKS_AT_ONCE)

        async def check(node: ManagedNode) -> None:
            async with limiter:
                runs[node.node_id] = await node.runs()

        async with trio.open_nursery() as nursery:
            for node in self._nodes.values():
                nursery.start_soon(check, node)
        return [
            Node(node_id, settings.kind, settings.mode(runs=runs[node_id]), settings.is_due, runs[node_id])
            for node_id, settings in self._settings.items()
        ]

    @property
    def _controller(self) -> Mapping[str, str]:
        """The settings of a controller: how to reach the quorum, and the secret that it shares with the brokers."""
        return parse(self._settings[min(self.plan.controllers.hosts)].text)

    async def _missing(self, port: ZooKeeperPort, log: LeadersLog) -> int:
        async def read(compare: survey.Compare) -> list[ZkOperation]:
            return compare((await log.read())[1])

        passwords = password_encoder(self._controller.get(SECRET, "")) or PlainPasswords()
        return len(await survey.missing_operations(port, read, passwords, MISSING_SETTLE_S))

    async def _blockers(self, port: ZooKeeperPort, image: MetadataImage | None) -> list[str]:
        """The findings of the preflight, for the settings that the nodes will have in migration mode, and whether the
        controllers were formatted for these brokers: `image` is theirs, None until one leads."""
        findings, facts = check_zookeeper(await survey.survey(port, self._at_zookeeper))
        texts = {str(node.file.path): self._text_for(node_id, Mode.MIGRATION) for node_id, node in self._nodes.items()}
        findings += check_properties({path: parse(text) for path, text in texts.items()}, facts, self.plan.zookeeper)
        reasons = [
            f"{found.subject} {found.problem}: {found.remedy}" for found in findings
            if found.severity is Severity.BLOCKER
        ]  # fmt: skip
        if image is not None and has_metadata(image):
            brokers = (parse(self._settings[node_id].text) for node_id in self.plan.brokers.hosts)
            version = image.metadata_version
            if other := other_version(brokers, version):
                reasons.append(
                    f"the controllers have metadata.version {version.text}, and brokers with {IBP}={other} cannot"
                    " register with them: run `pykraft migration back`, then format the controllers for the version of"
                    " the brokers"
                )
        return reasons

    # -- what a step does ------------------------------------------------------------------------------------------

    def changes(self, facts: Facts, legs: Sequence[Leg]) -> Iterator[tuple[Leg, Node, list[str]]]:
        """Every change until the end of `legs`, each with the lines that it removes from the node's settings and adds.

        Raises SettingsError.
        """
        texts = {node_id: settings.text for node_id, settings in self._settings.items()}
        for leg, node in changes_ahead(facts.nodes, legs, facts.leaders):
            text = self._text_for(node.node_id, leg.mode)
            yield leg, node, differences(texts[node.node_id], text)
            texts[node.node_id] = text

    def differences(self, node_id: int, mode: Mode) -> list[str]:
        """What a node's settings lose and get in another mode, a line for each. Raises SettingsError."""
        return differences(self._settings[node_id].text, self._text_for(node_id, mode))

    def _text_for(self, node_id: int, mode: Mode) -> str:
        try:
            return self._settings[node_id].text_for(mode, self._controller, self.plan.zookeeper)
        except SettingsError as error:
            raise SettingsError(f"{self._nodes[node_id].file.path}: {error}") from error

    async def carry_out(self, step: Step) -> None:
        """Do a CHANGE, a RELEASE or an ELECT. Raises AskError, CommandError, SettingsError, ZooKeeperError."""
        port = await self.connected()
        if step.do is Do.ELECT:
            addresses, cluster_id = controller_addresses(self._controller), await survey.read_cluster_id(port)
            await call_election(addresses, cluster_id, CONTROLLER_TIMEOUT_S, self._security)
            return
        if step.do is Do.RELEASE:
            await release(port)
            return
        assert step.node is not None
        controller = for_brokers(self._controller)
        await self.seat.begin(port, step.node.node_id, step.mode, controller, is_new=step.is_new)
        async with while_connected(port):
            await self._change(step, step.node)
        await self.seat.end(port)

    async def _change(self, step: Step, node: Node) -> None:
        is_new = step.is_new and not self._settings[node.node_id].is_due
        await self._nodes[node.node_id].change(self._text_for(node.node_id, step.mode), step.mode, is_new=is_new)

    async def notify(self, message: str) -> None:
        """Pass a message on, if the plan says how. Raises CommandError."""
        command = self.plan.notice(message)
        if command is not None and (code := await in_shell(self._folder, command)):
            raise CommandError(f"`{command}` ended with {code}")

    async def forget(self) -> None:
        """Leave nothing of a migration that was rolled back in ZooKeeper."""
        if self._port is not None:
            with suppress(ZooKeeperError):  # What stays is in nobody's way.
                await self.seat.clear(self._port)


async def release(port: ZooKeeperPort) -> None:
    """Take ZooKeeper back from KRaft controllers that have been stopped, so that a broker becomes its controller.

    ZooKeeper's controllers elect no leader of a partition whose state names a later epoch than their own, and KRaft
    controllers write their own epochs there (KAFKA-20488): the next controller counts on from the higher one.
    `/migration` goes too, as the next migration would skip the copy because of it (KAFKA-17146). Raises ZooKeeperError,
    ZnodeError.
    """
    ops: list[Op] = []
    if (found := await get_data(port, paths.MIGRATION)) is not None:
        ops.append(Delete(paths.MIGRATION, found.stat.version))
    held = await get_data(port, paths.CONTROLLER)
    if held is not None and (holder := znodes.decode_controller(held.data)).is_kraft:
        counted = await get_data(port, paths.CONTROLLER_EPOCH)
        assert counted is not None  # a claim writes both
        epoch = max(znodes.decode_controller_epoch(counted.data), holder.kraft_controller_epoch or 0)
        ops.append(SetData(paths.CONTROLLER_EPOCH, znodes.encode_controller_epoch(epoch), counted.stat.version))
        ops.append(Delete(paths.CONTROLLER, held.stat.version))
    require_applied("releasing", ops, await port.multi(ops))


def _out_of_sync(image: MetadataImage) -> dict[str, set[int]]:
    return {
        f"{topic.name}-{number}": missing
        for topic in image.topics_by_name.values()
        for number, partition in topic.partitions.items()
        if (missing := _missing_replicas(partition.leader, partition.replicas, partition.isr))
    }


async def _out_of_sync_in_zookeeper(port: ZooKeeperPort) -> dict[str, set[int]]:
    names, deleted = await topic_names(port)
    found = {}
    async for topics in read_topics(port, sorted(set(names) - set(deleted)), PlainPasswords(), strict=False):
        for name, topic in topics.items():
            for number, replicas in ({} if topic.assignment is None else topic.assignment.partitions).items():
                state = topic.partitions.get(number)
                leader, isr = (NO_LEADER, []) if state is None else (state.leader, state.isr)
                if missing := _missing_replicas(leader, replicas, isr):
                    found[f"{name}-{number}"] = missing
    return found


def _missing_replicas(leader: int, replicas: Sequence[int], isr: Sequence[int]) -> set[int]:
    """The brokers that are not in sync; NO_LEADER is among them when there is no leader."""
    missing = set(replicas).difference(isr)
    return {*missing, NO_LEADER} if leader < 0 else missing
