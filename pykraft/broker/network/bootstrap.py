"""A single bootstrap address in front of all brokers, like a load balancer or a Kubernetes service."""

from collections.abc import Callable, Sequence
from itertools import count

import trio

from pykraft.broker.network.listener import BrokerListener
from pykraft.common.accept import serve_connections
from pykraft.common.ports import open_listeners


class BootstrapAddress:
    """A bootstrap address that distributes connections round-robin over the listeners that `serving` returns.

    If there are no listeners, the connection is closed.
    """

    def __init__(self, host: str, port: int, serving: Callable[[], Sequence[BrokerListener]]) -> None:
        self.host, self.port = host, port
        self._serving = serving
        self._turns = count()

    async def serve(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Accept connections until cancelled. `task_status` is notified once `port` is bound."""
        listeners = await open_listeners(self.host, self.port)
        self.port = listeners[0].socket.getsockname()[1]
        task_status.started()
        await serve_connections(self._hand_over, listeners)

    async def _hand_over(self, stream: trio.SocketStream) -> None:
        if serving := self._serving():
            await serving[next(self._turns) % len(serving)].serve_connection(stream)
