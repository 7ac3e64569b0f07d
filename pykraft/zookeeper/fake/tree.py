"""The znodes of the fake ZooKeeper: behaves as ZooKeeper's request processors do, in memory, without IO.

Source: zookeeper-server PrepRequestProcessor (checks and their order), DataTree, PathUtils.
"""

import enum
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network
from typing import Final, NamedTuple

from pykraft.common.java.znode_paths import is_znode_path
from pykraft.zookeeper import acls as zk_acls
from pykraft.zookeeper.acls import ZkAcl, ZkAcls
from pykraft.zookeeper.errors import ZkCode
from pykraft.zookeeper.paths import parent
from pykraft.zookeeper.port import (
    ANY_VERSION,
    OK_RESULT,
    Check,
    ChildrenResult,
    Create,
    DataResult,
    Delete,
    GetData,
    Op,
    OpResult,
    ReadError,
    ReadRequest,
    ReadResult,
    SetData,
    Stat,
)

Identities = Collection[tuple[str, str]]
"""(scheme, id) pairs that a connection authenticated as."""

_SYSTEM_PATHS: Final = ("/", "/zookeeper", "/zookeeper/config", "/zookeeper/quota")


class _Refused(Exception):  # noqa: N818  it never leaves this module
    def __init__(self, code: ZkCode) -> None:
        self.code = code


class EventType(enum.IntEnum):
    """What has happened to a znode, with the numbers of ZooKeeper's watch events."""

    CREATED = 1
    DELETED = 2
    DATA_CHANGED = 3
    CHILDREN_CHANGED = 4


class Event(NamedTuple):
    """A change of a znode. Only a client that `acls` lets read the znode may learn of it."""

    type: EventType
    path: str
    acls: ZkAcls


@dataclass(slots=True)
class Znode:
    """One znode. `creates` counts the children ever created: it numbers the sequential ones.

    `zxid` is the transaction that created the znode. `mzxid` and `pzxid` last changed its data and its children.
    """

    data: bytes | None
    acls: ZkAcls
    zxid: int
    mtime_ms: int
    ephemeral_owner: int = 0
    mzxid: int = 0
    version: int = 0
    creates: int = 0
    children: dict[str, None] = field(default_factory=dict)
    ctime_ms: int = 0
    pzxid: int = 0
    acl_version: int = 0

    def stat(self) -> Stat:
        mzxid, children = self.mzxid or self.zxid, len(self.children)
        versions = self.version, 2 * self.creates - children, self.acl_version
        return Stat(self.zxid, mzxid, self.mtime_ms, *versions, self.ephemeral_owner, children)


_Undo = list[Callable[[], None]]


