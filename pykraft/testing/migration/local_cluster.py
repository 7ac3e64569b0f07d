"""Adapters that let the migration orchestrator migrate a local cluster, optionally tolerating injected faults."""

import math
import threading
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final

import trio
from msgspec.structs import replace

from pykraft.client.quorum import NodeRequestError
from pykraft.common.wording import some
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.testing.controllers.zookeeper_access import connected
from pykraft.testing.errors import ControllerError, WaitTimeoutError
from pykraft.testing.migration.advice import step_for_test
from pykraft.testing.migration.injected_faults import InjectedFaults
from pykraft.testing.migration.nodes import LocalNodes
from pykraft.testing.migration.simulated_nodes import SimulatedNodes
from pykraft.testing.migration.voter_logs import most_advanced_image
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.orchestrator.cluster import PlannedCluster
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState, NodeState
from pykraft.toolkit.migration.orchestrator.decisions.steps import Action, Step
from pykraft.toolkit.migration.orchestrator.decisions.waits import Reason, Wait
from pykraft.toolkit.migration.orchestrator.observation import checks
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode
from pykraft.toolkit.migration.progress.status import StatusFacts
from pykraft.zookeeper.port import ZooKeeperPort

STOPPED_BROKER_TIMEOUT_S: Final = 5.0
_OWN_THREADS: Final = ("pykraft controller", "simulated-brokers", "zookeeper-controller", "Trio thread")


class LocalCluster(PlannedCluster):
    """Lets the migration orchestrator operate on `LocalNodes`.

    The checks of the files are skipped: the local nodes' settings are generated, or wrong on a test's purpose.
    """

    is_compared = False

    def __init__(self, nodes: LocalNodes, accept: Sequence[str]) -> None:
        connect = None if nodes.plan.zk_tls_config_file else partial(connected, nodes.zookeeper)
        super().__init__(replace(nodes.plan, accept=tuple(accept)), nodes.directory, connect, execute=nodes.execute)
        self._local_nodes = nodes
        if isinstance(nodes, SimulatedNodes):
            self.following = nodes.following_check()
            self.config_check = None

    async def _preflight(self, port: ZooKeeperPort, status: StatusFacts | None) -> tuple[list[str], list[str]]:
        return [], []

    async def _recheck(self, status: StatusFacts | None) -> tuple[list[str], list[str]]:
        return [], []

    def file_problems(self, node: NodeState, mode: Mode) -> list[Reason]:
        return []


class FixtureCluster(LocalCluster):
    """A test's cluster, whose migration is not blocked by the faults that the test injects on purpose."""

    checks_hazards = False

    async def poll(self, *, forward: bool, acquire_lock: bool = True) -> ClusterState:
        faults = InjectedFaults(self._local_nodes.groups[Kind.CONTROLLER])
        state = faults.excuse_status(await super().poll(forward=forward, acquire_lock=acquire_lock))
        state = faults.excuse_lags(state, forward=forward)
        needs_log = state.is_log_unread and not state.may_restart_quorum and not state.accepts(Code.LOG_UNREADABLE)
        if needs_log and (state.has_no_controller or faults.may_hide_log()):  # Otherwise an election ends the wait.
            return await self._compared_with_disks(state)
        return state

    def worded(self, step: Step) -> Step:
        return step_for_test(step)

    async def _compared_with_disks(self, state: ClusterState) -> ClusterState:
        """Check a rollback's safety by comparing ZooKeeper with the metadata log on the controllers' disks.

        Returns `state` with the writes that ZooKeeper lacks, or with the reason against a rollback in `no_leader`.
        """
        assert state.zookeeper is not None
        assert state.zookeeper.migration is not None
        configs = {node.node_id: self._local_nodes.config(node.node_id) for node in state.controllers}
        directories = {node_id: Path(config.metadata_log_directory or "") for node_id, config in configs.items()}
        try:
            image = most_advanced_image(directories, state.zookeeper.migration.kraft_metadata_offset)
        except ControllerError as doubt:
            return replace(state, no_leader=str(doubt))

        async def read_image() -> MetadataImage:
            return image

        port = await self.connected()
        try:
            at_risk = [] if self.following is None else await self.following.at_risk_without_quorum(state, port, image)
        except NodeRequestError as error:
            return replace(state, no_leader=f"a broker that may have unreplicated messages does not respond: {error}")
        if at_risk:
            return replace(state, no_leader=f"the leader of {some(at_risk)} has messages that its successor lacks")
        missing, _ = await checks.missing_writes(port, read_image, self.controller, 0, self.acceptances)
        return replace(
            state,
            is_log_unread=False,
            missing=list(dict.fromkeys(operation.subject for operation in missing)),
            missing_values=await checks.both_values(port, missing),
        )


class UnattendedCluster(FixtureCluster):
    """A cluster whose migration fails early when it waits for a simulated broker that the test has stopped.

    It is for tests with no other thread and no fault rule, in which nothing could start the broker.
    """

    _hopeless_since_s = math.inf

    def worded(self, step: Step) -> Step:
        worded = super().worded(step)
        if step.action is Action.WAIT and step.remedy is None and self._is_hopeless(step):
            self._hopeless_since_s = min(self._hopeless_since_s, trio.current_time())
        else:
            self._hopeless_since_s = math.inf
        if trio.current_time() - self._hopeless_since_s >= STOPPED_BROKER_TIMEOUT_S:
            reasons = "\n".join(worded.reasons)
            raise WaitTimeoutError(f"the migration waits for a broker that the test has stopped:\n{reasons}")
        return worded

    def _is_hopeless(self, step: Step) -> bool:
        nodes = self._local_nodes
        stopped = [reason.values["node"] for reason in step.reasons if reason.kind is Wait.NOT_RUNNING]
        has_stopped_broker = any(isinstance(node, NodeState) and node.kind is Kind.BROKER for node in stopped)
        if not has_stopped_broker or not isinstance(nodes, SimulatedNodes):
            return False
        handle = nodes.controllers.handle
        has_rules = any(len(own.rules) for own in (handle, *handle.controllers.values()))
        others = (thread for thread in threading.enumerate() if thread is not threading.current_thread())
        return not has_rules and all(thread.name.startswith(_OWN_THREADS) for thread in others)
