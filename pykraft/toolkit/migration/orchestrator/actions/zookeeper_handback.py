"""Hands ZooKeeper back from the KRaft controllers to the brokers, in a rollback.

Clients change the cluster until the controllers stop, and dual write is asynchronous. So no comparison before the stop
can show that ZooKeeper has everything, and the handback has three steps:

1. `compare` reads all of ZooKeeper while the cluster has a controller. It begins to follow the log, and from then on
   knows which entities change.
2. `prepare` raises the versions of the state znodes before each controller stops.
3. `release` writes the changed entities that ZooKeeper lacks, and lets a broker take over.

The followed log is only in memory. A process that finds the controllers stopped does not know what ZooKeeper lacks.
"""

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

import trio

from pykraft.common.terminal import one_line
from pykraft.common.wording import counted, listed, some
from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.migration import claim_record, refused_logs
from pykraft.core.migration.operations import ZkOperation, ZkOperationType
from pykraft.core.migration.zk_contents import PasswordEncoder
from pykraft.security.client import ClientSecurity
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.comparison.zk_comparison import unusable_in_zookeeper
from pykraft.toolkit.migration.comparison.znode_differences import unaccepted
from pykraft.toolkit.migration.findings import Acceptances, blockers
from pykraft.toolkit.migration.log_history.changed_entities import entity_written_by
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.toolkit.migration.log_history.log_tail import LogTail
from pykraft.toolkit.migration.orchestrator.actions.last_writes import (
    LastWrites,
    fence_controllers,
    with_secrets,
    write_entities,
)
from pykraft.toolkit.migration.orchestrator.actions.managed_node import ChangeError
from pykraft.toolkit.migration.orchestrator.actions.state_versions import raise_state_versions
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState
from pykraft.toolkit.migration.orchestrator.observation import checks
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode
from pykraft.toolkit.migration.orchestrator.progress import Reporter, as_warning
from pykraft.toolkit.migration.progress.hazards import replay_hazards
from pykraft.toolkit.migration.progress.next_steps import BEFORE_BROKER_RESTART
from pykraft.toolkit.migration.progress.status import StatusFacts, has_older_log, has_wrong_zookeeper
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.errors import ConnectionLossError, ZooKeeperError
from pykraft.zookeeper.ops import get_data, require_applied
from pykraft.zookeeper.port import Delete, Op, SetData, ZooKeeperPort

RECONNECT_S: Final = 30.0
UNKNOWN_EPOCHS: Final = (
    "the metadata log could not be read before the controllers stopped, so brokers may know higher partition epochs"
    " than ZooKeeper and ignore new leaders: if partitions stay under-replicated, restart each of their brokers by"
    f" hand, but {BEFORE_BROKER_RESTART}"
)
_BEHIND_ZOOKEEPER: Final = (
    "the controllers stopped before the last records of their log were read. ZooKeeper is newer than the records that"
    " were read, but it may lack a change from the last moment"
)
_TAKEN_OVER: Final = (
    "a broker became the controller before the last changes of the metadata log were compared, so ZooKeeper may lack a"
    " change from the last moment"
)
_REPLACED: Final = (
    "topic {} was deleted and created again while the controllers stopped. A broker that has missed the deletion logs a"
    " mismatch of topic ids, and does not serve the new topic until that topic is deleted and created once more"
)


class LostChangesError(ChangeError):
    """A broker is the controller again, but ZooKeeper lacks acknowledged changes, which the message names."""

    def __init__(self, names: Sequence[str]) -> None:
        super().__init__(
            f"the brokers have got ZooKeeper back, but it lacks {counted(len(names), 'change')} that could not be"
            f" written: {one_line(listed(names))}. Repeat each change through the Admin API; the controllers' disks"
            " still have the values. Then run the rollback again, which restarts the brokers"
        )


