"""Enforces the per-IP quota connection_creation_rate on one broker (KIP-612). Source: SocketServer.scala.

A connection above the quota is not read, and is closed after the throttle time. Connections between in-memory brokers
are exempt, because these brokers share their IP address with their clients.
"""

from typing import Final

import trio

from pykraft.broker.context import BrokerServices
from pykraft.broker.rate import Rate
from pykraft.broker.replication.peers import OWN_CONNECTIONS
from pykraft.broker.settings import number
from pykraft.server.network.connection import Connection

CONNECTION_RATE: Final = "connection_creation_rate"
FIRST_BYTE_WAIT_S: Final = 0.1
"""How long to wait for a new connection's first byte before checking whether it is exempt from the quota.

Brokers add their connections to the exempt OWN_CONNECTIONS before they send anything.
"""


class ConnectionQuota:
    """Enforces connection_creation_rate per IP address, for one incarnation of a broker."""

    def __init__(self, services: BrokerServices) -> None:
        self._services = services
        self._windows = number(services.config, "quota.window.num")
        self._window_s = number(services.config, "quota.window.size.seconds")
        self._rates: dict[str, Rate] = {}

    async def admit(self, connection: Connection) -> bool:
        """Return whether a new connection is within the quota. If it is not, sleep for the throttle time first."""
        if (bound := self._bound(connection.host)) is None:
            return True
        with trio.move_on_after(FIRST_BYTE_WAIT_S):
            await trio.lowlevel.wait_readable(connection.socket)
        if connection.peer in OWN_CONNECTIONS:
            return True
        now_s = trio.current_time()
        if connection.host not in self._rates:
            self._rates = {host: each for host, each in self._rates.items() if each.measure(now_s)[0]}
        rate = self._rates.setdefault(connection.host, Rate(self._windows, self._window_s))
        rate.record(1, now_s)
        if not (excess_s := rate.excess_s(bound, now_s)):
            return True
        rate.record(-1, now_s)
        await trio.sleep(min(excess_s, self._window_s))
        return False

    def _bound(self, host: str) -> float | None:
        quotas = self._services.image.client_quotas
        names = (host, "localhost", None) if host == "127.0.0.1" else (host, None)
        found = (quotas.get((("ip", name),), {}).get(CONNECTION_RATE) for name in names)
        return next(filter(None, found), None)
