"""Chooses every free port of pykraft, in such a way that no other process gets it before or between its uses.

The ports are below the range from which Linux and macOS serve port 0 and outgoing connections, so the system gives them
to nobody. Among pykraft's processes, a block of ports belongs to the one that has bound the block's first port for UDP.
That leaves the TCP ports untouched: a stopped node refuses connections, and a Kafka node can bind a chosen port.
"""

import os
import random
import socket
import threading
from collections import deque
from contextlib import suppress
from typing import Final
from weakref import WeakValueDictionary, finalize

from pykraft.common.forks import not_inherited

PORTS: Final = range(20_000, 32_000)
BLOCK_SIZE: Final = 50
RECENT_BLOCKS_MAX: Final = 4
"""The number of blocks that stay reserved without a node that keeps them, for ports that are yet to be bound."""


class Block:
    """The reservation of a block of ports, which lasts as long as this object. Raises OSError if it is taken."""

    def __init__(self, first: int) -> None:
        claim = not_inherited(socket.socket(type=socket.SOCK_DGRAM))
        finalize(self, claim.close)
        claim.bind(("127.0.0.1", first))


class _Blocks:
    """The blocks of one process. They are taken in turn, so that a port recurs only after all others."""

    def __init__(self) -> None:
        self.reserved = WeakValueDictionary[int, Block]()
        self._firsts = deque(_shuffled(PORTS[::BLOCK_SIZE]))
        self._recent = deque[Block](maxlen=RECENT_BLOCKS_MAX)
        self._unused: list[int] = []
        self._lock = threading.Lock()

    def next_port(self) -> int:
        with self._lock:
            if not self._unused:
                first = self._reserve()
                self._unused = _shuffled(range(first + 1, first + BLOCK_SIZE))
            return self._unused.pop()

    def _reserve(self) -> int:
        """Reserve a block, and return its first port. If all are taken, share one with another process."""
        for _ in range(len(self._firsts)):
            self._firsts.rotate()
            with suppress(OSError):
                self.reserved[self._firsts[0]] = block = Block(self._firsts[0])
                self._recent.append(block)
                return self._firsts[0]
        self._firsts.rotate()
        return self._firsts[0]


_by_process: Final[dict[int, _Blocks]] = {}
"""The blocks by process id, so that a forked child reserves its own."""


def next_port() -> int:
    """Return a port that no other process of pykraft chooses. Another program may be using it."""
    return _blocks().next_port()


def block_of(port: int) -> Block | None:
    """Return the reservation that covers a port from `next_port`, for its user to keep. Any other port has none."""
    return _blocks().reserved.get(port - port % BLOCK_SIZE)


def _blocks() -> _Blocks:
    return _by_process.get(os.getpid()) or _by_process.setdefault(os.getpid(), _Blocks())


def _shuffled(ports: range) -> list[int]:
    return random.SystemRandom().sample(ports, len(ports))  # A test's seed must not give two processes one order.
