"""A network to one port that a test can cut."""

from __future__ import annotations

import select
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer
from typing import Final

from pykraft.lab.cluster import HOST

READ_BYTES: Final = 65_536


@contextmanager
def relayed(port: int, is_cut: threading.Event) -> Iterator[str]:
    """An address that leads to `port`. A connection that is used while `is_cut` is set falls silent for ever."""

    class Handler(BaseRequestHandler):
        def handle(self) -> None:
            with suppress(OSError), socket.create_connection((HOST, port)) as onward:
                other = {self.request: onward, onward: self.request}
                while not is_cut.is_set():
                    source = select.select(list(other), [], [])[0][0]
                    if not (data := source.recv(READ_BYTES)):
                        return
                    other[source].sendall(data)
                while self.request.recv(READ_BYTES):
                    pass

    with ThreadingTCPServer((HOST, 0), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"{HOST}:{server.server_address[1]}"
        finally:
            server.shutdown()
