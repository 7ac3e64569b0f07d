"""The cluster that a plan describes: polls its state and executes the steps of a migration."""

from __future__ import annotations

import logging
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple, Self, TypeAlias

import msgspec
import trio

from pykraft.client.quorum import NodeRequestError, call_election
from pykraft.client.zk_reader import read_topics, topic_names
from pykraft.config.kafka_config import KafkaConfig
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import NO_LEADER, ZkMigrationState
from pykraft.migration.operations import ZkOperation, ZkOperationType
from pykraft.migration.passwords import password_encoder
from pykraft.migration.preconditions import has_metadata
from pykraft.migration.zk_contents import PlainPasswords
from pykraft.ops import zk_survey as survey
from pykraft.ops.orchestrator.lock import MigrationLock, fail_when_disconnected, read_state
from pykraft.ops.orchestrator.managed_node import CommandError, Execute, ManagedNode, in_shell
from pykraft.ops.orchestrator.node_properties import (
    Kind,
    Mode,
    NodeProperties,
    SettingsError,
    controller_addresses,
    differences,
    for_brokers,
    parse,
)
from pykraft.ops.orchestrator.plan import Plan
from pykraft.ops.orchestrator.steps import Action, ClusterState, NodeState, Phase, Step, changes_ahead
from pykraft.ops.preflight import Severity, check_zookeeper
from pykraft.ops.preflight_properties import IBP, SECRET, check_properties, other_version
from pykraft.ops.status_facts import BROKER_TIMEOUT_S, CONTROLLER_TIMEOUT_S, LeadersLog, status_facts
from pykraft.ops.tasks import background_tasks
from pykraft.security.client import ClientSecurity
from pykraft.security.zookeeper import ZooKeeperSecurity
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.ops import get_data, require_applied
from pykraft.zookeeper.port import Delete, Op, SetData, ZooKeeperPort

CONCURRENT_CHECKS_MAX: Final = 10
DAY_S: Final = 86_400
MISSING_SETTLE_S: Final = 10.0
"""How long ZooKeeper and the log are compared again while they differ: a write may be in flight."""

_log = logging.getLogger(__name__)

Connect: TypeAlias = Callable[[], AbstractAsyncContextManager[ZooKeeperPort]]
"""Opens a connection to ZooKeeper."""


class NodeChange(NamedTuple):
    """A change of one node to `mode`. `settings` has the removed (`- key=value`) and added (`+ key=value`) settings."""

    phase: str
    node: NodeState
    mode: Mode
    settings: Sequence[str]

    def __str__(self) -> str:
        is_stop = self.node.kind is Kind.CONTROLLER and self.mode is Mode.ZOOKEEPER
        action = f"stop {self.node}" if is_stop else f"restart {self.node} in {self.mode.label} mode"
        return "\n    ".join([f"{self.phase}: {action}", *self.settings])


