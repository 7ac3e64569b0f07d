"""A broker's connections to the inter-broker listeners of the cluster, its own included."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import trio

from pykraft.broker.controller_client.channel import REQUEST_TIMEOUT_S, NoCommonVersionError
from pykraft.broker.socket_stream import LeanSocketStream
from pykraft.broker.state import BrokerState
from pykraft.client.api_versions import NodeApiVersions, request_api_versions
from pykraft.protocol.api import ApiKey, api_name, release_apis, response_class
from pykraft.protocol.message import Message
from pykraft.transport import Connection, open_stream

if TYPE_CHECKING:
    from pykraft.broker.replication.replica_manager import ReplicaManager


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
    known = broker.metadata_log.image.brokers.get(peer_id)
    if known is None or not known.listeners:
        return None
    endpoint = known.listener(broker.listener_name) or known.listeners[0]
    neighbour = neighbours().get((broker.cluster_id, peer_id))
    port = neighbour.broker.port if neighbour and neighbour.broker.advertised_port else endpoint.port
    return broker.peer_host or endpoint.host, port


class PeerConnection:
    """A connection to another broker, for one request at a time. `versions` are those of the other broker."""

    def __init__(self, broker: BrokerState, connection: Connection, stream: trio.SocketStream) -> None:
        self.versions = NodeApiVersions()
        self.ask = connection.ask
        """Sends a request without a timeout."""
        self._broker, self._stream = broker, stream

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
    async with await open_stream(*address) as stream:
        assert isinstance(stream, trio.SocketStream)
        client_id = f"broker-{broker.broker_id}-{purpose}"
        peer = PeerConnection(broker, Connection(LeanSocketStream(stream), "{}:{}".format(*address), client_id), stream)
        peer.versions = versions or NodeApiVersions.of(await request_api_versions(peer.send, 0))
        yield peer
