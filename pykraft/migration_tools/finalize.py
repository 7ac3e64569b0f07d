"""Finalizes the migration of a stopped pykraft controller, and deletes /controller afterwards.

As in Apache Kafka, a controller that becomes active without zookeeper.metadata.migration.enable writes POST_MIGRATION.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

import trio

from pykraft.controller.activation import FINALIZE_FORCE
from pykraft.controller.configs.controller_config import ControllerConfig
from pykraft.errors import PykraftError
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import ZkMigrationState
from pykraft.log.meta_properties import read_meta_properties
from pykraft.log.quorum_state import read_quorum_state
from pykraft.log_tools.reader import StoredLog
from pykraft.migration.preconditions import log_behind_zookeeper
from pykraft.migration.refused_logs import EpochStart
from pykraft.migration_tools.status import StatusFacts, ZooKeeperFacts, finalize_gates, has_older_log, is_of_another_log
from pykraft.migration_tools.tasks import background_tasks
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.server.node import run_node
from pykraft.server.settings import NodeSettings
from pykraft.zookeeper import paths
from pykraft.zookeeper.ops import get_data, require_applied
from pykraft.zookeeper.port import Delete, ZooKeeperPort
from pykraft.zookeeper.znodes import decode_controller

START_TIMEOUT_S: Final = 120.0


class FinalizeError(PykraftError):
    """A directory is not the data directory of a single controller."""


class FinalizeResult(NamedTuple):
    """The resulting migration `state`, the unmet preconditions, and whether finalizing is allowed."""

    state: ZkMigrationState
    gates: list[str]
    is_allowed: bool

    @property
    def is_finalized(self) -> bool:
        return self.state is ZkMigrationState.POST_MIGRATION


async def finalize(
    image: MetadataImage, directory: Path | None, *, force: bool = False, is_older_log: bool = False
) -> FinalizeResult:
    """Check the preconditions in `image`, then finalize the migration in `directory` unless that is None.

    `force` ignores unmet preconditions in the state MIGRATION, but never a log that is older than ZooKeeper. Raises
    FinalizeError and the errors of `run_node`.
    """
    state = image.zk_migration_state
    gates = [] if state is ZkMigrationState.POST_MIGRATION else finalize_gates(image)
    if is_older_log:
        gates.append(
            "older-log: the metadata log is older than ZooKeeper, and finalizing would lose the later changes, new"
            " topics included: see `pykraft migration status`"
        )
    is_allowed = not gates or (force and state is ZkMigrationState.MIGRATION and not is_older_log)
    if is_allowed and directory is not None and state is ZkMigrationState.MIGRATION:
        await _activate_once(directory, force)
        state = StoredLog.at(directory).image().zk_migration_state
    return FinalizeResult(state, gates, is_allowed)


def image_and_epoch_starts(log: StoredLog) -> tuple[MetadataImage, Sequence[EpochStart]]:
    """Return a log's final metadata image, and the first offset and time of each leader epoch. Raises LogError."""
    image, starts = log.image(), list[EpochStart]()
    for logged in log.batches(is_live=True, no_ops="last"):
        header = logged.batch.header
        if not starts or starts[-1].epoch != header.leader_epoch:
            starts.append(EpochStart(header.leader_epoch, header.base_offset, header.max_timestamp_ms))
    return image, starts


def is_older_than(
    zookeeper: ZooKeeperFacts,
    image: MetadataImage,
    starts: Sequence[EpochStart],
    before_snapshot: Sequence[EpochStart] = (),
) -> bool:
    """Return whether this metadata log lacks changes that are in ZooKeeper. Read ZooKeeper before the log."""
    stored = zookeeper.migration
    is_behind = stored is not None and log_behind_zookeeper(image, stored) is not None
    facts = StatusFacts(
        image=image,
        leader_id=-1,
        voters={},
        zookeeper=zookeeper,
        is_log_behind=is_behind or is_of_another_log(zookeeper, image, starts),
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
