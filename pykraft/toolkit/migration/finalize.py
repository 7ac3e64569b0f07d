"""Finalizes the migration of a stopped pykraft controller, and deletes /controller afterwards.

As in Apache Kafka, a controller that becomes active without zookeeper.metadata.migration.enable writes POST_MIGRATION.
"""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import trio

from pykraft.common.terminal import one_line
from pykraft.common.wording import some
from pykraft.core.controller.activation import FINALIZE_FORCE
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.log.errors import LogError
from pykraft.core.log.meta_properties import read_meta_properties
from pykraft.core.log.quorum_state import read_quorum_state
from pykraft.core.migration import claim_record, refused_logs
from pykraft.core.migration.operations import ZkOperation
from pykraft.core.migration.refused_logs import EpochStart, Unreadable
from pykraft.errors import PykraftError
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.server.node import run_node
from pykraft.server.settings import NodeSettings
from pykraft.toolkit.log.errors import NotALogError
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.comparison.live_comparison import NoAuthTolerantClient
from pykraft.toolkit.migration.comparison.zk_comparison import Compare, UnknownSecrets, missing_operations
from pykraft.toolkit.migration.comparison.znode_differences import harms_only_a_rollback, missing_id, unaccepted
from pykraft.toolkit.migration.findings import Acceptances, finding_id
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.toolkit.migration.progress.status import (
    StatusFacts,
    ZooKeeperFacts,
    finalize_gates,
    has_older_log,
    identifying_offsets,
    is_of_another_log,
)
from pykraft.toolkit.migration.progress.status_facts import missing_writes, status_facts
from pykraft.toolkit.migration.tasks import background_tasks
from pykraft.zookeeper import paths
from pykraft.zookeeper.ops import get_data, require_applied
from pykraft.zookeeper.port import Delete, ZooKeeperPort
from pykraft.zookeeper.znodes import decode_controller

START_TIMEOUT_S: Final = 120.0
NOT_COMPARED_ID: Final = finding_id(Code.NOT_COMPARED, "zookeeper")
"""The id with which an operator finalizes a metadata log that was not compared with ZooKeeper."""


class FinalizeError(PykraftError):
    """A directory is not the data directory of a single controller."""


class FinalizeResult(NamedTuple):
    """The resulting migration `state`, the unmet preconditions, and those of them that the operator has waived."""

    state: ZkMigrationState
    gates: list[str]
    waived: list[str]

    @property
    def is_allowed(self) -> bool:
        return self.gates == self.waived

    @property
    def is_finalized(self) -> bool:
        return self.state is ZkMigrationState.POST_MIGRATION


class Comparison(NamedTuple):
    """Whether the metadata log `is_older` than ZooKeeper, or the `obstacle` that has prevented the comparison.

    `differences` are the znodes that differ from the log, other than by a change that was yet to be written.
    """

    is_older: bool = False
    obstacle: str | None = None
    differences: Sequence[ZkOperation] = ()


