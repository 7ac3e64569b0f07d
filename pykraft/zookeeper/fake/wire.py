"""The server's direction of ZooKeeper's wire format: reads requests, and writes responses and watch events.

`pykraft.zookeeper.jute` has the client's direction. Source: zookeeper-jute zookeeper.jute, zookeeper-server ZooDefs.
"""

import enum
import struct
from collections.abc import Callable, Collection, Iterator
from typing import Any, Final

from pykraft.zookeeper.acls import ZkAcl, ZkAcls
from pykraft.zookeeper.fake.tree import Znode

INT: Final = struct.Struct("!i")
REPLY_HEADER: Final = struct.Struct("!iqi")
"""The request's xid, the last zxid, and the result code."""
MULTI_HEADER: Final = struct.Struct("!i?i")
"""The type of an operation, whether this header ends the list, and the result code."""
MULTI_END: Final = MULTI_HEADER.pack(-1, True, -1)
_STAT: Final = struct.Struct("!qqqqiiiqiiq")


class OpCode(enum.IntEnum):
    """The requests of ZooKeeper 3.8 that a client can send."""

    CLOSE_SESSION = -11
    CREATE = 1
    DELETE = 2
    EXISTS = 3
    GET_DATA = 4
    SET_DATA = 5
    GET_ACL = 6
    SET_ACL = 7
    GET_CHILDREN = 8
    SYNC = 9
    PING = 11
    GET_CHILDREN2 = 12
    CHECK = 13
    MULTI = 14
    CREATE2 = 15
    RECONFIG = 16
    CHECK_WATCHES = 17
    REMOVE_WATCHES = 18
    CREATE_CONTAINER = 19
    CREATE_TTL = 21
    MULTI_READ = 22
    AUTH = 100
    SET_WATCHES = 101
    SASL = 102
    GET_EPHEMERALS = 103
    GET_ALL_CHILDREN_NUMBER = 104
    SET_WATCHES2 = 105
    ADD_WATCH = 106
    WHO_AM_I = 107


class Request:
    """Reads the fields of a frame in turn. Raises ValueError if the frame does not have them."""

    def __init__(self, frame: bytes) -> None:
        self._frame, self._at = frame, 0

    def numbers(self, layout: str) -> tuple[Any, ...]:
        """Read fields of fixed size, which `layout` describes in the notation of `struct`."""
        return struct.unpack(f"!{layout}", self._take(struct.calcsize(f"!{layout}")))

    def integer(self) -> int:
        return int.from_bytes(self._take(INT.size), signed=True)

    def boolean(self) -> bool:
        return self._take(1) != b"\0"

    def buffer(self) -> bytes | None:
        size = self.integer()
        return None if size == -1 else self._take(size)

    def string(self) -> str:
        return (self.buffer() or b"").decode()

    def vector[T](self, read: Callable[[], T]) -> list[T]:
        return [read() for _ in range(self.integer())]

    def acls(self) -> ZkAcls:
        entries = self.vector(lambda: (self.integer(), self.string(), self.string()))
        return tuple(ZkAcl(scheme, name, perms) for perms, scheme, name in entries)

    def operations(self) -> Iterator[OpCode]:
        """Yield the type of each operation of a multi. The caller reads the operation's fields in between."""
        while not (header := self.numbers("i?i"))[1]:
            yield OpCode(header[0])

    def _take(self, size: int) -> bytes:
        if not 0 <= size <= len(self._frame) - self._at:
            raise ValueError(f"a field of {size} bytes does not fit into the frame")
        self._at += size
        return self._frame[self._at - size : self._at]


def buffer(data: bytes | None) -> bytes:
    return INT.pack(-1) if data is None else INT.pack(len(data)) + data


def string(text: str) -> bytes:
    return buffer(text.encode())


def vector(items: Collection[bytes]) -> bytes:
    return INT.pack(len(items)) + b"".join(items)


def strings(texts: Collection[str]) -> bytes:
    return vector([*map(string, texts)])


def acl_list(acls: ZkAcls) -> bytes:
    return vector([INT.pack(each.perms) + string(each.scheme) + string(each.id) for each in acls])


def stat(node: Znode) -> bytes:
    """Encode a znode's stat."""
    czxid, children, cversion = node.zxid, len(node.children), node.stat().child_version
    return _STAT.pack(
        *(czxid, node.mzxid or czxid, node.ctime_ms, node.mtime_ms, node.version, cversion, node.acl_version),
        *(node.ephemeral_owner, len(node.data or b""), children, node.pzxid or czxid),
    )
