"""Asks nodes whether they have an authorizer, with a DescribeAcls request that matches no ACL.

Source: AclApis.scala (Kafka 3.9). Only a node without an authorizer responds with SECURITY_DISABLED, so the request
needs no right.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final

import trio

from pykraft.client.quorum import NodeClient, NodeRequestError, connected
from pykraft.config.listeners import SecurityProtocol
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.describe_acls_request import DescribeAclsRequestData
from pykraft.protocol.messages.describe_acls_response import DescribeAclsResponseData
from pykraft.zookeeper.znodes import BrokerRegistration
lazy from pykraft.security.client import ClientSecurity

TIMEOUT_S: Final = 5.0
CONCURRENT_QUERIES_MAX: Final = 50
_ANY: Final = 1
_ACLS_OF_NOBODY: Final = DescribeAclsRequestData(_ANY, None, _ANY, "User:", None, _ANY, _ANY)
_MEANINGS: Final[dict[int, bool]] = {
    ErrorCode.NONE: True,
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED: True,
    ErrorCode.SECURITY_DISABLED: False,
}

type Endpoint = tuple[str, str]
"""The `host:port` of a broker's listener, and the name of its security protocol."""


async def has_authorizer(node: NodeClient) -> bool | None:
    """Return whether a node has an authorizer, or None if its response does not tell. Raises NodeRequestError."""
    return _MEANINGS.get((await node.ask(_ACLS_OF_NOBODY, DescribeAclsResponseData)).error_code)


def endpoints_of(brokers: Iterable[BrokerRegistration]) -> Iterator[Endpoint]:
    """Yield the endpoints that brokers have registered in ZooKeeper."""
    for broker in brokers:
        for name, _, address in (each.partition("://") for each in broker.endpoints):
            yield address, broker.listener_security_protocol_map.get(name, name)


async def any_has_authorizer(endpoints: Iterable[Endpoint], login: ClientSecurity | None) -> bool | None:
    """Return whether a broker has an authorizer, or None if there are `endpoints` and none of them tells.

    Asks the PLAINTEXT endpoints, and those with the protocol of `login`.
    """
    endpoints, responses = set(endpoints), set[bool | None]()
    limiter = trio.CapacityLimiter(CONCURRENT_QUERIES_MAX)

    async def ask(address: str, security: ClientSecurity | None) -> None:
        with suppress(NodeRequestError):
            async with limiter, connected(address, TIMEOUT_S, security) as node:
                responses.add(await has_authorizer(node))
        if True in responses:
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for address, protocol in endpoints:
            if protocol == SecurityProtocol.PLAINTEXT.name:
                nursery.start_soon(ask, address, None)
            elif login is not None and protocol == login.protocol.name:
                nursery.start_soon(ask, address, login)
    return None if endpoints and responses <= {None} else True in responses
