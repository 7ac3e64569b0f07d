"""Free ports on the loopback address for the processes of a lab."""

from __future__ import annotations

import random
import socket

from pykraft.lab.errors import LabError

HOST = "127.0.0.1"
# Below Linux's ephemeral range, so that no outgoing connection takes the port of a broker that is restarting.
PORTS = range(20_000, 32_000)
PORT_TRIES_MAX = 200

_given_ports: set[int] = set()


def free_port() -> int:
    """Return an unused port that this process has not handed out before. Raises LabError if none is found."""
    draw = random.SystemRandom()
    for _ in range(PORT_TRIES_MAX):
        port = draw.choice(PORTS)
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
