"""A broker's connections to the inter-broker listeners of the cluster, its own included."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from math import inf
from typing import Any, Final, NamedTuple
lazy import ssl

import trio

from pykraft.broker.controller_client.channel import REQUEST_TIMEOUT_S, NoCommonVersionError
from pykraft.broker.replication.replica_manager import ReplicaManager
from pykraft.broker.socket_stream import LeanSocketStream
from pykraft.broker.state import BrokerState
from pykraft.client.api_versions import NodeApiVersions, request_api_versions
from pykraft.common.address import HostPort
from pykraft.protocol.api import ApiKey, api_name, release_apis, response_class
from pykraft.protocol.message import Message
from pykraft.security.tls import connect_tls
from pykraft.transport import Connection, log_in, next_login_s, open_stream

OWN_CONNECTIONS: Final[set[str]] = set()
"""The local `host:port` of each open connection from a broker of this process to another."""


class Neighbour(NamedTuple):
    """A broker in the same event loop."""

    broker: BrokerState
    replicas: ReplicaManager


_NEIGHBOURS: Final[trio.lowlevel.RunVar[dict[tuple[str, int], Neighbour]]] = trio.lowlevel.RunVar("neighbours")


def neighbours() -> dict[tuple[str, int], Neighbour]:
    """Return the brokers of this event loop by cluster id and broker id. Each broker adds itself."""
    found = _NEIGHBOURS.get({})
    _NEIGHBOURS.set(found)
    return found


def peer_address(broker: BrokerState, peer_id: int) -> tuple[str, int] | None:
    """Return the address at which `broker` reaches another one; None if that one is not registered."""
    known = broker.image.brokers.get(peer_id)
    if known is None or not known.listeners:
        return None
    name = broker.listener_setup.inter_broker_name or broker.listener_name
    endpoint = known.listener(name) or known.listeners[0]
    neighbour = neighbours().get((broker.cluster_id, peer_id))
    bound = neighbour.broker.listener_addresses() if neighbour else ()
    port = next((e.port for e in bound if e.listener_name == endpoint.name and e.advertised_port), endpoint.port)
    return broker.peer_host or endpoint.host, port


class PeerConnection:
    """A connection to another broker, for one request at a time. `versions` are those of the other broker."""

    def __init__(self, broker: BrokerState, connection: Connection, stream: trio.SocketStream, host: str) -> None:
        self.versions = NodeApiVersions()
        self._broker, self._connection, self._stream, self._host = broker, connection, stream, host
        security = broker.listener_setup.peer_security
        self._sasl = security if security is not None and security.protocol.has_sasl else None
        self._log_in_at_s = -inf
        self.ask = connection.ask if self._sasl is None else self._send_authenticated
        """Sends a request without a timeout."""

    async def _send_authenticated[ResponseT: Message](
        self, request: Message, version: int, response: type[ResponseT]
    ) -> ResponseT:
        """Send a request, first authenticating with SASL if there is no session yet or it is about to expire."""
        assert self._sasl is not None
        if (now_s := trio.current_time()) >= self._log_in_at_s:
            session_ms = await log_in(self._connection, self._sasl, self._host, self._stream.socket.getpeername()[0])
            self._log_in_at_s = next_login_s(now_s, session_ms)
        return await self._connection.ask(request, version, response)

    def version(self, key: ApiKey) -> int:
        """Return the highest version of an API that both brokers support. Raises NoCommonVersionError."""
        version = self.versions.latest_usable(key, release_apis(self._broker.release)[key].max_version)
        if version is None:
            raise NoCommonVersionError(f"the other broker has no usable version of {api_name(key)}")
        return version

    async def send(self, request: Message, version: int | None = None) -> Any:
        """Send a request, by default in the highest version, and return the response. Raises CONNECTION_ERRORS."""
        key = ApiKey(request.API_KEY)
        with trio.fail_after(REQUEST_TIMEOUT_S):
            return await self.ask(request, self.version(key) if version is None else version, response_class(key))

    def half_close(self) -> None:
        """Send nothing more. The other broker then responds at once to a Fetch that waits."""
        with suppress(OSError):
            self._stream.socket.shutdown(trio.socket.SHUT_WR)


@asynccontextmanager
async def connect_to_broker(
    broker: BrokerState, peer_id: int, purpose: str, versions: NodeApiVersions | None = None
) -> AsyncIterator[PeerConnection]:
    """Open a connection with the client id `broker-ID-PURPOSE`, until the end of the block. Raises CONNECTION_ERRORS.

    ApiVersions is sent unless the other broker's `versions` are given.
    """
    address = peer_address(broker, peer_id)
    if address is None:
        raise ConnectionError(f"broker {peer_id} is not registered")
    host, security = address[0], broker.listener_setup.peer_security
    async with await open_stream(*address) as stream:
        assert isinstance(stream, trio.SocketStream)
        local_address = str(HostPort(*stream.socket.getsockname()[:2]))
        OWN_CONNECTIONS.add(local_address)
        try:
            inside: trio.abc.Stream = LeanSocketStream(stream)
            if security is not None and security.context is not None:
                inside = await _with_tls(broker, peer_id, stream, security.context, host)
            connection = Connection(inside, "{}:{}".format(*address), f"broker-{broker.broker_id}-{purpose}")
            peer = PeerConnection(broker, connection, stream, host)
            peer.versions = versions or NodeApiVersions.of(await request_api_versions(peer.send, 0))
            yield peer
        finally:
            OWN_CONNECTIONS.discard(local_address)


async def _with_tls(
    broker: BrokerState, peer_id: int, stream: trio.SocketStream, context: ssl.SSLContext, host: str
) -> trio.abc.Stream:
    """Wrap a stream in TLS. The certificate must name the peer's advertised host, whichever address was dialled."""
    known = broker.image.brokers.get(peer_id)
    endpoint = known and known.listener(broker.listener_setup.inter_broker_name or broker.listener_name)
    return await connect_tls(stream, context, endpoint.host if endpoint else host)
