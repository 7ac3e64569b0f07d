"""Reserves the TCP port of a stopped node, so that no other socket takes it and connections are refused."""

from __future__ import annotations

import socket
import sys

from pykraft.common.forks import not_inherited


class HeldPort:
    """Reserves a TCP port until `close`, by binding it without listening. Port 0 picks a free one. Raises OSError.

    On macOS the port is released at once, because connections to it would time out instead of being refused.
    """

    def __init__(self, host: str, port: int) -> None:
        self._socket = not_inherited(socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET))
        try:
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, port != 0)
            self._socket.bind((host, port))
        except OSError:
            self.close()
            raise
        self.port: int = self._socket.getsockname()[1]
        if sys.platform == "darwin":
            self.close()

    def close(self) -> None:
        """Free the port."""
        self._socket.close()
