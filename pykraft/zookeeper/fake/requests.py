"""Answers the requests of one connection to the in-memory ZooKeeper, without IO. The caller holds the tree's lock.

Source: zookeeper-server FinalRequestProcessor, PrepRequestProcessor and DigestAuthenticationProvider (3.8.4).
"""

import hashlib
import logging
from base64 import b64encode
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from ipaddress import IPv4Network
from typing import Final
from zlib import crc32

from pykraft.zookeeper.acls import PERM_ADMIN, PERM_READ, ZkAcl, ZkAcls
from pykraft.zookeeper.errors import ZkCode
from pykraft.zookeeper.fake import wire
from pykraft.zookeeper.fake.tree import Event, Tree, Znode, is_allowed
from pykraft.zookeeper.fake.watches import Kind, Mode, Watches
from pykraft.zookeeper.fake.wire import INT, MULTI_END, MULTI_HEADER, REPLY_HEADER, OpCode, Request
from pykraft.zookeeper.jute import EPHEMERAL_FLAG, ERROR, SEQUENTIAL_FLAG
from pykraft.zookeeper.port import Check, Create, Delete, Op, OpResult, SetData, failed_index

log = logging.getLogger(__name__)

LOGINS_MAX: Final = 100
MULTI_READ_BYTES_MAX: Final = 64 * 2**20
_EVENT_HEADER: Final = REPLY_HEADER.pack(-1, -1, ZkCode.OK)
_SYNC_CONNECTED: Final = 3
_CONTAINER_FLAG: Final = 4
_TTL_FLAGS: Final = 5, 6
_WITH_STAT: Final = OpCode.CREATE2, OpCode.CREATE_CONTAINER


class _RefusedError(Exception):
    def __init__(self, code: ZkCode) -> None:
        self.code = code


class _Container(Create, frozen=True, gc=False):
    """The creation of a container. It is stored as a persistent znode: ZooKeeper promises no time for its removal."""