class Tree:
    """All znodes, and the transaction counter. Each function in `on_commit` gets the events of each transaction."""

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms
        self.zxid = 0
        self.nodes: dict[str, Znode] = {}
        self._ephemerals: dict[str, int] = {}
        """The session of each ephemeral znode."""
        self.on_commit: list[Callable[[Sequence[Event]], None]] = []
        self._events: list[Event] = []
        for path in _SYSTEM_PATHS:
            self.nodes[path] = Znode(b"", zk_acls.WORLD_ALL, 0, 0)
            if path != "/":
                self.nodes[parent(path)].children[path.rpartition("/")[2]] = None
        self.nodes["/zookeeper/config"].acls = (zk_acls.ZkAcl("world", "anyone", zk_acls.PERM_READ),)

    def read(self, request: ReadRequest, identities: Identities) -> ReadResult:
        node = self.nodes.get(request.path)
        if node is None:
            return ReadError(ZkCode.NO_NODE)
        if not is_allowed(node.acls, zk_acls.PERM_READ, identities):
            return ReadError(ZkCode.NO_AUTH)
        if isinstance(request, GetData):
            return DataResult(node.data, node.stat())
        return ChildrenResult(list(node.children))

    def read_acls(self, path: str, identities: Identities) -> ZkAcls | ReadError:
        node = self.nodes.get(path)
        if node is None:
            return ReadError(ZkCode.NO_NODE)
        if not is_allowed(node.acls, zk_acls.PERM_READ | zk_acls.PERM_ADMIN, identities):
            return ReadError(ZkCode.NO_AUTH)
        return node.acls

    def multi(
        self,
        ops: Sequence[Op],
        session_id: int,
        identities: Identities,
        refused: Sequence[str] = (),
        after_each: Callable[[Op, OpResult], None] | None = None,
    ) -> list[OpResult]:
        """Run one transaction. Paths that start with one of `refused` fail with NO_AUTH.

        `after_each` sees the tree right after each operation that succeeds, although a later one may undo it.
        """
        self.zxid += 1
        undo: _Undo = []
        results: list[OpResult] = []
        for op in ops:
            try:
                if refused and op.path.startswith(tuple(refused)):
                    raise _Refused(ZkCode.NO_AUTH)
                results.append(self._apply(op, session_id, identities, undo))
                if after_each is not None:
                    after_each(op, results[-1])
            except _Refused as error:
                for step in reversed(undo):
                    step()
                self._events = []
                failed = [OpResult(ZkCode.OK)] * len(results) + [OpResult(error.code)]
                rest = len(ops) - len(failed)
                return failed + [OpResult(ZkCode.RUNTIME_INCONSISTENCY)] * rest
        self._commit()
        return results

    def set_acls(self, path: str, acls: ZkAcls, version: int, identities: Identities) -> ZkCode:
        """Replace a znode's access list, if that list has this version. No watch fires for that."""
        self.zxid += 1
        try:
            acls, node = _resolved(acls, identities), self._node(path)
            _require(node, zk_acls.PERM_ADMIN, identities)
        except _Refused as error:
            return error.code
        if version not in (ANY_VERSION, node.acl_version):
            return ZkCode.BAD_VERSION
        node.acls, node.acl_version = acls, node.acl_version + 1
        return ZkCode.OK

    def delete_ephemerals(self, session_id: int) -> None:
        """Delete the ephemeral znodes of a session that has ended."""
        if not session_id:
            return
        self.zxid += 1
        for path in [path for path, owner in self._ephemerals.items() if owner == session_id]:
            self._remove(path)
        self._commit()

    def _commit(self) -> None:
        events, self._events = self._events, []
        for notify in self.on_commit:
            notify(events)

    def _apply(self, op: Op, session_id: int, identities: Identities, undo: _Undo) -> OpResult:
        match op:
            case Create():
                return self._create(op, session_id, identities, undo)
            case Delete():
                return self._delete(op, identities, undo)
            case SetData():
                return self._set_data(op, identities, undo)
            case Check():
                node = self._node(op.path)
                _require(node, zk_acls.PERM_READ, identities)
                _require_version(node, op.version)
                return OK_RESULT

    def _node(self, path: str) -> Znode:
        node = self.nodes.get(path)
        if node is None:
            raise _Refused(ZkCode.NO_NODE)
        return node

    def _create(self, op: Create, session_id: int, identities: Identities, undo: _Undo) -> OpResult:
        if "\0" in op.path or not op.path.startswith("/"):
            raise _Refused(ZkCode.BAD_ARGUMENTS)
        acls = _resolved(op.acls if op.acls is not None else zk_acls.WORLD_ALL, identities)
        parent_path = parent(op.path)
        above = self._node(parent_path)
        _require(above, zk_acls.PERM_CREATE, identities)
        path = f"{op.path}{above.creates:010d}" if op.sequential else op.path
        if not is_znode_path(path):
            raise _Refused(ZkCode.BAD_ARGUMENTS)
        if path in self.nodes:
            raise _Refused(ZkCode.NODE_EXISTS)
        if above.ephemeral_owner:
            raise _Refused(ZkCode.NO_CHILDREN_FOR_EPHEMERALS)
        owner = session_id if op.ephemeral else 0
        now_ms, name, pzxid = self._now_ms(), path.rpartition("/")[2], above.pzxid
        node = Znode(op.data, acls, self.zxid, now_ms, ephemeral_owner=owner, ctime_ms=now_ms)
        self._put(path, node)
        above.children[name] = None
        above.creates, above.pzxid = above.creates + 1, self.zxid
        self._events += Event(EventType.CREATED, path, acls), Event(EventType.CHILDREN_CHANGED, parent_path, above.acls)

        def back() -> None:
            self._pop(path)
            del above.children[name]
            above.creates, above.pzxid = above.creates - 1, pzxid

        undo.append(back)
        return OpResult(ZkCode.OK, path=path)

    def _delete(self, op: Delete, identities: Identities, undo: _Undo) -> OpResult:
        if op.path in _SYSTEM_PATHS:
            raise _Refused(ZkCode.BAD_ARGUMENTS)
        above = self._node(parent(op.path))
        _require(above, zk_acls.PERM_DELETE, identities)
        node = self._node(op.path)
        _require_version(node, op.version)
        if node.children:
            raise _Refused(ZkCode.NOT_EMPTY)
        pzxid = above.pzxid
        self._remove(op.path)

        def back() -> None:
            self._put(op.path, node)
            above.pzxid = pzxid
            above.children[op.path.rpartition("/")[2]] = None

        undo.append(back)
        return OK_RESULT

    def _set_data(self, op: SetData, identities: Identities, undo: _Undo) -> OpResult:
        node = self._node(op.path)
        _require(node, zk_acls.PERM_WRITE, identities)
        _require_version(node, op.version)
        before = (node.data, node.version, node.mzxid, node.mtime_ms)

        def back() -> None:
            node.data, node.version, node.mzxid, node.mtime_ms = before

        undo.append(back)
        node.data = op.data
        node.version += 1
        node.mzxid = self.zxid
        node.mtime_ms = self._now_ms()
        self._events.append(Event(EventType.DATA_CHANGED, op.path, node.acls))
        return OpResult(ZkCode.OK, stat=node.stat())

    def _put(self, path: str, node: Znode) -> None:
        self.nodes[path] = node
        if node.ephemeral_owner:
            self._ephemerals[path] = node.ephemeral_owner

    def _pop(self, path: str) -> Znode:
        self._ephemerals.pop(path, None)
        return self.nodes.pop(path)

    def _remove(self, path: str) -> None:
        node, above = self._pop(path), self.nodes[parent_path := parent(path)]
        del above.children[path.rpartition("/")[2]]
        above.pzxid = self.zxid
        self._events.append(Event(EventType.DELETED, path, node.acls))
        self._events.append(Event(EventType.CHILDREN_CHANGED, parent_path, above.acls))