class PlannedCluster:
    """A cluster and its plan, whose paths are relative to `directory`. Use it inside `opened()`."""

    _nursery: trio.Nursery

    def __init__(
        self, plan: Plan, directory: Path, connect: Connect | None = None, *, execute: Execute | None = None
    ) -> None:
        """`connect` replaces the connection to the plan's ZooKeeper, and `execute` the shell that runs its commands.

        Raises ConfigError, SecurityError, UserFileError.
        """
        self.plan, self._directory = plan, directory
        self.nodes = {
            node_id: ManagedNode(plan, directory, kind, node_id, execute)
            for kind in Kind
            for node_id in plan.of(kind).hosts
        }
        self._settings: dict[int, NodeProperties] = {}
        self._security: ClientSecurity | None = None
        if plan.command_config is not None:
            self._security = ClientSecurity.of_client(KafkaConfig.read(directory / plan.command_config))
        self._zookeeper_security = zookeeper_security(plan, directory)
        self._connect = connect or partial(survey.zookeeper, plan.zookeeper, self._zookeeper_security)
        self._log: LeadersLog | None = None
        self._port: ZooKeeperPort | None = None
        self.lock = MigrationLock()

    def check_files(self) -> None:
        """Raise PlanError or SettingsError unless every server.properties is readable and the quorum is configured."""
        self._settings = {node_id: node.settings() for node_id, node in self.nodes.items()}
        controller_addresses(self._controller)
        for_brokers(self._controller)

    @asynccontextmanager
    async def opened(self) -> AsyncIterator[Self]:
        """Keep the ZooKeeper session, and with it the lock, from the first use until the end of the block."""
        async with background_tasks() as self._nursery:
            yield self

    async def _stay_connected(self, task_status: trio.TaskStatus[ZooKeeperPort] = trio.TASK_STATUS_IGNORED) -> None:
        async with self._connect() as port:
            task_status.started(port)
            await trio.sleep_forever()

    # -- polling ---------------------------------------------------------------------------------------------------

    async def poll(self, *, forward: bool, acquire_lock: bool = True) -> ClusterState:
        """Return the state of the cluster. Raises NodeRequestError, FormatVersionError, ZnodeError, ZooKeeperError.

        `forward` adds two checks that a rollback does not need: the preflight, until the first broker changes its mode,
        and the comparison of ZooKeeper with the metadata log.
        """
        runs = await self._poll_nodes()
        nodes = [
            NodeState(node_id, settings.kind, settings.mode(runs=runs[node_id]), settings.is_due, runs[node_id])
            for node_id, settings in self._settings.items()
        ]
        if all(node.mode is Mode.KRAFT and not node.is_due for node in nodes):  # ZooKeeper may be gone already.
            return await self._poll_cluster(nodes, None, forward=forward)
        port = await self.connected()
        if acquire_lock:
            other = await self.lock.acquire(port)
            if other is not None:
                return ClusterState(nodes=nodes, lock_owner=other)
        else:
            self.lock.state = await read_state(port)
        nodes = [self._with_change(node) for node in nodes]
        return await self._poll_cluster(nodes, port, forward=forward)

    async def connected(self) -> ZooKeeperPort:
        """Return the connection to ZooKeeper. Raises ZooKeeperError if the first connection fails."""
        if self._port is None:
            self._port = await self._nursery.start(self._stay_connected)
        return self._port

    def _with_change(self, node: NodeState) -> NodeState:
        """Mark the node as due if ZooKeeper records an unfinished change that the node's file does not show."""
        change = self.lock.state
        if change.node_id != node.node_id or node.is_due or node.mode is change.mode:
            return node
        return msgspec.structs.replace(node, mode=change.mode, is_due=True)

    async def _poll_cluster(
        self, nodes: Sequence[NodeState], port: ZooKeeperPort | None, *, forward: bool
    ) -> ClusterState:
        status, no_leader, zookeeper = None, "", None
        self._log = self._log or LeadersLog(controller_addresses(self._controller), self._security)
        try:
            expected = frozenset(self.plan.brokers.hosts)
            status = await status_facts(self._log, port, expected=expected)
            zookeeper = status.zookeeper
        except NodeRequestError as error:
            no_leader = str(error)
            if port is not None:
                zookeeper = await survey.zookeeper_facts(port, before_copy=True, ask_timeout_s=BROKER_TIMEOUT_S)
        state = None if status is None else status.image.zk_migration_state
        if status is not None and state is not ZkMigrationState.PRE_MIGRATION:
            under_replicated = _under_replicated(status.image)
        else:
            under_replicated = {} if port is None else await _under_replicated_in_zookeeper(port)
        missing, blockers = 0, list[str]()
        # Both read all of ZooKeeper: skip them during a rolling restart of the brokers.
        modes = {node.mode for node in nodes if node.kind is Kind.BROKER}
        if forward and port is not None and modes == {Mode.ZOOKEEPER}:
            blockers = await self._blockers(port, None if status is None else status.image)
        elif forward and port is not None and len(modes) == 1 and state is ZkMigrationState.MIGRATION:
            missing = await self._missing(port, self._log)
        return ClusterState(
            nodes=nodes,
            status=status,
            no_leader=no_leader,
            zookeeper=zookeeper,
            under_replicated=under_replicated,
            missing=missing,
            blockers=blockers,
            reversible_until=self._reversible_until(),
        )

    def _reversible_until(self) -> str | None:
        end_s = self.lock.state.changed_s + self.plan.reversible_days * DAY_S
        return time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(end_s)) if end_s > time.time() else None

    async def _poll_nodes(self) -> dict[int, bool]:
        """Refresh the settings of all nodes, and return whether each node runs."""
        self._settings = {node_id: node.settings() for node_id, node in self.nodes.items()}
        runs: dict[int, bool] = {}
        limiter = trio.CapacityLimiter(CONCURRENT_CHECKS_MAX)

        async def check(node: ManagedNode) -> None:
            async with limiter:
                runs[node.node_id] = await node.runs()

        async with trio.open_nursery() as nursery:
            for node in self.nodes.values():
                nursery.start_soon(check, node)
        return runs

    @property
    def _controller(self) -> KafkaConfig:
        """The settings of a controller: how to reach the quorum, and the secret that it shares with the brokers."""
        return parse(self._settings[min(self.plan.controllers.hosts)].text)

    async def _missing(self, port: ZooKeeperPort, log: LeadersLog) -> int:
        async def read(compare: survey.Compare) -> list[ZkOperation]:
            return compare((await log.read())[1])

        controller = self._controller
        passwords = password_encoder(controller.known.get(SECRET, "")) or PlainPasswords()
        missing = await survey.missing_operations(port, read, passwords, MISSING_SETTLE_S)
        if SECRET in controller.unknown:
            others = [each for each in missing if each.type is not ZkOperationType.UPDATE_BROKER_CONFIG]
            if others != missing:
                _log.warning("%s comes from a config provider: broker configs are not compared with ZooKeeper", SECRET)
            missing = others
        return len(missing)

    async def _blockers(self, port: ZooKeeperPort, image: MetadataImage | None) -> list[str]:
        """Return the preflight blockers for the settings that the nodes will have in migration mode, and any mismatch
        between the brokers and the metadata.version of the controllers. `image` is None until there is a leader."""
        findings, facts = check_zookeeper(await survey.survey(port, self._zookeeper_security))
        texts = {str(node.file.path): self._text_for(node_id, Mode.MIGRATION) for node_id, node in self.nodes.items()}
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
                    " register with them: run `pykraft migration rollback`, then format the controllers with the"
                    " brokers' version"
                )
        return reasons

    # -- executing steps -------------------------------------------------------------------------------------------

    def changes(self, state: ClusterState, phases: Sequence[Phase]) -> list[NodeChange]:
        """Return every node change up to the end of `phases`. Raises SettingsError."""
        texts = {node_id: settings.text for node_id, settings in self._settings.items()}
        changes = []
        for phase, node in changes_ahead(state.nodes, phases, state.leaders):
            text = self._text_for(node.node_id, phase.mode)
            changes.append(NodeChange(phase.name, node, phase.mode, differences(texts[node.node_id], text)))
            texts[node.node_id] = text
        return changes

    def differences(self, node_id: int, mode: Mode) -> list[str]:
        """Return the settings that a node loses and gains in another mode, one per line. Raises SettingsError."""
        return differences(self._settings[node_id].text, self._text_for(node_id, mode))

    def _text_for(self, node_id: int, mode: Mode) -> str:
        try:
            return self._settings[node_id].text_for(mode, self._controller, self.plan.zookeeper)
        except SettingsError as error:
            raise SettingsError(f"{self.nodes[node_id].file.path}: {error}") from error

    async def execute(self, step: Step) -> None:
        """Execute a CHANGE, RELEASE or ELECT step.

        Raises NodeRequestError, CommandError, SettingsError, ZooKeeperError.
        """
        port = await self.connected()
        if step.action is Action.ELECT:
            addresses, cluster_id = controller_addresses(self._controller), await survey.read_cluster_id(port)
            await call_election(addresses, cluster_id, CONTROLLER_TIMEOUT_S, self._security)
            return
        if step.action is Action.RELEASE:
            await release(port)
            return
        assert step.node is not None
        controller = for_brokers(self._controller)
        await self.lock.begin_change(port, step.node.node_id, step.mode, controller, is_new=step.is_new)
        async with background_tasks() as nursery:
            nursery.start_soon(fail_when_disconnected, port)
            await self._change(step, step.node)
        await self.lock.end_change(port)

    async def _change(self, step: Step, node: NodeState) -> None:
        is_new = step.is_new and not self._settings[node.node_id].is_due
        await self.nodes[node.node_id].change(self._text_for(node.node_id, step.mode), step.mode, is_new=is_new)

    async def notify(self, message: str) -> None:
        """Run the plan's `notify` command, if it has one. Raises CommandError."""
        command = self.plan.notice(message)
        if command is not None and (code := await in_shell(self._directory, command)):
            raise CommandError(f"`{command}` exited with code {code}")

    async def clean_up(self) -> None:
        """Delete the orchestrator's znodes after a rollback."""
        if self._port is not None:
            with suppress(ZooKeeperError):  # Leftover znodes do no harm.
                await self.lock.delete(self._port)


