"""The cluster that a plan describes: reads the files of its nodes, and polls its state."""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final, Self

import msgspec
import trio

from pykraft.client import zk_connection
from pykraft.client.quorum import NodeRequestError, RejectedError
from pykraft.common import real_time
from pykraft.common.path_checks import exists
from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.migration.preconditions import has_metadata
from pykraft.errors import PykraftError
from pykraft.security.client import ClientSecurity
from pykraft.security.zookeeper import ZooKeeperSecurity
from pykraft.toolkit.migration.behaviour.observer import Logins
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.comparison.znode_differences import manual_repairs
from pykraft.toolkit.migration.findings import Acceptances, Finding, Severity
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.toolkit.migration.orchestrator.actions.last_change import (
    is_last_change_a_stop,
    is_log_unread,
    with_last_change,
)
from pykraft.toolkit.migration.orchestrator.actions.managed_node import CommandError, Execute, ManagedNode
from pykraft.toolkit.migration.orchestrator.actions.zookeeper_handback import ZooKeeperHandback
from pykraft.toolkit.migration.orchestrator.behaviour_check import BehaviourCheck, Nodes, Occasion, advertised_listeners
from pykraft.toolkit.migration.orchestrator.coordination.lock import MigrationLock, read_state
from pykraft.toolkit.migration.orchestrator.decisions.node_change import NodeChange, commands_of
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState, NodeState, is_seen
from pykraft.toolkit.migration.orchestrator.decisions.steps import (
    GOALS,
    LAST_REVERSIBLE,
    START_QUORUM,
    Action,
    Phase,
    Step,
    changes_left,
    is_new,
    next_step,
)
from pykraft.toolkit.migration.orchestrator.decisions.waits import Reason, Wait
from pykraft.toolkit.migration.orchestrator.following_check import FollowingCheck
from pykraft.toolkit.migration.orchestrator.observation import checks, partitions
from pykraft.toolkit.migration.orchestrator.observation.broker_views import ListeningBrokers
from pykraft.toolkit.migration.orchestrator.observation.config_check import ConfigCheck
from pykraft.toolkit.migration.orchestrator.observation.discarded_logs import DiscardedLogs
from pykraft.toolkit.migration.orchestrator.observation.failover import brokers_not_following
from pykraft.toolkit.migration.orchestrator.observation.user_check import UserCheck
from pykraft.toolkit.migration.orchestrator.plans import shared_hosts
from pykraft.toolkit.migration.orchestrator.plans.cluster_files import ClusterFiles
from pykraft.toolkit.migration.orchestrator.plans.node_properties import (
    Kind,
    Mode,
    NodeProperties,
    controller_addresses,
    differences,
    for_brokers,
    mode_of,
    parse,
)
from pykraft.toolkit.migration.orchestrator.plans.plan import Plan, PlanError
from pykraft.toolkit.migration.preflight.tree import check_zookeeper
from pykraft.toolkit.migration.progress import zk_survey as survey
from pykraft.toolkit.migration.progress.hazards import UNCHECKED_ID, WHEN_DISCARDING_LOGS
from pykraft.toolkit.migration.progress.next_steps import with_replaced_disks
from pykraft.toolkit.migration.progress.slow_reads import SlowRead
from pykraft.toolkit.migration.progress.status import StatusFacts, has_taken_over
from pykraft.toolkit.migration.progress.status_facts import BROKER_TIMEOUT_S, status_facts, with_hazards
from pykraft.toolkit.migration.settings.effective_config import ONLY_FILES, EffectiveConfig, LiveSettings
from pykraft.toolkit.migration.tasks import background_tasks, keep_open
from pykraft.zookeeper.acls import ZkAcls
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.port import ZooKeeperPort

CONCURRENT_CHECKS_MAX: Final = 10
DAY_S: Final = 86_400
CATCH_UP_S: Final = 60.0
"""How long after its restart a broker may be outside the ISR of a recreated topic without a warning."""

INTERRUPTED_HANDBACK: Final = (
    "a rollback has stopped controllers without writing the last changes of their log to ZooKeeper, so these"
    " controllers have to run once more"
)
_SLOW_WRITES: Final = (
    "/migration moves but is behind the log, so these writes may only be slow. Cause no failover while it catches up"
)