def is_allowed(acls: ZkAcls, perms: int, identities: Identities) -> bool:
    """Return whether an access list gives a connection one of the permissions `perms`."""
    return any(acl.perms & perms and (acl.scheme == "world" or _is_one_of(acl, identities)) for acl in acls)


def _is_one_of(acl: ZkAcl, identities: Identities) -> bool:
    if acl.scheme == "ip":
        with suppress(ValueError):
            network = ip_network(acl.id, strict=False)
            return any(ip_address(name) in network for scheme, name in identities if scheme == "ip")
    return (acl.scheme, acl.id) in identities


def _require(node: Znode, perms: int, identities: Identities) -> None:
    if not is_allowed(node.acls, perms, identities):
        raise _Refused(ZkCode.NO_AUTH)


def _require_version(node: Znode, version: int) -> None:
    if version not in (ANY_VERSION, node.version):
        raise _Refused(ZkCode.BAD_VERSION)


def _resolved(acls: ZkAcls, identities: Identities) -> ZkAcls:
    """Replace the scheme `auth` by the creator's identities, as ZooKeeper does when it stores an access list."""
    resolved: dict[ZkAcl, None] = {}
    for acl in acls:
        if acl.scheme != "auth":
            resolved[acl] = None
        elif logins := sorted(each for each in identities if each[0] != "ip"):
            resolved |= {ZkAcl(scheme, name, acl.perms): None for scheme, name in logins}
        else:
            raise _Refused(ZkCode.INVALID_ACL)
    if not resolved:
        raise _Refused(ZkCode.INVALID_ACL)
    return tuple(resolved)