async def finalize(
    image: MetadataImage, directory: Path | None, comparison: Comparison, acceptances: Acceptances, *, force: bool
) -> FinalizeResult:
    """Check the preconditions, then finalize the migration in `directory` unless that is None.

    `force` waives only the check for ZooKeeper-mode brokers. Nothing waives a log that is older than ZooKeeper. Raises
    FinalizeError and the errors of `run_node`.
    """
    state = image.zk_migration_state
    if state is ZkMigrationState.POST_MIGRATION:
        return FinalizeResult(state, [], [])
    gates = finalize_gates(image)
    unmet = finalize_gates(image, with_brokers=not force, with_reassignments=not acceptances.accepts(Code.REASSIGNMENT))
    waived = [gate for gate in gates if gate not in unmet]
    if comparison.is_older:
        gates.append(
            "older-log: the metadata log is older than ZooKeeper, and finalizing would lose the later changes, new"
            " topics included. Finalize the newest data directory of this controller instead. If that is lost, roll"
            " back with `pykraft migration rollback`, which keeps what ZooKeeper has"
        )
    elif comparison.obstacle is not None:
        gates.append(
            f"the metadata log was not compared with ZooKeeper, because {comparison.obstacle}. Finalizing an outdated"
            " log loses the later changes: give --zookeeper the controller's zookeeper.connect. If that ZooKeeper is"
            f" gone and you are sure that this is the newest log, give `--accept {NOT_COMPARED_ID}`"
        )
        if acceptances.accepts(NOT_COMPARED_ID):
            waived.append(gates[-1])
    if comparison.differences:
        subjects = list(dict.fromkeys(each.subject for each in comparison.differences))
        gates.append(
            f"ZooKeeper differs from the metadata log in {one_line(some(subjects))}: another program has changed the"
            " znodes, or the controller has dropped a write. Finalizing keeps only the log's values. With the"
            " controller running, `pykraft zk diff` shows both, and you can set a value that you want to keep through"
            f" the Admin API. To give up ZooKeeper's values, give `--accept {missing_id(subjects)}`"
        )
        if not unaccepted([*comparison.differences], acceptances):
            waived.append(gates[-1])
    if gates == waived and directory is not None:
        if renamed := StoredLog.at(directory).renamed_segments:
            raise NotALogError(f"a controller would not load {renamed[0]}: restore the segment's original name")
        await _activate_once(directory, force)
        state = StoredLog.at(directory).image().zk_migration_state
    return FinalizeResult(state, gates, waived)


def compare_directory(zookeeper: ZooKeeperFacts, directory: Path) -> Comparison:
    """Compare the log in a data directory with ZooKeeper, which was read earlier. Raises LogError."""
    properties = read_meta_properties(directory)
    cluster_ids = {zookeeper.cluster_id, None if properties is None else properties.cluster_id} - {None}
    is_older = _is_older_than(zookeeper, *_image_and_epoch_starts(StoredLog.at(directory)))
    return _comparison(zookeeper, is_older=is_older, is_other_cluster=len(cluster_ids) > 1)


async def compare_quorum(zookeeper: ZooKeeperFacts, log: LeadersLog) -> Comparison:
    """Compare the active controller's log with ZooKeeper, which was read earlier. Raises NodeRequestError."""

    async def is_older_now() -> bool:
        image = await log.image()
        before_snapshot = await log.before_snapshot(identifying_offsets(zookeeper), image)
        return _is_older_than(zookeeper, image, log.epoch_starts, before_snapshot)

    if is_older := await is_older_now():
        await log.prove_leader()  # The log of a deposed leader is older too.
        is_older = await is_older_now()
    quorum, _ = await log.read()
    other_id = None if zookeeper.cluster_id is None else await log.other_cluster_id(zookeeper.cluster_id, quorum)
    return _comparison(zookeeper, is_older=is_older, is_other_cluster=other_id is not None)


async def differences_of_quorum(port: ZooKeeperPort, log: LeadersLog) -> list[ZkOperation]:
    """Return what the status finds different between ZooKeeper and the log. Raises NodeRequestError, ZooKeeperError."""
    return (await missing_writes(log, port, await status_facts(log, port, lag_max=0), only_unwritten=False))[0]


async def differences_of_directory(
    port: ZooKeeperPort, zookeeper: ZooKeeperFacts, directory: Path
) -> list[ZkOperation]:
    """Return the differences between ZooKeeper and the log of a stopped controller. Raises LogError, ZooKeeperError.

    A controller may stop before it has written its last changes. So a znode counts only if it also differs from the
    log at the offset in /migration.
    """
    assert zookeeper.migration is not None
    log, closed = StoredLog.at(directory), NoAuthTolerantClient(port)
    images = [log.image()]
    if zookeeper.migration.kraft_metadata_offset < images[0].offset:
        with suppress(LogError):  # The records at that offset may have been deleted.
            images.insert(0, log.image(zookeeper.migration.kraft_metadata_offset))

    async def read(compare: Compare) -> list[ZkOperation]:
        *_, last = (compare(image) for image in images)  # Each call keeps the znodes that have differed in all calls.
        return [each for each in closed.left_out_of(last) if each.ops and not harms_only_a_rollback(each)]

    return await missing_operations(closed.port, read, UnknownSecrets(), 0)


