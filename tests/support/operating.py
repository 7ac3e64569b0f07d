"""Replaces `ssh` and `systemctl` in a migration plan with curl commands that call back into the test."""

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
    """Run an HTTP server that calls `act(action, node_id)` for a path such as /restart/0, and yield its URL.

    The constant CONTROLLER lists the possible actions. The request fails if `act` returns False.
    """

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            _, action, node_id = self.path.split("/")
            self.send_response(200 if act(action, int(node_id)) else 503)
            self.end_headers()

        def log_message(self, *arguments: object) -> None:
            """Suppress the request log, which would clutter pytest's output."""

    with ThreadingHTTPServer((HOST, 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://{HOST}:{server.server_port}"
        finally:
            server.shutdown()


def nodes(address: str, properties: str, actions: tuple[str, ...], *node_ids: int) -> str:
    """Return the TOML lines for the `[brokers]` or `[controllers]` table of a migration plan."""
    hosts = ", ".join(f'{node_id} = "{HOST}"' for node_id in node_ids)
    return "\n".join(
        [
            f'properties = "{properties}"',
            *(f'{action} = "curl -sf {address}/{action}/{{id}}"' for action in actions),
            f"hosts = {{ {hosts} }}",
        ]
    )
