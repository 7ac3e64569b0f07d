"""Resolves the host names of IP quotas, as java.net.InetAddress.getByName does."""

import socket
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from typing import Final

import trio

from pykraft.common.java.addresses import parse_address
from pykraft.server.worker_threads import HOST_NAMES

RESOLVE_MS_MAX: Final = 5_000
HOST_NAMES_MAX: Final = 100
"""The most host names that are resolved for one request; the others count as unresolvable."""


async def unresolvable_hosts(names: Iterable[str]) -> set[str]:
    """Return the host names that do not resolve within RESOLVE_MS_MAX."""
    left = set(names)

    async def resolve(name: str) -> None:
        with suppress(OSError, ValueError):
            await HOST_NAMES.run(partial(look_up, name), abandon_on_cancel=True)
            left.discard(name)

    with trio.move_on_after(RESOLVE_MS_MAX / 1000):
        async with trio.open_nursery() as nursery:
            for name in sorted(left)[:HOST_NAMES_MAX]:
                nursery.start_soon(resolve, name)
    return left


def look_up(name: str) -> None:
    """Raise OSError or ValueError unless InetAddress.getByName accepts a name on this host."""
    literal = parse_address(name)
    if literal is None:
        # Python would normalize other text by IDNA, which Java does not.
        socket.getaddrinfo(name if name.isascii() else name.encode(), None)
    elif literal.interface is not None:
        socket.if_nametoindex(literal.interface)
