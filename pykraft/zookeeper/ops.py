"""Helpers that read, write and create znodes through a `ZooKeeperPort` client."""

from collections.abc import Iterable, Sequence
from typing import Final

from pykraft.zookeeper import paths
from pykraft.zookeeper.acls import CREATOR_ALL, ZkAcls, is_protected
from pykraft.zookeeper.errors import RequestFailedError, ZkCode
from pykraft.zookeeper.port import (
    ChildrenResult,
    Create,
    DataResult,
    GetChildren,
    GetData,
    Op,
    OpResult,
    ReadError,
    SetData,
    ZooKeeperPort,
    failed_index,
)

MAKE_PATH_ATTEMPTS_MAX: Final = 5
"""How often `ensure_paths` may fail without progress, for example because other clients delete the same znodes."""


async def get_data_many(port: ZooKeeperPort, wanted: Sequence[str]) -> list[DataResult | ReadError]:
    """Read several znodes, and return the data or the error of each, in the order of `wanted`."""
    results = await port.read_many([GetData(path) for path in wanted])
    return [result for result in results if not isinstance(result, ChildrenResult)]


async def get_children_many(port: ZooKeeperPort, wanted: Sequence[str]) -> list[ChildrenResult | ReadError]:
    """Names of the children of each path, in order."""
    results = await port.read_many([GetChildren(path) for path in wanted])
    return [result for result in results if not isinstance(result, DataResult)]


async def get_data(port: ZooKeeperPort, path: str) -> DataResult | None:
    """Data of a znode, None when there is no such znode. Raises RequestFailedError for other responses."""
    (result,) = await get_data_many(port, [path])
    return data_or_none(result, path)


def data_or_none(result: DataResult | ReadError, path: str) -> DataResult | None:
    """Return a read's data, or None if the znode does not exist. Raises RequestFailedError for other errors."""
    if isinstance(result, DataResult):
        return result
    if result.code is ZkCode.NO_NODE:
        return None
    raise RequestFailedError(result.code, "reading", path)


async def get_children(port: ZooKeeperPort, path: str) -> list[str] | None:
    """Names of a znode's children, None when there is no such znode. Raises RequestFailedError."""
    (result,) = await get_children_many(port, [path])
    if isinstance(result, ChildrenResult):
        return result.children
    if result.code is ZkCode.NO_NODE:
        return None
    raise RequestFailedError(result.code, "reading the children of", path)


async def protection_of_brokers(port: ZooKeeperPort) -> ZkAcls | None:
    """Return the access list of /brokers, or None if that znode is missing or open to everyone.

    The result is CREATOR_ALL if this client may not even read the list. Raises ZooKeeperError.
    """
    (found,) = await port.read_acls([paths.BROKERS])
    if isinstance(found, ReadError):
        return None if found.code is ZkCode.NO_NODE else CREATOR_ALL
    return found if is_protected(found) else None


def require_applied(doing: str, ops: Sequence[Op], results: Sequence[OpResult]) -> None:
    """Raise RequestFailedError, naming the failed operation, unless the multi was applied."""
    index = failed_index(results)
    if index is not None:
        raise RequestFailedError(results[index].code, doing, ops[index].path)


async def set_data(port: ZooKeeperPort, path: str, data: bytes | None, version: int) -> int:
    """Replace the data and return the new version. Raises RequestFailedError (NO_NODE, BAD_VERSION, NO_AUTH)."""
    ops = [SetData(path, data, version)]
    results = await port.multi(ops)
    require_applied("writing", ops, results)
    stat = results[0].stat
    assert stat is not None
    return stat.version


async def ensure_paths(port: ZooKeeperPort, wanted: Iterable[str]) -> None:
    """Create the missing znodes among `wanted` and their ancestors, without data. Raises RequestFailedError."""
    all_paths = sorted({part for path in wanted for part in (*paths.ancestors(path), path)})
    failures, fewest_missing = 0, len(all_paths) + 1
    while failures < MAKE_PATH_ATTEMPTS_MAX:
        results = await get_data_many(port, all_paths)
        missing: list[Op] = [
            Create(path)
            for path, result in zip(all_paths, results, strict=True)
            if isinstance(result, ReadError) and result.code is ZkCode.NO_NODE
        ]
        if not missing:
            return
        outcome = await port.multi(missing)
        index = failed_index(outcome)
        if index is None:
            return
        if outcome[index].code not in (ZkCode.NODE_EXISTS, ZkCode.NO_NODE):
            break
        # A starting broker creates the same paths one by one, and so can cause one failure for each.
        failures = 1 if len(missing) < fewest_missing else failures + 1
        fewest_missing = min(fewest_missing, len(missing))
    require_applied("creating", missing, outcome)


async def make_path(port: ZooKeeperPort, path: str, data: bytes | None, *, acls: ZkAcls | None = None) -> None:
    """Create a znode and its missing ancestors. Raises RequestFailedError (NODE_EXISTS, NO_AUTH …)."""
    ops = [Create(path, data, acls=acls)]
    results = await port.multi(ops)
    if results[0].code is ZkCode.NO_NODE:
        await ensure_paths(port, [paths.parent(path)])
        results = await port.multi(ops)
    require_applied("creating", ops, results)
