"""AlterClientQuotas (49): v0–1. Changes the quotas of users, client ids and addresses.

- An ip entity that is a host name has to resolve, within RESOLVE_MS_MAX; otherwise that entry is rejected.
- A request-level error is repeated in each entry's result.
- Needs ALTER_CONFIGS on the cluster.
"""

import socket
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from typing import Final

import trio

from pykraft.common.java.addresses import parse_address
from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.quotas import alter_client_quotas, host_names
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.alter_client_quotas_request import AlterClientQuotasRequestData
from pykraft.protocol.messages.alter_client_quotas_response import AlterClientQuotasResponseData, EntityData, EntryData
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext, RequestError
from pykraft.server.worker_threads import HOST_NAMES

RESOLVE_MS_MAX: Final = 5_000
HOST_NAMES_MAX: Final = 100
"""The most host names that are resolved for one request; the others count as unresolvable."""


def _place_error(
    context: RequestContext, request: AlterClientQuotasRequestData, error: RequestError
) -> AlterClientQuotasResponseData:
    return AlterClientQuotasResponseData(
        entries=[
            EntryData(
                error_code=error.code,
                error_message=error.message,
                entity=[
                    EntityData(entity_type=entity.entity_type, entity_name=entity.entity_name)
                    for entity in entry.entity
                ],
            )
            for entry in request.entries
        ]
    )


@handles(ApiKey.ALTER_CLIENT_QUOTAS, place_error=_place_error, needs=AclOperation.ALTER_CONFIGS, forwardable=True)
async def handle(context: RequestContext, request: AlterClientQuotasRequestData) -> AlterClientQuotasResponseData:
    unresolvable = await unresolvable_hosts(host_names(request))
    return await context.services.writer.write(
        lambda ctx: alter_client_quotas(ctx, request, unresolvable), name="alterClientQuotas"
    )


async def unresolvable_hosts(names: Iterable[str]) -> set[str]:
    """Return the host names that do not resolve within RESOLVE_MS_MAX."""
    left = set(names)

    async def resolve(name: str) -> None:
        with suppress(OSError, ValueError):
            await HOST_NAMES.run(partial(_look_up, name), abandon_on_cancel=True)
            left.discard(name)

    with trio.move_on_after(RESOLVE_MS_MAX / 1000):
        async with trio.open_nursery() as nursery:
            for name in sorted(left)[:HOST_NAMES_MAX]:
                nursery.start_soon(resolve, name)
    return left


def _look_up(name: str) -> None:
    """Raise OSError or ValueError unless InetAddress.getByName accepts a name on this host."""
    literal = parse_address(name)
    if literal is None:
        # Python would normalize other text by IDNA, which Java does not.
        socket.getaddrinfo(name if name.isascii() else name.encode(), None)
    elif literal.interface is not None:
        socket.if_nametoindex(literal.interface)