class Requests:
    """The logins and watches of one connection, which belongs to the session `session_id`.

    `send` gets each response and each watch event, in the order in which the client must see them.
    """

    def __init__(self, tree: Tree, session_id: int, host: str, send: Callable[[bytes], None]) -> None:
        self._tree, self._session_id, self._send = tree, session_id, send
        self._identities = {("ip", host): None}
        self._watches = Watches()

    @property
    def has_watches(self) -> bool:
        return bool(self._watches)

    def answer(self, xid: int, code: OpCode, request: Request) -> ZkCode:
        """Respond to a request, and return its result. Raises ValueError for a malformed request."""
        try:
            result, body = ZkCode.OK, _HANDLERS.get(code, partial(_unimplemented, code.name))(self, request)
        except _RefusedError as error:
            result, body = error.code, b""
        self._send(REPLY_HEADER.pack(xid, 0 if code is OpCode.AUTH else self._tree.zxid, result) + body)
        return result

    def notify(self, events: Iterable[Event]) -> None:
        """Send the events of a transaction that this connection watches."""
        self._send_events(self._watches.fire(events))

    def _send_events(self, events: Iterable[Event]) -> None:
        for kind, path, acls in events:
            if is_allowed(acls, PERM_READ, self._identities):
                self._send(_EVENT_HEADER + INT.pack(kind) + INT.pack(_SYNC_CONNECTED) + wire.string(path))

    # -- reads -------------------------------------------------------------------------------------------------------

    def _readable(self, path: str, perms: int = PERM_READ) -> Znode:
        if (node := self._tree.nodes.get(path)) is None:
            raise _RefusedError(ZkCode.NO_NODE)
        if not is_allowed(node.acls, perms, self._identities):
            raise _RefusedError(ZkCode.NO_AUTH)
        return node

    def _watched(self, request: Request, kind: Kind, *, may_be_absent: bool = False) -> Znode:
        path, wants_watch = request.string(), request.boolean()
        if wants_watch and may_be_absent and path not in self._tree.nodes:
            self._watches.add(path, kind)
        node = self._readable(path)
        if wants_watch:
            self._watches.add(path, kind)
        return node

    def exists(self, request: Request) -> bytes:
        return wire.stat(self._watched(request, Kind.DATA, may_be_absent=True))

    def get_data(self, request: Request) -> bytes:
        node = self._watched(request, Kind.DATA)
        return wire.buffer(node.data) + wire.stat(node)

    def get_children(self, request: Request, *, with_stat: bool = False) -> bytes:
        node = self._watched(request, Kind.CHILDREN)
        # ZooKeeper keeps a hash set, so a client that relies on an order has to fail here too.
        names = sorted(node.children, key=lambda name: crc32(name.encode()))
        return wire.strings(names) + (wire.stat(node) if with_stat else b"")

    def get_acl(self, request: Request) -> bytes:
        node = self._readable(request.string(), PERM_READ | PERM_ADMIN)
        is_admin = is_allowed(node.acls, PERM_ADMIN, self._identities)
        return wire.acl_list(node.acls if is_admin else tuple(map(_without_digest, node.acls))) + wire.stat(node)

    def multi_read(self, request: Request) -> bytes:
        parts, size = [], 0
        for code in request.operations():
            if code not in (OpCode.GET_DATA, OpCode.GET_CHILDREN):
                raise ValueError(f"a multiRead cannot have the operation {code.name}")
            try:
                parts.append(MULTI_HEADER.pack(code, False, ZkCode.OK) + _HANDLERS[code](self, request))
            except _RefusedError as error:
                parts.append(_failed(error.code))
            if (size := size + len(parts[-1])) > MULTI_READ_BYTES_MAX:
                raise ValueError(f"the response to a multiRead may have at most {MULTI_READ_BYTES_MAX:,} bytes")
        return b"".join(parts) + MULTI_END

    def get_ephemerals(self, request: Request) -> bytes:
        prefix, nodes = request.string(), self._tree.nodes.items()
        return wire.strings(
            [path for path, node in nodes if node.ephemeral_owner == self._session_id and path.startswith(prefix)]
        )

    def count_descendants(self, request: Request) -> bytes:
        self._readable(path := request.string())
        prefix = f"{path.rstrip('/')}/"
        return INT.pack(sum(other.startswith(prefix) and other != path for other in self._tree.nodes))

    # -- writes ------------------------------------------------------------------------------------------------------

    def write(self, request: Request, code: OpCode) -> bytes:
        results, bodies = self._commit([op := _operation(code, request)])
        if results[0].code is not ZkCode.OK:
            raise _RefusedError(results[0].code)
        with_stat = code in _WITH_STAT and not isinstance(op, _Container)
        return bodies[0] + (wire.stat(self._tree.nodes[results[0].path or ""]) if with_stat else b"")

    def multi(self, request: Request) -> bytes:
        ops = [_operation(code, request) for code in request.operations()]
        results, bodies = self._commit(ops)
        if failed_index(results) is not None:
            return b"".join(_failed(each.code) for each in results) + MULTI_END
        headers = (MULTI_HEADER.pack(_CODES.get(type(op), OpCode.CREATE2), False, ZkCode.OK) for op in ops)
        return b"".join(map(bytes.__add__, headers, bodies, strict=True)) + MULTI_END

    def _commit(self, ops: list[Op]) -> tuple[list[OpResult], list[bytes]]:
        bodies: list[bytes] = []

        def encode(op: Op, result: OpResult) -> None:
            stat = wire.stat(self._tree.nodes[result.path or op.path]) if isinstance(op, SetData | _Container) else b""
            bodies.append((b"" if result.path is None else wire.string(result.path)) + stat)

        return self._tree.multi(ops, self._session_id, self._identities, after_each=encode), bodies

    def set_acl(self, request: Request) -> bytes:
        path, acls, version = request.string(), _valid(request.acls()), request.integer()
        if (code := self._tree.set_acls(path, acls, version, self._identities)) is not ZkCode.OK:
            raise _RefusedError(code)
        return wire.stat(self._tree.nodes[path])

    # -- the connection ----------------------------------------------------------------------------------------------

    def log_in(self, request: Request) -> bytes:
        _, scheme, secret = request.integer(), request.string(), request.buffer() or b""
        if scheme == "digest" and len(self._identities) <= LOGINS_MAX:
            digest = b64encode(hashlib.sha1(secret, usedforsecurity=False).digest())
            self._identities["digest", (secret.partition(b":")[0] + b":" + digest).decode(errors="replace")] = None
        elif scheme != "ip":
            raise _RefusedError(ZkCode.AUTH_FAILED)
        return b""

    def who_am_i(self, request: Request) -> bytes:
        users = [(scheme, name.partition(":")[0]) for scheme, name in self._identities]
        return wire.vector([wire.string(scheme) + wire.string(user) for scheme, user in users])

    def set_watches(self, request: Request, *, has_persistent: bool = False) -> bytes:
        (seen_zxid,), paths = request.numbers("q"), partial(request.vector, request.string)
        data, absent, children = paths(), paths(), paths()
        self._send_events(self._watches.restore(self._tree, seen_zxid, data, absent, children))
        for mode in (Mode.PERSISTENT, Mode.RECURSIVE) if has_persistent else ():
            for path in paths():
                self._watches.add(path, Kind.DATA | Kind.CHILDREN, mode)
        return b""

    def add_watch(self, request: Request) -> bytes:
        path, mode = request.string(), request.integer()
        if mode not in (Mode.PERSISTENT, Mode.RECURSIVE):
            raise _RefusedError(ZkCode.BAD_ARGUMENTS)
        self._watches.add(path, Kind.DATA | Kind.CHILDREN, Mode(mode))
        return INT.pack(ZkCode.OK)

    def check_watches(self, request: Request, *, removes: bool = False) -> bytes:
        path, kinds = request.string(), Kind(request.integer() & 3)
        if not (self._watches.remove if removes else self._watches.has)(path, kinds):
            raise _RefusedError(ZkCode.NO_WATCHER)
        return b""


