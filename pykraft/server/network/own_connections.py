"""Recognises the connections that the controllers of one process open to each other.

On a PLAINTEXT listener, voters and clients are all `User:ANONYMOUS`. Voters must be super users, and a test must be
able to see its clients denied, so the fixtures tell the two apart by their sockets.
"""

from weakref import WeakValueDictionary

import trio

from pykraft.common.address import HostPort


class OwnConnections:
    """The open connections of some nodes, which may run in several threads, and the `principal` that they get."""

    def __init__(self, principal: str) -> None:
        self.principal = principal
        self._sockets = WeakValueDictionary[tuple[HostPort, HostPort], trio.socket.SocketType]()

    def add(self, opened: trio.socket.SocketType) -> None:
        """Note a connection that a node has opened, before its first request. Raises OSError."""
        self._sockets[HostPort(*opened.getsockname()[:2]), HostPort(*opened.getpeername()[:2])] = opened

    def has(self, source: HostPort, destination: HostPort) -> bool:
        """Whether one of the nodes holds the connection between these addresses."""
        opened = self._sockets.get((source, destination))
        return opened is not None and opened.fileno() >= 0
