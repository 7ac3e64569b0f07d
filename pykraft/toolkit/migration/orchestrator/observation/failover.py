"""Finds the brokers that have not yet received metadata from the ZooKeeper-mode controller of a rollback.

Such a broker still sends its controlled shutdown to the stopped KRaft controllers, and hangs.
"""

from contextlib import suppress

import trio

from pykraft.client.quorum import NodeRequestError
from pykraft.security.client import ClientSecurity
from pykraft.toolkit.migration.orchestrator.observation.broker_views import Listeners, ListeningBrokers


async def brokers_not_following(listeners: Listeners, controller_id: int, login: ClientSecurity | None) -> list[int]:
    """Return the brokers that do not follow broker `controller_id`. Brokers that cannot be queried are left out."""
    brokers = ListeningBrokers(login, listeners)
    behind = []

    async def check(broker_id: int) -> None:
        with suppress(NodeRequestError):
            if await brokers.controller_ids(broker_id) != {controller_id}:
                behind.append(broker_id)

    async with trio.open_nursery() as nursery:
        for broker_id in listeners:
            nursery.start_soon(check, broker_id)
    return sorted(behind)
