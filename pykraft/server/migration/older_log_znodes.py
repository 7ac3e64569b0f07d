"""Reads and writes the znodes that let a leader detect that its metadata log is older than ZooKeeper's state."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from pykraft.core.controller.activation import no_op_record
from pykraft.core.migration import claim_record, events, refused_logs
from pykraft.core.migration.refused_logs import RefusedLogs, Unreadable
from pykraft.core.migration.states import ZkMigrationLeadershipState
from pykraft.server.services import MetadataWriter
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.errors import ZkCode
from pykraft.zookeeper.ops import get_data, require_applied
from pykraft.zookeeper.port import ANY_VERSION, Create, DataResult, Delete, Op, ReadError, SetData, ZooKeeperPort

GUARD_PATHS: Final = (paths.CONTROLLER, refused_logs.PATH, claim_record.PATH)
"""The znodes that are read together with `/migration`, to detect a metadata log older than ZooKeeper's state."""


async def first_read(
    port: ZooKeeperPort, job: int, migration: ZkMigrationLeadershipState, found: Sequence[DataResult | ReadError]
) -> events.MigrationStateRead:
    """Build the migration driver's `MigrationStateRead` event from `/migration` and the znodes read with it.

    `found` has one read result for each of GUARD_PATHS. Raises ZooKeeperError, ZnodeError.
    """
    controller, refusals, recorded = found
    holder, written_after_claim_ms = None, 0
    if isinstance(controller, DataResult):
        with suppress(znodes.ZnodeError):  # The claim reports a problem with that znode.
            holder = znodes.decode_controller(controller.data)
        written_after_claim_ms = migration.last_updated_time_ms - controller.stat.mtime_ms
    record = await record_of_last_claim(port, recorded, holder)
    return events.MigrationStateRead(job, migration, holder, stored_refusal(refusals), record, written_after_claim_ms)


async def record_of_last_claim(
    port: ZooKeeperPort, found: DataResult | ReadError, holder: znodes.Controller | None
) -> claim_record.Stored:
    """Decode the znode that records which metadata log claimed the controller role in ZooKeeper.

    Returns None if the znode is missing, or if the role has been claimed again since. Raises ZooKeeperError.
    """
    record = stored_claim_record(found)
    if not isinstance(record, claim_record.ClaimRecord):
        return record
    zk_epoch = await _zk_controller_epoch(port) if holder is None else None
    return record if record.is_of_last_claim(holder, zk_epoch) else None


def stored_refusal(found: DataResult | ReadError) -> refused_logs.Stored:
    """Decode the znode that lists the metadata logs barred from migrating because ZooKeeper has newer metadata.

    Returns None if the znode is missing, and `Unreadable` for another read error.
    """
    return _content(found, refused_logs.decode)


def stored_claim_record(found: DataResult | ReadError) -> claim_record.Stored:
    """Decode the znode that identifies the metadata log of the controller that last took over in ZooKeeper.

    Returns None if the znode is missing, and `Unreadable` for another read error.
    """
    return _content(found, claim_record.decode)


def _content[T](found: DataResult | ReadError, decode: Callable[[bytes | None], T]) -> T | Unreadable | None:
    if isinstance(found, DataResult):
        return decode(found.data)
    return None if found.code is ZkCode.NO_NODE else Unreadable(f"ZooKeeper responds with {found.code.name}")


async def _zk_controller_epoch(port: ZooKeeperPort) -> int | None:
    found = await get_data(port, paths.CONTROLLER_EPOCH)
    return None if found is None else znodes.decode_controller_epoch(found.data)


async def confirm_leadership(writer: MetadataWriter) -> None:
    """Confirm that this node is still the quorum leader by committing a NoOp record. Raises ApiError.

    A later epoch in ZooKeeper can mean that the log was restored from an older copy, or that this leader was deposed. A
    deposed leader must neither mark the log as outdated, since its successor shares that log, nor replace the successor
    as the controller in ZooKeeper.
    """
    await writer.write(no_op_record)


async def replace_refusal(port: ZooKeeperPort, content: RefusedLogs | None) -> None:
    """Write the znode that lists the metadata logs whose migration was refused, or delete it if `content` is None.

    Raises ZooKeeperError.
    """
    path = refused_logs.PATH
    ops: list[Op] = [Delete(path, ANY_VERSION) if content is None else SetData(path, content.encode(), ANY_VERSION)]
    results = await port.multi(ops)
    if results[0].code is ZkCode.NO_NODE:
        if content is None:
            return
        ops = [Create(path, content.encode())]
        results = await port.multi(ops)
    require_applied("writing", ops, results)
