"""Free ports on the loopback address for the processes of a lab."""

from __future__ import annotations

import os
import random
import socket
import threading
from collections import defaultdict, deque
from contextlib import suppress

from pykraft.lab.errors import LabError

HOST = "127.0.0.1"
# Below Linux's ephemeral range, so that no outgoing connection takes the port of a broker that is restarting.
PORTS = range(20_000, 32_000)
PORT_TRIES_MAX = 200
_BLOCK_SIZE = 50
_RESERVED_BLOCKS_MAX = 4
"""The most port blocks that a process holds. It frees older ones, so that long test runs leave ports for others."""


class _ReservedPorts:
    """Reserves blocks of ports, so that another lab process cannot pick a port before its node has bound it.

    A process reserves a block by binding the block's first port for UDP, and hands out the other ports. `HeldPort` is
    unsuitable: it reserves nothing on macOS, and the probe in `free_port` would not notice it.
    """

    def __init__(self) -> None:
        self._descriptors = deque[int]()
        self._unused: list[int] = []
        self._lock = threading.Lock()

    def take(self) -> int:
        with self._lock:
            if not self._unused:
                first = self._reserve_block()
                others = range(first + 1, first + _BLOCK_SIZE)
                self._unused = random.SystemRandom().sample(others, len(others))
            return self._unused.pop()

    def _reserve_block(self) -> int:
        """Reserve a block of ports and return its first port. If all are taken, share a block with another process."""
        blocks = list(PORTS[::_BLOCK_SIZE])
        random.SystemRandom().shuffle(blocks)
        blocks.sort(key=lambda first: len(_given_ports.intersection(range(first, first + _BLOCK_SIZE))))
        for first in blocks:
            with suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as reservation:
                reservation.bind((HOST, first))
                self._descriptors.append(reservation.detach())
                if len(self._descriptors) > _RESERVED_BLOCKS_MAX:
                    socket.close(self._descriptors.popleft())
                return first
        return blocks[0]


_given_ports: set[int] = set()
_reserved_by_pid = defaultdict[int, _ReservedPorts](_ReservedPorts)
"""The port reservations by process id, so that a forked child reserves its own blocks."""


def free_port() -> int:
    """Return an unused port that this process has not handed out before. Raises LabError if none is found."""
    for _ in range(PORT_TRIES_MAX):
        port = _reserved_by_pid[os.getpid()].take()
        if port in _given_ports:
            continue
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind((HOST, port))
            except OSError:
                continue
        _given_ports.add(port)
        return port
    raise LabError(f"no free port among {PORTS.start}-{PORTS.stop - 1}")


def is_open(port: int) -> bool:
    """Return whether a process listens on 127.0.0.1:`port`."""
    try:
        socket.create_connection((HOST, port), 1.0).close()
    except OSError:
        return False
    return True