_CODES: Final = {Create: OpCode.CREATE, Delete: OpCode.DELETE, SetData: OpCode.SET_DATA, Check: OpCode.CHECK}
_HANDLERS: Final[Mapping[OpCode, Callable[[Requests, Request], bytes]]] = {
    OpCode.PING: lambda *_: b"",
    OpCode.CLOSE_SESSION: lambda *_: b"",
    OpCode.SYNC: lambda _, request: wire.string(request.string()),
    OpCode.EXISTS: Requests.exists,
    OpCode.GET_DATA: Requests.get_data,
    OpCode.GET_CHILDREN: Requests.get_children,
    OpCode.GET_CHILDREN2: partial(Requests.get_children, with_stat=True),
    OpCode.GET_ACL: Requests.get_acl,
    OpCode.MULTI_READ: Requests.multi_read,
    OpCode.GET_EPHEMERALS: Requests.get_ephemerals,
    OpCode.GET_ALL_CHILDREN_NUMBER: Requests.count_descendants,
    **{code: partial(Requests.write, code=code) for code in (*_CODES.values(), *_WITH_STAT)},
    OpCode.MULTI: Requests.multi,
    OpCode.SET_ACL: Requests.set_acl,
    OpCode.AUTH: Requests.log_in,
    OpCode.WHO_AM_I: Requests.who_am_i,
    OpCode.SET_WATCHES: Requests.set_watches,
    OpCode.SET_WATCHES2: partial(Requests.set_watches, has_persistent=True),
    OpCode.ADD_WATCH: Requests.add_watch,
    OpCode.CHECK_WATCHES: Requests.check_watches,
    OpCode.REMOVE_WATCHES: partial(Requests.check_watches, removes=True),
}


def _unimplemented(what: str, *_: object) -> bytes:
    log.warning("The in-memory ZooKeeper does not implement %s: leave out simulated=True.", what)
    raise _RefusedError(ZkCode.UNIMPLEMENTED)


def _operation(code: OpCode, request: Request) -> Op:
    path = request.string()
    match code:
        case OpCode.CREATE | OpCode.CREATE2 | OpCode.CREATE_CONTAINER | OpCode.CREATE_TTL:
            data, acls, flags = request.buffer(), _valid(request.acls()), request.integer()
            if flags in _TTL_FLAGS:
                _unimplemented("TTL znodes")
            if flags == _CONTAINER_FLAG:
                return _Container(path, data, acls=acls)
            if flags & ~(EPHEMERAL_FLAG | SEQUENTIAL_FLAG):
                raise _RefusedError(ZkCode.BAD_ARGUMENTS)
            return Create(path, data, bool(flags & EPHEMERAL_FLAG), bool(flags & SEQUENTIAL_FLAG), acls)
        case OpCode.SET_DATA:
            return SetData(path, request.buffer(), request.integer())
        case OpCode.DELETE:
            return Delete(path, request.integer())
        case OpCode.CHECK:
            return Check(path, request.integer())
    raise ValueError(f"a multi cannot have the operation {code.name}")


def _failed(code: ZkCode) -> bytes:
    return MULTI_HEADER.pack(ERROR, False, code) + INT.pack(code)


def _valid(acls: ZkAcls) -> ZkAcls:
    """Return the access list if all its entries are valid, and otherwise an empty one, which the tree rejects."""
    return acls if all(map(_is_valid, acls)) else ()


def _is_valid(acl: ZkAcl) -> bool:
    if acl.scheme == "ip":
        with suppress(ValueError):
            return IPv4Network(acl.id, strict=False) is not None
    is_digest = acl.scheme == "digest" and len(acl.id.rstrip(":").split(":")) == 2
    return is_digest or acl.scheme == "auth" or (acl.scheme, acl.id) == ("world", "anyone")


def _without_digest(acl: ZkAcl) -> ZkAcl:
    return ZkAcl(acl.scheme, f"{acl.id.partition(':')[0]}:x", acl.perms) if acl.scheme == "digest" else acl
