"""Reads and writes the znodes by which a leader knows that its log is older than ZooKeeper."""

from __future__ import annotations

from contextlib import suppress

from pykraft.controller.activation import no_op_record
from pykraft.migration import refused_logs
from pykraft.migration.refused_logs import RefusedLogs, Stored, Unreadable
from pykraft.server.services import MetadataWriter
from pykraft.zookeeper import znodes
from pykraft.zookeeper.errors import ZkCode
from pykraft.zookeeper.ops import require_applied
from pykraft.zookeeper.port import ANY_VERSION, Create, DataResult, Delete, Op, ReadError, SetData, ZooKeeperPort


def stored_refusal(found: DataResult | ReadError) -> Stored:
    """Return the content of the znode of refused logs, given the result of reading it."""
    if isinstance(found, DataResult):
        return refused_logs.decode(found.data)
    return None if found.code is ZkCode.NO_NODE else Unreadable(f"ZooKeeper responds with {found.code.name}")


def last_claim(found: DataResult | ReadError) -> znodes.Controller | None:
    """Return the content of `/controller`, if it can be read. The claim reports a problem with that znode."""
    if isinstance(found, DataResult):
        with suppress(znodes.ZnodeError):
            return znodes.decode_controller(found.data)
    return None


async def confirm_leadership(writer: MetadataWriter) -> None:
    """Commit a record, which shows that no successor of this leader has written ZooKeeper so far. Raises ApiError.

    A deposed leader finds a later epoch in ZooKeeper, just as the leader of a restored log does. It must neither refuse
    its log, which is that of its successor, nor replace the successor's claim.
    """
    await writer.write(no_op_record)


async def replace_refusal(port: ZooKeeperPort, content: RefusedLogs | None) -> None:
    """Create or overwrite the znode of refused logs, or delete it if `content` is None. Raises ZooKeeperError."""
    path = refused_logs.PATH
    ops: list[Op] = [Delete(path, ANY_VERSION) if content is None else SetData(path, content.encode(), ANY_VERSION)]
    results = await port.multi(ops)
    if results[0].code is ZkCode.NO_NODE:
        if content is None:
            return
        ops = [Create(path, content.encode())]
        results = await port.multi(ops)
    require_applied("writing", ops, results)