class _Compared(NamedTuple):
    """A comparison that has found nothing that stops a rollback.

    When it began, /migration had `stored_offset` and the log ended at `log_offset`. So the entities without a change
    after `stored_offset` were equal, except for the `accepted` ones. `accepted_subjects` also names the accepted
    differences that no write can repair.
    """

    stored_offset: int
    log_offset: int
    accepted: frozenset[str] = frozenset()
    accepted_subjects: frozenset[str] = frozenset()


class ZooKeeperHandback:
    """Returns the controller role to the ZooKeeper-mode brokers, with all changes that the metadata log has.

    `start_soon` starts a task that outlives the calls of this class.
    """

    def __init__(
        self, security: ClientSecurity | None, acceptances: Acceptances, start_soon: Callable[..., object]
    ) -> None:
        self._security, self._acceptances, self._start_soon = security, acceptances, start_soon
        self._following = trio.CancelScope()
        self.forget()

    def forget(self) -> None:
        """Stop following the log, because this process no longer leads a rollback."""
        self._following.cancel()
        self._tail: LogTail | None = None
        self._compared: _Compared | None = None
        self._first_log_offset: int | None = None
        self._passwords: PasswordEncoder | None = None
        self._is_log_trusted = self._has_stopped_majority = False

    @property
    def has_last_changes(self) -> bool:
        """Whether this process has stopped the quorum's majority, and knows all changes since its last comparison."""
        return self._has_stopped_majority and self._changed_since_comparison() is not None

    async def compare(
        self, port: ZooKeeperPort, log: LeadersLog, state: ClusterState, controller: KafkaConfig
    ) -> tuple[list[ZkOperation], list[str]]:
        """Return the differences between ZooKeeper and the log that stop a rollback, and warnings.

        A change that dual write has yet to reach is no such difference, as long as /migration moves or the quorum has
        lost its majority. A broker that restarts in migration mode reads ZooKeeper, though. So before such a restart,
        /migration must also have reached the log's end at the first comparison. Raises NodeRequestError, ZnodeError,
        ZooKeeperError.
        """
        status = state.status
        assert status is not None
        stored_offset, log_offset = await checks.stored_offset(port), status.image.offset
        tail = self._followed(log, stored_offset)
        if self._first_log_offset is None:
            self._first_log_offset = log_offset
        needed_offset = stored_offset if state.has_no_controller else stored_offset + 1
        if any(node.kind is Kind.BROKER and node.mode is Mode.KRAFT for node in state.nodes):
            needed_offset = max(needed_offset, self._first_log_offset)
        accepted = list[ZkOperation]()

        async def without_lag(found: list[ZkOperation], image: MetadataImage) -> list[ZkOperation]:
            nonlocal accepted
            await tail.wait_for(image.offset)
            changed = tail.changes.after(stored_offset) if _is_trusted(status) else set()
            lasting = [each for each in found if entity_written_by(each) not in changed or _is_replaced(each, image)]
            # An id that accepts every difference does not give up the changes that merely lag.
            named = [] if self._acceptances.accepts(Code.ZOOKEEPER_LACKS) else found
            accepted = [*self._accepted(lasting), *self._accepted(named)]
            is_moving = len(lasting) < len(found) and await checks.stored_offset(port) >= needed_offset
            return lasting if is_moving else found

        missing, warnings = await checks.missing_writes(
            port, log.image, controller, None, self._acceptances, narrow=without_lag
        )
        if not missing:
            entities = frozenset(filter(None, map(entity_written_by, accepted)))
            self._compared = _Compared(stored_offset, log_offset, entities, frozenset(op.subject for op in accepted))
        return missing, warnings

    def _accepted(self, found: list[ZkOperation]) -> list[ZkOperation]:
        left = {each.subject for each in unaccepted(found, self._acceptances)}
        return [each for each in found if each.subject not in left]

    async def prepare(
        self,
        port: ZooKeeperPort,
        log: LeadersLog,
        state: ClusterState,
        controller: KafkaConfig,
        report: Reporter,
        *,
        ends_majority: bool,
    ) -> bool:
        """Prepare a controller's stop, and return whether a later start of the controllers would do no harm.

        A new leader overwrites the accepted differences, and Kafka's gets some deletions wrong. Raises
        NodeRequestError, ZnodeError, ZooKeeperError.
        """
        status = state.status
        assert status is not None
        self._passwords = checks.known_passwords(controller)
        stored_offset, image = await checks.stored_offset(port), status.image
        tail = self._followed(log, stored_offset)
        if self._compared is None:  # The copy had not ended at the last poll, or a broker is the controller.
            self._compared = _Compared(stored_offset, image.offset)
        await tail.wait_for(image.offset)
        # A write that the controller has yet to make would take the version past the epoch.
        unwritten = _topics(tail.changes.after(stored_offset))
        if await raise_state_versions(port, image, image.topics_by_name.keys() - unwritten, report):
            raise ZooKeeperError(
                "the versions of partition state znodes stay behind their partition epochs: check their ACLs"
            )
        await tail.wait_for(image.offset)
        self._is_log_trusted, self._has_stopped_majority = _is_trusted(status), ends_majority
        has_hazards = status.has_kafkas_problems and blockers(replay_hazards(image, log.delta))
        return self._is_log_trusted and not self._compared.accepted and not has_hazards

    async def release(
        self, port: ZooKeeperPort, states_epoch: int, report: Reporter, *, is_prepared: bool
    ) -> list[str]:
        """Write the last changes, let a broker become the controller, and return warnings.

        `states_epoch` is the highest controller epoch in a partition's state. `is_prepared` means that some process has
        raised the state znodes' versions. Raises ZnodeError, ZooKeeperError, and after the handback LostChangesError.
        """
        warnings = [] if is_prepared else [UNKNOWN_EPOCHS]
        self._following.cancel()
        lacking: list[str] = []
        if self._tail is not None and (changed := self._changed_since_comparison()) is not None:
            image = self._tail.image
            if self._is_log_trusted and image.zk_migration_state is ZkMigrationState.MIGRATION:
                lacking = await self._write_last_changes(port, image, changed, report, warnings)
            lacking += await raise_state_versions(port, image, _topics(changed), report)
        try:
            await release(port, states_epoch)
        except ConnectionLossError:  # If ZooKeeper has applied it, no later step would report these results.
            with trio.move_on_after(RECONNECT_S):
                await port.session.wait_connected()
            await release(port, states_epoch)
        self.forget()
        if lacking:
            for each in warnings:
                report(as_warning(each))
            raise LostChangesError(lacking)
        return warnings

    async def _write_last_changes(
        self,
        port: ZooKeeperPort,
        image: MetadataImage,
        changed: set[str],
        report: Reporter,
        warnings: list[str],
    ) -> list[str]:
        """Write what ZooKeeper lacks of the `changed` entities, and return the names of what it still lacks."""
        assert self._compared is not None
        assert self._tail is not None
        fence = await fence_controllers(port)
        if fence is None:  # A broker has taken over, and what ZooKeeper has may be newer than the log.
            warnings += [_TAKEN_OVER] if changed else []
            return []
        if (image.epoch, image.offset) < (fence.kraft_metadata_epoch, fence.kraft_metadata_offset):
            warnings.append(_BEHIND_ZOOKEEPER)
            return []
        if left_alone := sorted(changed & self._compared.accepted):
            warnings.append(f"the last changes of {one_line(some(left_alone))} are not written: their ids are accepted")
        unusable = unaccepted(unusable_in_zookeeper(image), self._acceptances)
        unusable = [each for each in unusable if each.subject not in self._compared.accepted_subjects]
        result = await write_entities(
            port,
            fence,
            image,
            changed - self._compared.accepted,
            self._passwords,
            {name for each in unusable for name in (each.subject, each.subject.rpartition("/")[0])},
        )
        _report(result, report)
        warnings += (_REPLACED.format(one_line(each.subject)) for each in result.written if _is_replaced(each, image))
        lacking = [*result.lacking, *(each.subject for each in unusable)]
        if self._passwords is None:  # No comparison shows whether a secret has changed.
            lacking += with_secrets(image, self._tail.changes.after(fence.kraft_metadata_offset))
        return sorted({*lacking})

    def _followed(self, log: LeadersLog, stored_offset: int) -> LogTail:
        """Return the followed log, and begin to follow it if that has not happened yet."""
        if self._tail is None:
            self._tail = LogTail(log.search.addresses, self._security, stored_offset)
        if self._following.cancel_called:
            self._following = trio.CancelScope()
            self._start_soon(_follow, self._tail, self._following)
        return self._tail

    def _changed_since_comparison(self) -> set[str] | None:
        """Return the entities that may differ although the last comparison has passed, or None if that is unknown."""
        tail, compared = self._tail, self._compared
        if tail is None or compared is None or not tail.has_all_changes_after(compared.log_offset):
            return None
        return tail.changes.after(compared.stored_offset)


