"""Dumps a ZooKeeper tree, converts the dump to and from JSON, and loads it into another ZooKeeper.

The JSON maps each path to `{"data": base64 or null, "text": text or null, "version", "ephemeral", "acl", "format"}`
with ACL entries as `[scheme, id, permission bits]`. The format version is in each entry, because readers treat every
top-level key as a path.

Loading restores the counters of sequential znodes. It also restores each znode's version, because Kafka uses the
version of a state znode as the partition epoch.
"""

import enum
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

import msgspec

from pykraft.common.formats import check_format_version
from pykraft.zookeeper import paths
from pykraft.zookeeper.acls import ZkAcls
from pykraft.zookeeper.errors import RequestFailedError, ZkCode
from pykraft.zookeeper.ops import get_children_many, get_data_many, require_applied
from pykraft.zookeeper.port import (
    ANY_VERSION,
    Create,
    DataResult,
    Delete,
    Op,
    ReadError,
    SetData,
    Stat,
    ZooKeeperPort,
    request_bytes,
)
from pykraft.zookeeper.typed import decode_znode
from pykraft.zookeeper.znodes import ZnodeError

FORMAT: Final = 1
"""The format version of raw and of typed dumps."""

OPS_PER_MULTI_MAX: Final = 500
"""The maximum number of operations in one transaction when a dump is loaded into ZooKeeper."""

MULTIS_PER_BATCH_MAX: Final = 64
"""The number of transactions that are built and then pipelined together when a dump is loaded."""

SYSTEM_ROOT: Final = "/zookeeper"
"""ZooKeeper's own znodes, never dumped or loaded."""

SEQUENTIAL_PARENTS: Final = (
    paths.CONFIG_CHANGES,
    paths.ACL_CHANGES_LITERAL,
    paths.ACL_CHANGES_EXTENDED,
    paths.DELEGATION_TOKEN_CHANGES,
    paths.ISR_CHANGE_NOTIFICATION,
    paths.LOG_DIR_EVENT_NOTIFICATION,
)
"""Parents of the sequential znodes that Kafka creates."""

_SEQUENCE: Final = re.compile(r"\d{10}$")


class ZnodeDump(msgspec.Struct, frozen=True, rename={"acls": "acl"}):
    """One znode; `acls` is None when access lists were not read."""

    data: bytes | None
    version: int
    ephemeral: bool
    acls: ZkAcls | None = None


TreeDump = dict[str, ZnodeDump]
"""Maps the path of each znode except the root to its content, with parents before their children."""


class Ephemerals(enum.Enum):
    """How loading treats znodes that were ephemeral (broker registrations, the controller)."""

    SKIP = "skip"
    PERSISTENT = "persistent"
    EPHEMERAL = "ephemeral"


async def dump_tree(
    port: ZooKeeperPort,
    roots: Sequence[str] = ("/",),
    *,
    with_acls: bool = False,
    refused: dict[str, ZkCode] | None = None,
    stats: dict[str, Stat] | None = None,
) -> TreeDump:
    """Read the znodes at and below `roots`, skipping subtrees that are deleted during the read.

    An unreadable znode raises RequestFailedError. If the dict `refused` is given, the znode is skipped instead, and its
    path and error code are stored there. If `stats` is given, it receives each znode's stat.
    """
    tree: TreeDump = {}
    level = await _children(port, ["/"], refused) if "/" in roots else list(roots)
    while level := [path for path in level if not f"{path}/".startswith(f"{SYSTEM_ROOT}/")]:
        acls = await port.read_acls(level) if with_acls else [None] * len(level)
        parents = []
        for path, result, acl in zip(level, await get_data_many(port, level), acls, strict=True):
            if isinstance(result, ReadError):
                _require_gone(path, result, refused)
                continue
            tree[path] = _znode(result, acl)
            if stats is not None:
                stats[path] = result.stat
            if result.stat.num_children:
                parents.append(path)
        level = await _children(port, parents, refused) if parents else []
    return tree


async def _children(port: ZooKeeperPort, parents: Sequence[str], refused: dict[str, ZkCode] | None) -> list[str]:
    found: list[str] = []
    for path, children in zip(parents, await get_children_many(port, parents), strict=True):
        if isinstance(children, ReadError):
            _require_gone(path, children, refused)
        else:
            found.extend(f"{path.rstrip('/')}/{name}" for name in sorted(children.children))
    return found


def subtrees(tree: Mapping[str, ZnodeDump], roots: Iterable[str]) -> TreeDump:
    """Return the znodes at and below `roots`."""
    prefixes = tuple(f"{root}/" for root in roots)
    return {path: node for path, node in tree.items() if f"{path}/".startswith(prefixes)}


def _require_gone(path: str, error: ReadError, refused: dict[str, ZkCode] | None) -> None:
    if error.code is ZkCode.NO_NODE:
        return
    if refused is None:
        raise RequestFailedError(error.code, "reading", path)
    refused[path] = error.code


