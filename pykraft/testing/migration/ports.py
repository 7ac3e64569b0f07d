"""Reserves the ports of a local migration's nodes while they are down, so that no request reaches another process."""

import threading
from collections import defaultdict

from pykraft.common.port_blocks import Block, block_of
from pykraft.common.ports import HeldPort
from pykraft.lab.ports import HOST, free_port


class Ports:
    """Allocates a port for each listener of each node. A reserved port is bound, but refuses connections."""

    def __init__(self) -> None:
        self._ports: defaultdict[int, dict[str, int]] = defaultdict(dict)
        self._held: dict[int, HeldPort] = {}
        self._blocks: set[Block | None] = set()
        self._is_closed = False
        self._lock = threading.Lock()

    def of(self, node_id: int, listener: str) -> int:
        """Return the port of a node's listener. The first call picks a free port and binds it. Raises LabError."""
        if listener not in self._ports[node_id]:
            self._ports[node_id][listener] = port = free_port()
            self._blocks.add(block_of(port))
            self._bind(port)
        return self._ports[node_id][listener]

    def hold(self, node_id: int) -> None:
        """Bind the ports of a node that has stopped. Raises OSError if another process has taken one."""
        for port in self._ports[node_id].values():
            self._bind(port)

    def release(self, node_id: int) -> None:
        """Free the ports of a node that is about to start."""
        with self._lock:
            for port in self._held.keys() & self._ports[node_id].values():
                self._held.pop(port).close()

    def close(self) -> None:
        """Free all ports for good, even if an abandoned stop of a node ends later."""
        self._is_closed = True
        for node_id in list(self._ports):
            self.release(node_id)

    def _bind(self, port: int) -> None:
        with self._lock:
            if port not in self._held and not self._is_closed:
                self._held[port] = HeldPort(HOST, port)
