"""What stands for `ssh` and `systemctl` in the plan of a migration: commands that a test carries out itself."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Final

HOST: Final = "127.0.0.1"
BROKER: Final = ("restart", "check")
CONTROLLER: Final = (*BROKER, "stop", "format")


@contextmanager
def operated(act: Callable[[str, int], bool]) -> Iterator[str]:
    """Calls `act` with one of CONTROLLER and the id of a node, as for /restart/0; gives the address to ask.

    A command fails when `act` returns False.
    """

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            _, action, node_id = self.path.split("/")
            self.send_response(200 if act(action, int(node_id)) else 503)
            self.end_headers()

        def log_message(self, *arguments: object) -> None:
            """Nothing: pytest shows stderr."""

    with ThreadingHTTPServer((HOST, 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://{HOST}:{server.server_port}"
        finally:
            server.shutdown()


def nodes(address: str, properties: str, actions: tuple[str, ...], *node_ids: int) -> str:
    """The lines of a plan for nodes of one kind, in the table that stands before them."""
    hosts = ", ".join(f'{node_id} = "{HOST}"' for node_id in node_ids)
    return "\n".join(
        [
            f'properties = "{properties}"',
            *(f'{action} = "curl -sf {address}/{action}/{{id}}"' for action in actions),
            f"hosts = {{ {hosts} }}",
        ]
    )