def _znode(result: DataResult, acls: ZkAcls | ReadError | None) -> ZnodeDump:
    readable = None if isinstance(acls, ReadError) else acls
    return ZnodeDump(result.data, result.stat.version, result.stat.ephemeral_owner != 0, readable)


def tree_to_json(tree: Mapping[str, ZnodeDump]) -> bytes:
    """Serialize a ZooKeeper tree, without decoding its data, as one line of JSON sorted by path."""
    return msgspec.json.encode(
        {
            path: msgspec.to_builtins(tree[path]) | {"text": _text(tree[path].data), "format": FORMAT}
            for path in sorted(tree)
        }
    )


def typed_line(path: str, node: ZnodeDump) -> dict[str, object]:
    """Build a znode's entry for a decoded ("typed") dump. If decoding fails, the entry has the error and raw text."""
    line: dict[str, object] = {"path": path, "version": node.version, "ephemeral": node.ephemeral}
    try:
        line["kind"], line["value"] = decode_znode(path, node.data)
    except ZnodeError as error:
        line |= {
            "error": error.reason,
            "text": None if node.data is None else node.data.decode(errors="backslashreplace"),
        }
    return line | {"format": FORMAT}


def _text(data: bytes | None) -> str | None:
    if data is None:
        return None
    try:
        return data.decode()
    except UnicodeDecodeError:
        return None


class _Versioned(msgspec.Struct):
    format: object = None


def tree_from_json(content: bytes, source: str) -> TreeDump:
    """Read a raw dump from the file named `source`. Raises FormatVersionError, and ZnodeError for invalid content."""
    try:
        for entry in msgspec.json.decode(content, type=dict[str, _Versioned]).values():
            check_format_version(entry.format, FORMAT, source)
        tree = msgspec.json.decode(content, type=TreeDump)
    except msgspec.DecodeError as error:
        raise ZnodeError(
            source, f"is not a raw ZooKeeper dump ({error})", "write one with `pykraft zk dump --raw`"
        ) from None
    return dict(sorted(tree.items()))


async def load_tree(
    port: ZooKeeperPort, tree: Mapping[str, ZnodeDump], *, ephemerals: Ephemerals = Ephemerals.SKIP
) -> None:
    """Create the znodes of `tree`; none of them may exist yet. It is not one transaction.

    By default, ephemeral znodes are skipped. Raises RequestFailedError naming the first znode that could not be
    created.
    """
    batch: list[list[Op]] = []
    for ops in _packed(_load_ops(tree, ephemerals), port.request_bytes_max, port.session.chroot):
        batch.append(ops)
        if len(batch) == MULTIS_PER_BATCH_MAX:
            await _apply(port, batch)
            batch = []
    await _apply(port, batch)


async def _apply(port: ZooKeeperPort, multis: list[list[Op]]) -> None:
    for ops, outcome in zip(multis, await port.multi_pipelined(multis), strict=True):
        if isinstance(outcome, Exception):
            raise outcome
        require_applied("loading", ops, outcome)


def _packed(ops: Iterable[Op], request_bytes_max: int, chroot: str) -> Iterator[list[Op]]:
    """Split a stream of operations into transactions of limited length and size."""
    packed: list[Op] = []
    size = 0
    for op in ops:
        op_bytes = request_bytes([op], chroot)
        if packed and (len(packed) == OPS_PER_MULTI_MAX or size + op_bytes > request_bytes_max):
            yield packed
            packed, size = [], 0
        packed.append(op)
        size += op_bytes
    if packed:
        yield packed


def _load_ops(tree: Mapping[str, ZnodeDump], ephemerals: Ephemerals) -> Iterator[Op]:
    for path in sorted(tree):
        node = tree[path]
        if node.ephemeral and ephemerals is Ephemerals.SKIP:
            continue
        ephemeral = node.ephemeral and ephemerals is Ephemerals.EPHEMERAL
        if node.version == 0:
            yield Create(path, node.data, ephemeral=ephemeral, acls=node.acls)
        else:
            yield Create(path, None, ephemeral=ephemeral, acls=node.acls)
            for version in range(node.version - 1):
                yield SetData(path, None, version)
            yield SetData(path, node.data, node.version - 1)
    for parent in SEQUENTIAL_PARENTS:
        yield from _advance_counter(tree, parent)


def _advance_counter(tree: Mapping[str, ZnodeDump], parent: str) -> Iterator[Op]:
    """Yield dummy creates and deletes that move the sequence counter of `parent` past its children in the dump.

    ZooKeeper counts creations, and the dump has fewer children than were ever created.
    """
    children = [path for path in tree if paths.parent(path) == parent]
    numbers = [int(match[0]) for path in children if (match := _SEQUENCE.search(path))]
    filler = f"{parent}/filler"
    for _ in range(max(numbers, default=-1) + 1 - len(children)):
        yield Create(filler)
        yield Delete(filler, ANY_VERSION)
