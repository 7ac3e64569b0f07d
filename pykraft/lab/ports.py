"""Free ports on the loopback address for the processes of a lab."""

import socket

from pykraft.common.ports import unused_port
from pykraft.lab.errors import LabError

HOST = "127.0.0.1"


def free_port() -> int:
    """Choose an unused port for a node that binds it soon. Raises LabError if none is found."""
    try:
        return unused_port(HOST)
    except OSError as error:
        raise LabError(f"there is no free port at {HOST}: {error}") from error


def is_open(port: int) -> bool:
    """Return whether a process listens on 127.0.0.1:`port`."""
    try:
        socket.create_connection((HOST, port), 1.0).close()
    except OSError:
        return False
    return True
