"""One address in front of all brokers, as a load balancer or a Kubernetes service has it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import count

import trio

from pykraft.broker.network.listener import BrokerListener
from pykraft.server.network.accept import serve_connections


class BootstrapAddress:
    """Hands each connection to the next of the listeners that `serving` returns, and closes it if there is none."""

    def __init__(self, host: str, port: int, serving: Callable[[], Sequence[BrokerListener]]) -> None:
        self.host, self.port = host, port
        self._serving = serving
        self._turns = count()

    async def serve(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Serve until cancelled. Reports started once `port` is bound."""
        listeners = await trio.open_tcp_listeners(self.port, host=self.host)
        self.port = listeners[0].socket.getsockname()[1]
        task_status.started()
        await serve_connections(self._hand_over, listeners)

    async def _hand_over(self, stream: trio.SocketStream) -> None:
        if serving := self._serving():
            await serving[next(self._turns) % len(serving)].serve_connection(stream)
