"""Decides whether an address leads to this node, without sending anything to the address."""

import errno
import socket
from collections.abc import Sequence
from ipaddress import ip_address
from typing import Final

import trio

from pykraft.common.address import HostPort
from pykraft.server.settings import WILDCARD_HOSTS, NodeSettings

RESOLVE_TIMEOUT_S: Final = 5.0


async def first_other_server(servers: Sequence[HostPort], settings: NodeSettings) -> HostPort | None:
    """Return the first of `servers` that is not known to be this node's own address, or None.

    If this node listens on port 0, `servers` cannot name its real port. A local address then counts as its own if all
    servers have the same port and that port is unused.
    """
    stand_in = servers[0].port if len({server.port for server in servers}) == 1 else None
    for server in servers:
        if not await _is_own(server, settings, stand_in):
            return server
    return None


async def _is_own(server: HostPort, settings: NodeSettings, stand_in: int | None) -> bool:
    listeners = [(settings.host, settings.port), *((each.host, each.port) for each in settings.additional_listeners)]
    advertised = [
        each for each in (settings.advertised, *(each.advertised for each in settings.additional_listeners)) if each
    ]
    if (server.host.lower(), server.port) in [(host.lower(), port) for host, port in (*listeners, *advertised)]:
        return True
    ports = {port or stand_in for _, port in (*listeners, *advertised)}
    addresses = await _resolve(server.host) if server.port in ports else set()
    if not addresses:
        return False
    for host, port in advertised:
        if port == server.port and host not in WILDCARD_HOSTS and addresses <= await _resolve(host):
            return True
    # A name with addresses of several machines, such as that of a Kubernetes service, names other nodes too.
    if not all(map(_is_local, addresses)):
        return False
    for host, port in listeners:
        has_port = port == server.port or (port == 0 and server.port == stand_in and _is_unused(addresses, server.port))
        if has_port and (host in WILDCARD_HOSTS or addresses & await _resolve(host)):
            return True
    return False


async def _resolve(host: str) -> set[str]:
    """Return the IP addresses of a host; none if the name is unknown."""
    with trio.move_on_after(RESOLVE_TIMEOUT_S):
        try:
            return {str(found[4][0]) for found in await trio.socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM)}
        except OSError, UnicodeError:
            pass
    return set()


def _family(address: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def _is_local(address: str) -> bool:
    """Return whether an IP address belongs to this machine.

    Connecting a UDP socket only looks up the route. Binding would succeed for any address if ip_nonlocal_bind is set.
    """
    if ip_address(address).is_loopback or ip_address(address).is_unspecified:
        return True
    try:
        with socket.socket(_family(address), socket.SOCK_DGRAM) as route:
            route.connect((address, 1))
            return bool(route.getsockname()[0] == address)
    except OSError:
        return False


def _is_unused(addresses: set[str], port: int) -> bool:
    for address in addresses:
        try:
            with socket.socket(_family(address)) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind((address, port))
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                return False
    return True