type Connect = Callable[[], AbstractAsyncContextManager[ZooKeeperPort]]
"""Opens a connection to ZooKeeper."""
type ReadPartitions = Callable[[ZooKeeperPort, Mapping[int, KafkaConfig]], Awaitable[list[partitions.Partition]]]


class _Comparison(msgspec.Struct, frozen=True):
    """The writes that ZooKeeper lacks: their subjects, both values of the first few, and the repairs by hand."""

    subjects: list[str]
    values: list[str]
    repairs: list[str]
    warnings: list[str]


class PlannedCluster:
    """Gives access to the cluster that a migration plan describes: its nodes, their files and its current state.

    The plan's paths are relative to `directory`. Use the instance inside `opened()`.
    """

    _nursery: trio.Nursery
    checks_hazards = True
    """Whether the migration waits for a controller's sync, and looks for the changes that Kafka's nodes get wrong."""
    is_compared = True
    """Whether a run compares the cluster's behaviour with its baseline between the restarts."""

    def __init__(
        self, plan: Plan, directory: Path, connect: Connect | None = None, *, execute: Execute | None = None
    ) -> None:
        """Set up the plan's nodes and client settings.

        Raises PlanError. If given, `connect` replaces the connection to ZooKeeper, and `execute` the shell that runs
        the plan's commands.
        """
        self.plan, self.directory = plan, directory
        self.nodes = {
            node_id: ManagedNode(plan, directory, kind, node_id, execute)
            for kind in Kind
            for node_id in plan.of(kind).hosts
        }
        self.settings: dict[int, NodeProperties] = {}
        self._runs: dict[int, bool] = {}
        self._live = ONLY_FILES
        self._metadata_version: MetadataVersion | None = None
        self._znode_acls: Mapping[str, ZkAcls] = {}
        self._client = _from_file(plan, directory, "command_config", lambda config: config)
        self.security = _from_file(plan, directory, "command_config", ClientSecurity.of_client)
        self._zookeeper_security = zookeeper_security(plan, directory)
        self._connect = connect or partial(zk_connection.zookeeper, plan.zookeeper, self._zookeeper_security)
        self.log: LeadersLog | None = None
        self.port: ZooKeeperPort | None = None
        self.lock, self.acceptances = MigrationLock(), Acceptances(plan.accept)
        self._broker_login = self.security
        if plan.broker_command_config is not None:
            self._broker_login = _from_file(plan, directory, "broker_command_config", ClientSecurity.of_client)
        self.behaviour = BehaviourCheck(Logins(self._broker_login, self.security), self.acceptances)
        self.following: FollowingCheck | None = FollowingCheck(partial(ListeningBrokers, self._broker_login))
        self.config_check: ConfigCheck | None = ConfigCheck()
        self.user_check = UserCheck(self.acceptances)
        self.discarded_logs = DiscardedLogs()
        self.handback = ZooKeeperHandback(self.security, self.acceptances, self._start_soon)
        self._has_announced_further_restarts = False
        self.read_stored: survey.ReadStored = survey.stored_metadata
        self.read_partitions: ReadPartitions = partitions.partitions_in_zookeeper
        """The function that reads all partitions from ZooKeeper.

        A migration rehearsal may replace this and `read_stored` with cached versions, since its topics cannot change.
        """
        self.partitions: list[partitions.Partition] = []
        self.warnings: list[str] = []
        """Warnings that are added to the result of every later poll."""
        self.state: ClusterState | None = None
        """The result of the last complete poll."""
        self.changed: int | None = None
        """The id of the node whose restart or stop has begun since the last complete poll, if any."""
        self.reuse_s = 0.0
        """For how long a poll may reuse the preflight or the comparison. No step may follow from such a poll."""
        self._last_preflight = SlowRead[tuple[list[str], list[str]]]()
        self._last_comparison = SlowRead[_Comparison]()

    def check_files(self) -> None:
        """Raise PlanError or SettingsError unless every server.properties is readable and the quorum is configured."""
        self.settings = {node_id: node.settings() for node_id, node in self.nodes.items()}
        controller_addresses(self.controller)
        for_brokers(self.controller)

    async def fetch_files(self) -> None:
        """Create or update the copies of the nodes' files, if the plan has `fetch`. Raises CommandError, PlanError."""
        for node in self.nodes.values():
            if node.can_fetch and not exists(node.file.path):
                node.file.adopt(await node.fetch())
            else:
                try:
                    await self.fetch(node)
                except CommandError as error:  # The node may be down, and waiting for this run to start it.
                    self.warnings.append(f"the copy of the file of {node} may be out of date: {error.summary}")

    async def fetch(self, node: ManagedNode) -> bool:
        """Fetch a node's current server.properties, and return whether it replaced the local copy."""
        if not node.can_fetch:
            return False
        settings = node.settings()
        if node.kind is Kind.CONTROLLER and settings.before is None:  # Its host may have a package's sample file.
            return False
        if (text := await node.fetch()) == settings.text:
            return False
        if settings.is_due or mode_of(parse(text), node.kind) is not mode_of(parse(settings.text), node.kind):
            # The last file has not arrived or was put back. The copy keeps its mode, and the next file has the edits.
            before = settings.text if settings.before is None else settings.before
            self.settings[node.node_id] = msgspec.structs.replace(settings, text=text, before=before)
            return False
        node.file.adopt(text)
        head = f"{node} has another file than its copy had, and the node's file is used"
        self.warnings.append("\n    ".join([head, *differences(settings.text, text)]))
        return True

    @asynccontextmanager
    async def opened(self) -> AsyncIterator[Self]:
        """A context manager that keeps the ZooKeeper session and the migration lock, once acquired, until it exits."""
        async with background_tasks() as self._nursery:
            yield self

    def _start_soon(self, task: Callable[..., Awaitable[None]], *arguments: object) -> None:
        self._nursery.start_soon(task, *arguments)

    # -- polling ---------------------------------------------------------------------------------------------------

    async def poll(self, *, forward: bool, acquire_lock: bool = True) -> ClusterState:
        """Read the cluster's current state. Raises NodeRequestError, FormatVersionError, ZnodeError, ZooKeeperError.

        `forward` selects the checks for a migration rather than a rollback. They include the preflight, until the first
        broker changes its mode, and the comparison of ZooKeeper with the metadata log.
        """
        runs = self._runs = await self._poll_nodes()
        nodes = [
            NodeState(node_id, settings.kind, settings.mode(runs=runs[node_id]), settings.is_due, runs[node_id])
            for node_id, settings in self.settings.items()
        ]
        nodes = [await self._with_error(node) for node in nodes]
        if any(node.mode is not Mode.KRAFT or node.is_due for node in nodes):
            state = await self._poll_with_zookeeper(nodes, forward=forward, acquire_lock=acquire_lock)
        else:
            state = await self._poll_cluster(nodes, None, forward=forward)
            if not all(is_seen(state, node) for node in state.controllers):
                with suppress(ZooKeeperError):  # ZooKeeper knows the last change, but may be gone already.
                    state = await self._poll_with_zookeeper(nodes, forward=forward, acquire_lock=acquire_lock)
        if forward or not state.is_claimed:  # A poll without the lock shows no claim either.
            self.handback.forget()
        if state.lock_owner is None:
            state = self._with_shared_hosts(state) if forward else state
            self.state, self.changed = state, None
        return state

    async def _with_error(self, node: NodeState) -> NodeState:
        """Return a node's state, with the last error from its log if the node is unexpectedly down."""
        if node.runs or (node.kind is Kind.CONTROLLER and node.mode is Mode.ZOOKEEPER):
            return node
        return msgspec.structs.replace(node, error=await self.nodes[node.node_id].last_error())

    def _with_shared_hosts(self, state: ClusterState) -> ClusterState:
        """Add findings about directories and ports that unformatted controllers would share with other nodes."""
        if not (new := [node.node_id for node in state.controllers if is_new(state, node)]):
            return state
        configs = {node_id: parse(settings.text) for node_id, settings in self.settings.items()}
        configs |= {id_: EffectiveConfig(configs[id_], id_, self._live).running for id_ in self.plan.brokers.hosts}
        blockers, warnings = self._split_by_severity(shared_hosts.plan_findings(self.plan, configs, new))
        return msgspec.structs.replace(
            state, blockers=[*blockers, *state.blockers], warnings=[*state.warnings, *warnings]
        )

    async def _poll_with_zookeeper(
        self, nodes: Sequence[NodeState], *, forward: bool, acquire_lock: bool
    ) -> ClusterState:
        port = await self.connected()
        if not acquire_lock:
            self.lock.state = await read_state(port)
        elif (other := await self.lock.acquire(port)) is not None:
            return ClusterState(nodes=nodes, lock_owner=other)
        state = await self._poll_cluster([self._with_change(node) for node in nodes], port, forward=forward)
        state, last = await with_last_change(port, state, self.lock.state.last, self.partitions, forward=forward)
        if acquire_lock and last is not None and last != self.lock.state.last:
            await self.lock.record_seen(port, last)
        if state.outside_quorum and all(node.runs for node in state.controllers):
            closed = await checks.closed_addresses(controller_addresses(self.controller))
            state = msgspec.structs.replace(state, closed_addresses=closed)
        if self.following is not None:
            state = await self.following.added_to(state, port, self.partitions, self.controller, forward=forward)
        if forward:
            return await self._with_forward_checks(port, state)
        if state.missing:  # The advice is a failover, before which the hazards have to be repaired.
            with suppress(NodeRequestError):
                state = await self._with_hazards(state, None)
        is_unread = is_log_unread(state) and not self.handback.has_last_changes
        may_restart = is_unread and last is not None and last.may_restart is True
        may_restart &= state.has_no_controller or not is_last_change_a_stop(state, self.lock.state)  # Not an election.
        return msgspec.structs.replace(
            state,
            warnings=[*state.warnings, INTERRUPTED_HANDBACK] if may_restart else state.warnings,
            behind=await self._brokers_behind(port, state),
            has_later_epoch=await checks.has_later_epoch(port, self.partitions),
            is_log_unread=is_unread,
            may_restart_quorum=may_restart,
            is_last_change_a_stop=is_last_change_a_stop(state, self.lock.state),
        )

    async def _with_forward_checks(self, port: ZooKeeperPort, state: ClusterState) -> ClusterState:
        """Add the hazards, and make the slow comparisons that are due after each broker's restart in KRaft mode."""
        modes = {node.mode for node in state.nodes if node.kind is Kind.BROKER}
        if not state.is_dual_write or Mode.KRAFT not in modes or state.has_begun_finalizing:
            return await self._with_hazards(state, port)
        step = next_step(state, GOALS[LAST_REVERSIBLE])
        restarts_broker = step.action is Action.CHANGE and step.phase == LAST_REVERSIBLE and not step.is_urgent
        if restarts_broker and len(modes) > 1:  # With one mode, every poll compares.
            state = await self._compared(port, state, forward=True)
        state = await self._with_hazards(state, port)
        # A broker with a wrong retention must not get its leaderships back: its followers would delete messages too.
        if restarts_broker or step.action in (Action.RESTORE_LEADERS, Action.DONE):
            return await self._with_wrong_configs(port, state)
        return state

    async def _with_hazards(self, state: ClusterState, port: ZooKeeperPort | None) -> ClusterState:
        """Return `state` with the findings about the changes that Kafka's nodes get wrong.

        Without a `port`, no broker counts as unchecked. Raises NodeRequestError, ZooKeeperError.
        """
        if state.status is None or self.log is None or not self.checks_hazards:
            return state
        shared = self.lock.state
        is_recent = shared.node_id is not None or real_time.time() - shared.changed_s < CATCH_UP_S
        restarting = [shared.last.node_id] if shared.last is not None and is_recent else []
        status = await with_hazards(
            state.status, self.log, port, self.acceptances, with_deletions=True, restarting=restarting
        )
        unchecked = self.discarded_logs.still_due(status, real_time.time())
        self._has_announced_further_restarts |= bool(unchecked)
        # After those restarts, another warning about the trimmed records would read as if they had failed.
        is_resolved = self._has_announced_further_restarts and not unchecked
        hazards = [_for_a_run(each) for each in status.hazards if not (is_resolved and each.id == UNCHECKED_ID)]
        return msgspec.structs.replace(state, hazards=hazards, unchecked_brokers=unchecked)

    async def _with_wrong_configs(self, port: ZooKeeperPort, state: ClusterState) -> ClusterState:
        """Add the topic configs and the users that a broker in KRaft mode has otherwise than the log."""
        if self.config_check is None or self.log is None or not self.checks_hazards:
            return state
        listeners = await advertised_listeners(port, state, {node.node_id: node.mode for node in state.nodes})
        brokers = ListeningBrokers(self._broker_login, listeners)
        found = await self.config_check.findings(self.log.image, brokers.topic_overrides)
        wrong_users, gaps = await self.user_check.compare(self.log.image, brokers.scram_users)
        hazards = [*self.acceptances.apply([*found, *gaps]), *state.hazards]
        return msgspec.structs.replace(state, hazards=hazards, wrong_users=wrong_users)

    async def _brokers_behind(self, port: ZooKeeperPort, state: ClusterState) -> list[int]:
        """During a rollback, return the brokers that do not yet follow the new ZooKeeper-mode controller.

        They are queried only until the first broker restarts in ZooKeeper mode.
        """
        holder = None if state.zookeeper is None else state.zookeeper.controller
        modes = {node.node_id: node.mode for node in state.nodes if node.kind is Kind.BROKER}
        if holder is None or holder.is_kraft or set(modes.values()) != {Mode.MIGRATION}:
            return []
        listeners = await advertised_listeners(port, state, modes)
        return await brokers_not_following(listeners, holder.broker_id, self._broker_login)

    async def connected(self) -> ZooKeeperPort:
        """Return the connection to ZooKeeper. Raises ZooKeeperError if the first connection fails."""
        if self.port is None:
            self.port = await self._nursery.start(keep_open, self._connect())
        return self.port

    def _with_change(self, node: NodeState) -> NodeState:
        """Update a node's state with an unfinished change that is recorded in ZooKeeper but not in the node's file."""
        change = self.lock.state
        if change.node_id == node.node_id and not node.is_due and node.mode is not change.mode:
            return msgspec.structs.replace(node, mode=change.mode, is_due=True)
        last = change.last
        if last is not None and not last.is_seen and last.node_id == node.node_id and last.is_stop(node.kind):
            return msgspec.structs.replace(node, mode=Mode.ZOOKEEPER)  # A controller's file cannot show this mode.
        return node

    async def _poll_cluster(
        self, nodes: Sequence[NodeState], port: ZooKeeperPort | None, *, forward: bool
    ) -> ClusterState:
        status, problem, zookeeper = None, None, None
        self.log = self.log or LeadersLog(controller_addresses(self.controller), self.security)
        controllers = [node for node in nodes if node.kind is Kind.CONTROLLER]
        self.log.search.voter_count = len(controllers)
        self.log.search.are_all_stopped = not any(node.runs for node in controllers)
        try:
            status = await status_facts(
                self.log,
                port,
                expected=frozenset(self.plan.brokers.hosts),
                with_history=not forward,
                read_stored=self.read_stored,
                on_watch=(lambda notice: None) if forward else None,  # The runner reports a poll that takes long.
                awaits_sync=forward and self.checks_hazards,
            )
            zookeeper = status.zookeeper
        except NodeRequestError as error:
            problem = error
            if port is not None:
                zookeeper = await survey.zookeeper_facts(
                    port, before_copy=True, ask_timeout_s=BROKER_TIMEOUT_S, read_stored=self.read_stored
                )
        self._metadata_version = status.image.metadata_version if status and has_metadata(status.image) else None
        self.partitions = await self._read_partitions(port, status)
        blockers, warnings = list[str](), list[str]()
        # The preflight and the comparison read all of ZooKeeper, so they are not repeated while a broker restarts.
        modes = {node.mode for node in nodes if node.kind is Kind.BROKER}
        is_dual_write = status is not None and status.image.zk_migration_state is ZkMigrationState.MIGRATION
        if forward and port is not None:
            await self._read_live_settings(port)
            if modes == {Mode.ZOOKEEPER}:
                preflight = partial(self._preflight, port, status)
                blockers, warnings = await self._last_preflight.result(preflight, self.reuse_s)
            else:
                blockers, warnings = await self._recheck(status)
        is_compared = len(modes) == 1 if forward else self._is_rollback_due(nodes, status)
        under_replicated = partitions.unaccepted(
            partitions.under_replicated(self.partitions),
            self.acceptances,
            partitions.accepted_in_preflight(self.partitions, self.acceptances),
            partitions.accepted_as_gone(self.partitions, {node.node_id for node in nodes}, self.acceptances),
        )
        end_s = self.lock.state.changed_s + self.plan.reversible_days * DAY_S
        left_s = max(0.0, end_s - real_time.time())
        state = ClusterState(
            nodes=nodes,
            status=status,
            no_leader="" if problem is None else str(problem),
            is_rejected=isinstance(problem, RejectedError),
            zookeeper=zookeeper,
            under_replicated=under_replicated,
            without_spare=partitions.without_spare_replica(self.partitions, self.acceptances),
            needed_brokers=partitions.needed_brokers(self.partitions),
            with_replaced_disks=() if status is None else with_replaced_disks(status.image),
            blockers=blockers,
            warnings=[*self.warnings, *warnings],
            reversible_until=real_time.utc_text("%Y-%m-%d %H:%M UTC", end_s) if left_s else None,
            reversible_s=left_s,
            without_backup=[] if forward else self._without_backup(),
            isr_leaders={each.leader for each in self.partitions if len(each.isr) < len(each.replicas)},
            file_problems=self.file_problems,
            accepts=self.acceptances.accepts,
        )
        if port is not None and is_dual_write and is_compared and modes != {Mode.ZOOKEEPER}:
            state = await self._compared(port, state, forward=forward)
            drift = self.files.drift() if forward else ()
            return msgspec.structs.replace(state, warnings=[*state.warnings, *map(str, drift)])
        return state

    async def _compared(self, port: ZooKeeperPort, state: ClusterState, *, forward: bool) -> ClusterState:
        """Compare ZooKeeper with the metadata log, and return `state` with the differences and warnings added."""
        compare = partial(self._compare, port, state, forward=forward)
        found = await self._last_comparison.result(compare, self.reuse_s)
        return msgspec.structs.replace(
            state,
            znode_repairs=found.repairs,
            missing=found.subjects,
            missing_values=found.values,
            warnings=[*state.warnings, *found.warnings],
        )

    async def _compare(self, port: ZooKeeperPort, state: ClusterState, *, forward: bool) -> _Comparison:
        assert self.log is not None
        status = state.status
        assert status is not None
        stored_offset = await checks.stored_offset(port)
        if forward:
            missing, unchecked = await checks.missing_writes(
                port, self.log.image, self.controller, None, self.acceptances, forward=True
            )
        else:
            missing, unchecked = await self.handback.compare(port, self.log, state, self.controller)
        repairs = list[str]()
        if status.has_kafkas_problems and has_taken_over(status):
            repairs = await manual_repairs(port, status.image, missing)
        subjects = list(dict.fromkeys(operation.subject for operation in missing))
        values = await checks.both_values(port, missing)
        if missing and stored_offset < await checks.stored_offset(port) < status.image.offset:
            values.append(_SLOW_WRITES)
        return _Comparison(subjects, values, repairs, unchecked)

    def _is_rollback_due(self, nodes: Sequence[NodeState], status: StatusFacts | None) -> bool:
        """Whether a rollback is about to make its first change, or to stop a controller of a working quorum."""
        holder = None if status is None or status.zookeeper is None else status.zookeeper.controller
        if holder is None or not holder.is_kraft or self.handback.has_last_changes:
            return False
        modes = {node.mode for node in nodes if node.kind is Kind.BROKER}
        return len(modes) == 1 or self.state is None or bool(self.state.missing)

    def _without_backup(self) -> list[int]:
        """Return the brokers for which no ZooKeeper-mode server.properties is available."""
        files = {node_id: self.settings[node_id] for node_id in self.plan.brokers.hosts}
        return [id_ for id_, file in files.items() if mode_of(parse(file.before or file.text)) is not Mode.ZOOKEEPER]

    async def _read_partitions(
        self, port: ZooKeeperPort | None, status: StatusFacts | None
    ) -> list[partitions.Partition]:
        if status is not None and status.image.zk_migration_state is not ZkMigrationState.PRE_MIGRATION:
            return partitions.partitions_in_log(status.image, self.brokers)
        return [] if port is None else await self.read_partitions(port, self.brokers)

    async def _poll_nodes(self) -> dict[int, bool]:
        """Refresh the settings of all nodes, and return whether each node runs."""
        self.settings = {node_id: node.settings() for node_id, node in self.nodes.items()}
        runs: dict[int, bool] = {}
        errors: list[OSError] = []
        limiter = trio.CapacityLimiter(CONCURRENT_CHECKS_MAX)

        async def check(node: ManagedNode) -> None:
            async with limiter:
                try:
                    runs[node.node_id] = await node.runs()
                except OSError as error:  # The nursery would wrap it in a group, which counts as a defect.
                    errors.append(error)

        async with trio.open_nursery() as nursery:
            for node in self.nodes.values():
                nursery.start_soon(check, node)
        if errors:
            raise errors[0]
        return runs

    @property
    def controller(self) -> KafkaConfig:
        """The config of the controller with the lowest id, among those with the settings that the migration adds.

        It supplies the quorum's addresses and password.encoder.secret, which a rollback removes at a controller's stop.
        """
        first = min(self.plan.controllers.hosts, key=lambda each: (self.settings[each].before is None, each))
        return parse(self.settings[first].text)

    @property
    def brokers(self) -> dict[int, KafkaConfig]:
        return {node_id: parse(self.settings[node_id].text) for node_id in self.plan.brokers.hosts}

    async def _preflight(self, port: ZooKeeperPort, status: StatusFacts | None) -> tuple[list[str], list[str]]:
        """Run the preflight checks on ZooKeeper and on the nodes' future settings. Return (blockers, warnings)."""
        found = await survey.survey(port, self._zookeeper_security, self._znode_acls)
        self._znode_acls = found.acls
        findings, facts = check_zookeeper(found, self._copying_controller)
        image = None if status is None else status.image
        facts.granted_ms = self._live.granted_ms
        facts.certificates = await checks.controllers_certificates(self.files, self.security)
        facts.controllers_release = await self._controllers_release(status)
        blockers, warnings = self._split_by_severity(findings + self.files.findings(facts, self._client))
        return blockers + checks.version_mismatch(image, self.brokers.values()), warnings

    async def _recheck(self, status: StatusFacts | None) -> tuple[list[str], list[str]]:
        """Repeat the preflight checks of dynamic configs, which can change during a migration.

        Return the blockers and the warnings.
        """
        files = self.files
        findings = files.restart_findings()
        if status is not None and (release := await self._controllers_release(status)) is not None:
            findings += files.ignored_settings(status.image, release)
        return self._split_by_severity(findings)

    def _split_by_severity(self, findings: list[Finding]) -> tuple[list[str], list[str]]:
        findings = self.acceptances.apply(findings)
        blockers = [str(each) for each in findings if each.severity is Severity.BLOCKER]
        return blockers, [str(each) for each in findings if each.severity is not Severity.BLOCKER]

    async def _controllers_release(self, status: StatusFacts | None) -> Release | None:
        image = None if status is None else status.image
        return await checks.controllers_release(controller_addresses(self.controller), self.security, image)

    async def _read_live_settings(self, port: ZooKeeperPort) -> None:
        originals = (parse(self.settings[node_id].original()) for node_id in self.plan.brokers.hosts)
        granted_ms = await survey.granted_sessions(port, originals, self._live.granted_ms)
        self._live = LiveSettings(await survey.dynamic_configs(port), granted_ms)

    @property
    def _copying_controller(self) -> KafkaConfig | None:
        """The first controller's config in migration mode. A subclass without access to its secrets returns None."""
        return parse(self.text_for(min(self.plan.controllers.hosts), Mode.MIGRATION))

    async def review(self, occasion: Occasion) -> list[Finding]:
        """Record or compare the cluster's behaviour as of the last poll. Raises as `BehaviourCheck.review` does."""
        if not self.is_compared:
            return []
        assert self.state is not None
        assert self.log is not None
        nodes = Nodes(self.brokers[min(self.plan.brokers.hosts)], controller_addresses(self.controller), self.log)
        return await self.behaviour.review(self.port if self.state.zookeeper else None, self.state, nodes, occasion)

    def worded(self, step: Step) -> Step:
        """A hook for subclasses to reword a step's wait messages. By default, returns the step unchanged."""
        return step

    # -- planned changes -------------------------------------------------------------------------------------------

    def changes(self, state: ClusterState, phases: Sequence[Phase]) -> list[NodeChange]:
        """Return every node change up to the end of `phases`. Raises SettingsError."""
        texts = {node_id: settings.text for node_id, settings in self.settings.items()}
        changes, files = [], self.files
        for phase, node in changes_left(state, phases):
            text = files.text_for(node.node_id, phase.mode)
            is_formatted = phase is START_QUORUM and is_new(state, node) and not node.is_due
            commands = commands_of(self.plan, node, phase.mode, is_new=is_formatted)
            changes.append(NodeChange(phase.name, node, phase.mode, differences(texts[node.node_id], text), commands))
            texts[node.node_id] = text
        return changes

    def differences(self, node_id: int, mode: Mode) -> list[str]:
        """Return the settings that a node loses and gains in another mode, one per line. Raises SettingsError."""
        return differences(self.settings[node_id].text, self.text_for(node_id, mode))

    def text_for(self, node_id: int, mode: Mode) -> str:
        """Return the text of a node's server.properties, rewritten for `mode`. Raises SettingsError."""
        return self.files.text_for(node_id, mode)

    def file_problems(self, node: NodeState, mode: Mode) -> list[Reason]:
        """Return the reasons why a node would not start with its file for `mode`, unless the plan accepts them."""
        files = self.files
        return [
            Wait.REJECTED_FILE(
                node=node, mode=mode.label, finding=str(each), where=files.files_to_correct(node.node_id, mode, each)
            )
            for each in files.start_blockers(node.node_id, mode, self._metadata_version)
            if not self.acceptances.accepts(each.id)
        ]

    @property
    def files(self) -> ClusterFiles:
        return ClusterFiles(self.settings, self.plan, self._runs, self._live)

    def may_be_down(self) -> list[str]:
        """Return the names of the nodes that may be down if the orchestrator exits: stopped, starting or restarting."""
        nodes = () if self.state is None else self.state.nodes
        ids = {node.node_id for node in nodes if node.is_due or node.is_starting or not node.runs}
        ids -= {node.node_id for node in nodes if node.kind is Kind.CONTROLLER and node.mode is Mode.ZOOKEEPER}
        ids |= {node_id for node_id, settings in self.settings.items() if settings.is_due and not nodes}
        ids |= {node_id for node_id, node in self.nodes.items() if node.changing is not None}
        return [str(node) for node_id, node in self.nodes.items() if node_id in ids or node_id == self.changed]

    def about_controller(self) -> str:
        """Return a sentence that says whether the cluster has a controller, for the end of an unfinished rollback."""
        state = self.state
        if state is None or state.zookeeper is None:
            return "It is not known whether the cluster has a controller"
        if state.has_no_controller:
            return "The cluster has no controller: the KRaft quorum holds /controller, but too few of its nodes run"
        holder = state.zookeeper.controller
        if holder is not None and not holder.is_kraft:
            return f"At the last check, broker {holder.broker_id} was the controller"
        if holder is None or state.status is None or self.changed in self.plan.controllers.hosts:
            return "The cluster may have no controller"
        return f"At the last check, KRaft controller {state.status.leader_id} was active"


