"""Executes the steps of a migration, and the plan's `notify` command."""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec
import trio

from pykraft.client.quorum import NodeRequestError, call_election, connected_to_leader, is_majority
from pykraft.protocol.errors import ErrorCode, error_name
from pykraft.protocol.messages.unregister_broker_request import UnregisterBrokerRequestData
from pykraft.protocol.messages.unregister_broker_response import UnregisterBrokerResponseData
from pykraft.toolkit.migration.log_history.leaders_log import CONTROLLER_TIMEOUT_S
from pykraft.toolkit.migration.orchestrator.actions import leaderships
from pykraft.toolkit.migration.orchestrator.actions.last_change import begun_change
from pykraft.toolkit.migration.orchestrator.actions.managed_node import ChangeError, CommandError
from pykraft.toolkit.migration.orchestrator.actions.shell import in_shell
from pykraft.toolkit.migration.orchestrator.cluster import PlannedCluster
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState, NodeState
from pykraft.toolkit.migration.orchestrator.decisions.steps import Action, Step
from pykraft.toolkit.migration.orchestrator.observation import partitions
from pykraft.toolkit.migration.orchestrator.plans import placeholders
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode, controller_addresses
from pykraft.toolkit.migration.orchestrator.progress import Reporter
from pykraft.toolkit.migration.progress import zk_survey as survey
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.port import ZooKeeperPort

NOTIFY_TIMEOUT_S: Final = 60.0
_UNREGISTERED: Final = (ErrorCode.NONE, ErrorCode.BROKER_ID_NOT_REGISTERED)


def _ends_majority(state: ClusterState, stopping: NodeState) -> bool:
    """Return whether the voters that still run after a controller's stop are too few to commit a record."""
    assert state.status is not None
    running = {node.node_id for node in state.controllers if node.runs} - {stopping.node_id}
    return not is_majority(running, state.status.voters)


