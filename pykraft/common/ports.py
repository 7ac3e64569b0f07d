"""Binds a TCP port at every address of a host: to listen there, to reserve the port, or to find a free one.

A hosts file may list an address twice, or list `::1` although IPv6 is disabled. Kafka starts with such a file, because
it binds only the address that Java prefers. pykraft binds each address that the machine has, so that a client reaches
it whichever address the client prefers.
"""

import errno
import socket
import sys
from collections.abc import Iterable, Sequence
from contextlib import ExitStack
from ipaddress import IPv6Address, ip_address
from typing import Any, Final
from weakref import WeakKeyDictionary

import trio

from pykraft.common.forks import not_inherited
from pykraft.common.port_blocks import Block, block_of, next_port

BACKLOG_MAX: Final = 0xFFFF
"""The longest queue of connections that a listener can ask for. The system shortens it to its own limit."""
FREE_PORT_ATTEMPTS_MAX: Final = 200
"""How many ports are tried until one is free at all addresses of a host."""
_UNUSABLE: Final = (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT, errno.EPROTONOSUPPORT, errno.EINVAL, errno.ENODEV)
"""The errors for an address that this machine lacks, such as `::1` without IPv6, or `fe80::1` without an interface."""

type _Address = tuple[Any, ...]
"""A socket address: the IP address and the port, and for IPv6 also the flow label and the scope."""

_blocks: Final = WeakKeyDictionary[socket.socket, Block | None]()
"""Keeps the port of each socket reserved, so that it is still this process's own when its node restarts."""


async def open_listeners(host: str, port: int, backlog: int = BACKLOG_MAX) -> list[trio.SocketListener]:
    """Listen on one port at every address of a host that this machine has. Raises OSError.

    Port 0 takes a port that is free at all of the addresses, and an empty host means every interface. A port that is in
    use at any of the addresses is an error, because some clients would reach the other process.
    """
    found = await trio.socket.getaddrinfo(host or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    sockets = _bind(_distinct(each[4] for each in found), port, backlog)
    return [trio.SocketListener(trio.socket.from_stdlib_socket(each)) for each in sockets]


def unused_port(host: str) -> int:
    """Choose a port that is unused at every address of a host, for a node that binds it soon. Raises OSError."""
    return _unused_port(_resolve(host))


def check_port(host: str, port: int) -> None:
    """Raise the OSError that `open_listeners` would raise at this moment."""
    for each in _bind(_resolve(host), port, BACKLOG_MAX):
        each.close()


class HeldPort:
    """Reserves a TCP port until `close`, by binding it without listening. Port 0 picks a free one. Raises OSError.

    Connections to the port are refused. On macOS they would time out instead, so there the port is only kept from
    pykraft's other processes.
    """

    def __init__(self, host: str, port: int) -> None:
        self._sockets = _bind(_resolve(host), port, None)
        self.port: int = self._sockets[0].getsockname()[1]
        if sys.platform == "darwin":
            self.close()

    def close(self) -> None:
        """Free the port."""
        for each in self._sockets:
            each.close()


def _resolve(host: str) -> list[_Address]:
    found = socket.getaddrinfo(host or None, 0, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    return _distinct(each[4] for each in found)


def _distinct(found: Iterable[_Address]) -> list[_Address]:
    """Return the addresses that can be bound side by side, with those of IPv4 first, as Java orders them.

    A wildcard address overlaps the other addresses of its family, so it is dropped if there are any.
    """
    addresses = sorted(dict.fromkeys(map(_unmapped, found)), key=_family)
    specific = [each for each in addresses if not ip_address(each[0]).is_unspecified]
    return [each for each in addresses if each in specific or _family(each) not in map(_family, specific)]


def _unmapped(address: _Address) -> _Address:
    """Return an address such as `::ffff:127.0.0.1` as the IPv4 address that it stands for, and any other unchanged."""
    ip = ip_address(address[0])
    return (str(ip.ipv4_mapped), address[1]) if isinstance(ip, IPv6Address) and ip.ipv4_mapped else address


def _family(address: _Address) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address[0] else socket.AF_INET


def _unused_port(addresses: Sequence[_Address]) -> int:
    attempts = 1
    while True:
        try:
            for each in _bind_at(addresses, port := next_port(), None, is_shared=False):
                each.close()
        except OSError as error:
            if error.errno != errno.EADDRINUSE or attempts == FREE_PORT_ATTEMPTS_MAX:
                raise
            attempts += 1
        else:
            return port


def _bind(addresses: Sequence[_Address], port: int, backlog: int | None) -> list[socket.socket]:
    """Bind a port, or for 0 a free one, at all usable addresses. Listen unless `backlog` is None. Raises OSError."""
    # With SO_REUSEADDR, a listener can take over the port that a stopped node holds, and one with closing connections.
    return _bind_at(addresses, port or _unused_port(addresses), backlog, is_shared=port != 0 or backlog is not None)


def _bind_at(addresses: Sequence[_Address], port: int, backlog: int | None, *, is_shared: bool) -> list[socket.socket]:
    sockets: list[socket.socket] = []
    unusable: list[OSError] = []
    with ExitStack() as on_failure:
        for address in addresses:
            try:
                sockets.append(on_failure.enter_context(_bound_socket(address, port, is_shared=is_shared)))
            except OSError as error:
                if error.errno not in _UNUSABLE:
                    raise
                unusable.append(error)
                continue
            _blocks[sockets[-1]] = block_of(port)
            if backlog is not None:
                sockets[-1].listen(backlog)
        on_failure.pop_all()
    if not sockets:
        raise unusable[0]
    return sockets


def _bound_socket(address: _Address, port: int, *, is_shared: bool) -> socket.socket:
    with ExitStack() as on_failure:
        bound = on_failure.enter_context(not_inherited(socket.socket(_family(address), proto=socket.IPPROTO_TCP)))
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, is_shared)
        if bound.family == socket.AF_INET6:
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        bound.bind((address[0], port, *address[2:]))
        on_failure.pop_all()
    return bound