def _for_a_run(finding: Finding) -> Finding:
    """Turn a blocker into a warning if the run resolves it: it waits for the ISR, and restarts unchecked brokers."""
    if finding.severity is not Severity.BLOCKER:
        return finding
    as_warning = msgspec.structs.replace(finding, severity=Severity.WARNING)
    if finding.id == UNCHECKED_ID:
        remedy = (
            "the stage kraft-brokers first restarts each such broker once more in migration mode, so that it discards"
            f" that log. `pykraft migration status` names the brokers. {WHEN_DISCARDING_LOGS}"
        )
        return msgspec.structs.replace(as_warning, subject="the metadata log of a ZooKeeper-mode broker", remedy=remedy)
    return as_warning if finding.code is Code.RECREATED_TOPIC else finding


def zookeeper_security(plan: Plan, directory: Path) -> ZooKeeperSecurity:
    """Return the TLS and SASL settings for the plan's ZooKeeper. Raises PlanError."""
    return _from_file(plan, directory, "zk_tls_config_file", ZooKeeperSecurity.of) or ZooKeeperSecurity.of({})


def _from_file[T](plan: Plan, directory: Path, key: str, make: Callable[[KafkaConfig], T]) -> T | None:
    """Read the properties file named by the plan's `key`, and return `make(config)`, or None if the key is unset.

    Raises PlanError with the file and the key.
    """
    if (name := getattr(plan, key)) is None:
        return None
    try:
        return make(KafkaConfig.read(directory / name))
    except PykraftError as error:
        raise PlanError(f"{directory / name} (`{key}` in the plan): {error}") from error