async def _follow(tail: LogTail, scope: trio.CancelScope) -> None:
    with scope:
        await tail.follow()


def _is_trusted(status: StatusFacts) -> bool:
    """Return whether the quorum's log may overwrite ZooKeeper. That of a backup or another cluster may not."""
    return not (has_older_log(status) or has_wrong_zookeeper(status))


def _is_replaced(operation: ZkOperation, image: MetadataImage) -> bool:
    """Return whether an operation deletes a topic whose name a new topic has, which brokers must be told of."""
    return operation.type is ZkOperationType.DELETE_TOPIC and operation.subject in image.topics_by_name


def _topics(entities: set[str]) -> set[str]:
    return {name for each in entities if each == paths.topic(name := each.rpartition("/")[2])}


def _report(result: LastWrites, report: Reporter) -> None:
    """Report the writes. What is lacking is named too, since the process may not live to report its failure."""
    if written := [one_line(f"{each.type.value} {each.subject}") for each in result.written]:
        head = f"wrote {counted(len(written), 'change')} that ZooKeeper lacked when the controllers stopped"
        report("\n    ".join([head, *written]))
    if result.lacking:
        report(f"could not write {one_line(listed(result.lacking))}")


async def release(port: ZooKeeperPort, states_epoch: int = -1) -> None:
    """Delete the stopped KRaft quorum's /controller znode, so that a ZooKeeper-mode broker becomes the controller.

    Also raises /controller_epoch to at least the KRaft epoch and `states_epoch`. KRaft controllers write their own
    epochs into partition states, and a ZooKeeper-mode controller elects no leader for a state with a later epoch than
    its own (KAFKA-20488). A broker that has already taken over with a lower epoch is therefore deposed.

    Also deletes /migration, or the next migration would skip the copy (KAFKA-17146), and the znodes with which pykraft
    detects outdated metadata logs. Raises ZooKeeperError, ZnodeError.
    """
    found = {path: await get_data(port, path) for path in (paths.MIGRATION, refused_logs.PATH, claim_record.PATH)}
    ops: list[Op] = [Delete(path, znode.stat.version) for path, znode in found.items() if znode is not None]
    counted_znode, held = await get_data(port, paths.CONTROLLER_EPOCH), await get_data(port, paths.CONTROLLER)
    holder = None if held is None else znodes.decode_controller(held.data)
    if counted_znode is not None:
        epoch, is_kraft = znodes.decode_controller_epoch(counted_znode.data), holder is not None and holder.is_kraft
        if is_kraft or epoch < states_epoch:
            raised = max(epoch, states_epoch, 0 if holder is None else holder.kraft_controller_epoch or 0)
            data = znodes.encode_controller_epoch(raised)
            ops.append(SetData(paths.CONTROLLER_EPOCH, data, counted_znode.stat.version))
            if held is not None:
                ops.append(Delete(paths.CONTROLLER, held.stat.version))
    require_applied("releasing", ops, await port.multi(ops))