class Executor:
    """Executes migration steps, based on the cluster's last poll. The plan's commands run on this host."""

    def __init__(self, cluster: PlannedCluster) -> None:
        self._cluster = cluster
        self.report: Reporter = lambda text: None
        """Receives the progress of a long step."""

    async def prepare(self, step: Step) -> bool:
        """Fetch the server.properties of a node that `step` is about to restart.

        Return False if the file has changed, so that the step must be decided again. Raises CommandError, PlanError.
        """
        if step.action is not Action.CHANGE or step.node is None:
            return True
        if step.node.kind is Kind.CONTROLLER and step.mode is Mode.ZOOKEEPER:
            return True
        try:
            return not await self._cluster.fetch(self._cluster.nodes[step.node.node_id])
        except CommandError as error:
            if step.node.runs:
                raise
            self._cluster.warnings.append(
                f"{step.node} is down and is started with the copy of its file: {error.summary}"
            )
            return True

    async def execute(self, step: Step) -> None:
        """Execute a step that was decided from the last poll.

        Raises ChangeError, CommandError, NodeRequestError, SettingsError, ZooKeeperError.
        """
        port = await self._cluster.connected()
        if step.action is Action.ELECT:
            addresses, cluster_id = controller_addresses(self._cluster.controller), await survey.read_cluster_id(port)
            await call_election(addresses, cluster_id, CONTROLLER_TIMEOUT_S, self._cluster.security)
        elif step.action is Action.RELEASE:
            await self._release(port)
        elif step.action is Action.UNREGISTER:
            await self._unregister(step.removed)
        elif step.action is Action.RESTORE_LEADERS:
            await self._restore_leaders(port)
        else:
            await self._execute_change(port, step)

    async def _release(self, port: ZooKeeperPort) -> None:
        cluster, last = self._cluster, self._cluster.lock.state.last
        cluster.warnings += await cluster.handback.release(
            port,
            max((each.controller_epoch for each in cluster.partitions), default=-1),
            self.report,
            is_prepared=last is not None and last.raised_versions,
        )

    async def _execute_change(self, port: ZooKeeperPort, step: Step) -> None:
        node, state, log = step.node, self._cluster.state, self._cluster.log
        assert node is not None
        assert state is not None
        assert log is not None
        if problems := self._cluster.file_problems(node, step.mode):  # `fetch` may have brought another file.
            raise ChangeError("\n".join(problems))
        last = await begun_change(port, step, self._cluster.lock.state.last, self._cluster.partitions)
        if step.discards_log and state.status is not None and (broker := state.status.image.brokers.get(node.node_id)):
            last = msgspec.structs.replace(last, epoch_before=broker.epoch)
            self._cluster.discarded_logs.epochs_before[broker.id] = broker.epoch
        if last.is_stop(node.kind) and state.is_claimed and state.status is not None:
            may_restart = await self._cluster.handback.prepare(
                port, log, state, self._cluster.controller, self.report, ends_majority=_ends_majority(state, node)
            )
            last = msgspec.structs.replace(last, raised_versions=True, may_restart=may_restart)
        await self._cluster.lock.begin_change(
            port,
            node.node_id,
            step.mode,
            self._cluster.files.published_for(node.node_id),
            is_new=step.is_new,
            is_repeat=step.is_repeat,
            last=last,
        )
        self._cluster.changed = node.node_id
        await self._change(step, node)
        await self._cluster.lock.end_change(port)

    async def _change(self, step: Step, node: NodeState) -> None:
        is_new = step.is_new and not self._cluster.settings[node.node_id].is_due
        await self._cluster.nodes[node.node_id].change(
            self._cluster.text_for(node.node_id, step.mode), step.mode, is_new=is_new
        )

    async def _unregister(self, broker_ids: Sequence[int]) -> None:
        addresses = controller_addresses(self._cluster.controller)
        async with connected_to_leader(addresses, CONTROLLER_TIMEOUT_S, self._cluster.security) as (node, _):
            for broker_id in broker_ids:
                code = (await node.ask(UnregisterBrokerRequestData(broker_id), UnregisterBrokerResponseData)).error_code
                if code == ErrorCode.NOT_CONTROLLER:  # The runner tries again, until its timeout.
                    raise NodeRequestError(f"{node.address} rejects UnregisterBroker with {error_name(code)}")
                if code not in _UNREGISTERED:
                    raise ChangeError(
                        f"{node.address} rejects UnregisterBroker with {error_name(code)}: give `command_config` a user"
                        f" who may alter the cluster, or run `kafka-cluster unregister --id {broker_id}` as such a user"
                    )

    async def _restore_leaders(self, port: ZooKeeperPort) -> None:
        last, state, log = self._cluster.lock.state.last, self._cluster.state, self._cluster.log
        assert last is not None
        assert state is not None
        assert log is not None
        holder = None if state.zookeeper is None else state.zookeeper.controller
        if holder is not None and not holder.is_kraft:
            read = partial(partitions.partitions_in_zookeeper, port, self._cluster.brokers)
            problem = await leaderships.restore_in_zookeeper(port, read, last)
        else:
            addresses = controller_addresses(self._cluster.controller)
            problem = await leaderships.restore_in_kraft(addresses, self._cluster.security, log, last)
        if problem is not None:
            self._cluster.warnings.append(
                f"broker {last.node_id} has not got back all its preferred leaderships ({problem}): elect them with"
                " `kafka-leader-election --election-type preferred --all-topic-partitions`"
            )
        await self._cluster.lock.record_seen(port, last.completed())

    async def notify(self, message: str) -> None:
        """Run the plan's `notify` command, if it has one. Raises CommandError."""
        if self._cluster.plan.notify is None:
            return
        command = placeholders.with_message_variables(self._cluster.plan.notify)
        variables = placeholders.message_variables(message) if command != self._cluster.plan.notify else {}
        outcome = f"timed out after {NOTIFY_TIMEOUT_S:g} s"
        with trio.move_on_after(NOTIFY_TIMEOUT_S):
            code = await in_shell(self._cluster.directory, command, stdin=f"{message}\n", variables=variables)
            if code == 0:
                return
            outcome = f"exited with code {code}"
        raise CommandError("notify", self._cluster.plan.notify, outcome)

    async def clean_up(self) -> None:
        """Delete the orchestrator's znodes after a rollback."""
        if self._cluster.port is not None:
            with suppress(ZooKeeperError):  # Leftover znodes do no harm.
                await self._cluster.behaviour.forget(self._cluster.port)
                await self._cluster.lock.delete(self._cluster.port)
