"""Finds the brokers that have not yet received metadata from the ZooKeeper-mode controller of a rollback.

Such a broker still sends its controlled shutdown to the stopped KRaft controllers, and hangs.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

import trio

from pykraft.client.quorum import NodeRequestError
from pykraft.migration_tools.behaviour.listener import Listener, connected_to_listener
from pykraft.migration_tools.status_facts import BROKER_TIMEOUT_S
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.protocol.messages.metadata_response import MetadataResponseData
from pykraft.security.client import ClientSecurity

PROBES: Final = 20
"""A broker that follows a KRaft controller names a random broker as the controller in each Metadata response
(KafkaApis.handleTopicMetadataRequest). Among two brokers, this many responses all name the right one once in a million.
"""


async def brokers_behind(
    listeners: Mapping[int, Mapping[str, Listener]], controller_id: int, login: ClientSecurity | None
) -> list[int]:
    """Return the brokers that do not follow broker `controller_id`. Brokers that cannot be queried are left out."""
    behind = []

    async def check(broker_id: int) -> None:
        if await _names_another(listeners[broker_id], controller_id, login):
            behind.append(broker_id)

    async with trio.open_nursery() as nursery:
        for broker_id in listeners:
            nursery.start_soon(check, broker_id)
    return sorted(behind)


async def _names_another(listeners: Mapping[str, Listener], controller_id: int, login: ClientSecurity | None) -> bool:
    request = MetadataRequestData(topics=[], allow_auto_topic_creation=False)
    for name, listener in listeners.items():
        with suppress(NodeRequestError):
            async with connected_to_listener(name, listener, BROKER_TIMEOUT_S, login) as node:
                for _ in range(PROBES):
                    if (await node.ask(request, MetadataResponseData)).controller_id != controller_id:
                        return True
            return False
    return False