def zookeeper_security(plan: Plan, directory: Path) -> ZooKeeperSecurity:
    """Return the TLS and SASL settings for the plan's ZooKeeper. Raises PykraftError."""
    path = plan.zk_tls_config_file
    return ZooKeeperSecurity.of({} if path is None else KafkaConfig.read(directory / path))


async def release(port: ZooKeeperPort) -> None:
    """Delete the claim of stopped KRaft controllers, so that a ZooKeeper-mode broker becomes the controller.

    A ZooKeeper-mode controller elects no leader for a partition whose state has a later controller epoch than its own,
    and KRaft controllers write their own epochs there (KAFKA-20488), so /controller_epoch gets the higher of the two.
    /migration is deleted too, or the next migration would skip the copy (KAFKA-17146). Raises ZooKeeperError,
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


def _under_replicated(image: MetadataImage) -> dict[str, set[int]]:
    return {
        f"{topic.name}-{number}": missing
        for topic in image.topics_by_name.values()
        for number, partition in topic.partitions.items()
        if (missing := _missing_replicas(partition.leader, partition.replicas, partition.isr))
    }


async def _under_replicated_in_zookeeper(port: ZooKeeperPort) -> dict[str, set[int]]:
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
    """Return the replicas outside the ISR, plus NO_LEADER if the partition is offline."""
    missing = set(replicas).difference(isr)
    return {*missing, NO_LEADER} if leader < 0 else missing