def _comparison(zookeeper: ZooKeeperFacts, *, is_older: bool, is_other_cluster: bool) -> Comparison:
    """Return the result of a comparison, which proves nothing unless ZooKeeper is in dual write with this cluster."""
    stored, holder = zookeeper.migration, zookeeper.controller
    if is_other_cluster:
        return Comparison(obstacle=f"that ZooKeeper belongs to another cluster, {zookeeper.cluster_id}")
    if is_older:
        return Comparison(is_older=True)
    if stored is None or not stored.initial_migration_complete:
        return Comparison(
            obstacle="that ZooKeeper has no offset in /migration, as after a rollback or in a wrong chroot"
        )
    if holder is not None and not holder.is_kraft:
        return Comparison(obstacle=f"broker {holder.broker_id} is the controller there, as after a rollback")
    for path, content in (claim_record.PATH, zookeeper.claim), (refused_logs.PATH, zookeeper.refusal):
        if isinstance(content, Unreadable) and not stored.is_loss_accepted:
            return Comparison(obstacle=f"the znode {path} cannot be read ({content.reason})")
    return Comparison()


def _image_and_epoch_starts(log: StoredLog) -> tuple[MetadataImage, Sequence[EpochStart]]:
    """Return a log's final metadata image, and the first offset and time of each leader epoch. Raises LogError."""
    image, starts = log.image(), list[EpochStart]()
    for logged in log.batches(is_live=True, no_ops="last"):
        header = logged.batch.header
        if not starts or starts[-1].epoch != header.leader_epoch:
            starts.append(EpochStart(header.leader_epoch, header.base_offset, header.max_timestamp_ms))
    return image, starts


def _is_older_than(
    zookeeper: ZooKeeperFacts,
    image: MetadataImage,
    starts: Sequence[EpochStart],
    before_snapshot: Sequence[EpochStart] = (),
) -> bool:
    """Return whether this metadata log lacks changes that are in ZooKeeper. Read ZooKeeper before the log."""
    facts = StatusFacts(
        image=image,
        leader_id=-1,
        voters={},
        zookeeper=zookeeper,
        is_log_behind=zookeeper.is_written_beyond(image) or is_of_another_log(zookeeper, image, starts),
        epoch_starts=starts,
        before_snapshot=before_snapshot,
    )
    return has_older_log(facts)


async def _activate_once(directory: Path, force: bool) -> None:
    """Run the controller of a data directory, without the migration flag, until it is active."""
    properties = read_meta_properties(directory)
    if properties is None:
        raise FinalizeError(f"{directory} has no meta.properties: give the data directory of a controller")
    state = read_quorum_state(directory / METADATA_DIRECTORY)
    if state is not None and len(state.current_voters or ()) > 1:
        raise FinalizeError(
            f"{directory} belongs to one of several voters: restart each without zookeeper.metadata.migration.enable"
        )
    config = ControllerConfig.from_properties({"node.id": str(properties.node_id), FINALIZE_FORCE: str(force).lower()})
    with trio.fail_after(START_TIMEOUT_S):
        async with background_tasks() as nursery:
            await nursery.start(run_node, config, NodeSettings(directory, port=0), lambda event, **fields: None)


async def delete_controller_znode(port: ZooKeeperPort) -> str:
    """Delete /controller if a KRaft controller holds it, and return a line that says what happened."""
    found = await get_data(port, paths.CONTROLLER)
    if found is None:
        return "/controller did not exist"
    holder = decode_controller(found.data)
    if not holder.is_kraft:
        return f"/controller was not deleted: broker {holder.broker_id} is the controller, in ZooKeeper mode"
    ops = [Delete(paths.CONTROLLER, found.stat.version)]
    require_applied("deleting", ops, await port.multi(ops))
    return f"/controller of KRaft controller {holder.broker_id} is deleted"
