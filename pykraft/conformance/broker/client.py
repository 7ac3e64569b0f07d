"""A Kafka client of the broker under test."""

from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from typing import Any

import trio

from pykraft.client.api_versions import NodeApiVersions, request_api_versions
from pykraft.common.address import HostPort
from pykraft.conformance.case import FailedError, MissingApiError
from pykraft.conformance.needs import Need
from pykraft.conformance.wire import RecordedStream, Traffic, WireConnection, connected
from pykraft.protocol.message import Message
from pykraft.security.client import ClientSecurity
from pykraft.security.settings import HandshakeError


class BrokerClient:
    """A Kafka client that one case uses. `address` returns the broker's listener; `exits` closes the connections."""

    def __init__(self, address: Callable[[], str], traffic: Traffic, timeout_s: float, exits: AsyncExitStack) -> None:
        self._address = address
        self._traffic = traffic
        self._timeout_s = timeout_s
        self._exits = exits
        self._connection: WireConnection | None = None
        self.versions: NodeApiVersions | None = None
        """The broker's API versions, which are known after the first `send`."""
        self.needs: set[Need] = set()
        """The APIs and versions that the case has used. They must match those that the case declares."""

    async def connect(self, address: str | None = None, security: ClientSecurity | None = None) -> WireConnection:
        """Open a connection, which lasts until the case ends. Raises FailedError."""
        address = address or self._address()
        try:
            return await self._exits.enter_async_context(connected(address, self._traffic, self._timeout_s, security))
        except (OSError, HandshakeError, trio.BrokenResourceError) as error:
            raise FailedError(f"a connection to {address}", str(error), "client listener") from error

    async def connect_from(self, host: str) -> WireConnection | None:
        """Open a connection from another local address. Returns None if this machine cannot."""
        with suppress(OSError), trio.move_on_after(self._timeout_s):
            stream = await trio.open_tcp_stream(*HostPort.parse(self._address()), local_address=host)
            recorded = await self._exits.enter_async_context(RecordedStream(stream, stream, self._traffic))
            return WireConnection(recorded, self._timeout_s)
        return None

    async def send(self, request: Message, at_least: int = 0, at_most: int | None = None) -> Any:
        """Send a request in the highest common version of a range. Raises FailedError, MissingApiError."""
        return await (await self._usable()).send(request, self.version(request, at_least, at_most))

    async def send_if_listed(self, request: Message) -> Any:
        """Send a request and return the response, or None if the broker lacks the API. Raises FailedError."""
        versions = await self._listed(request)
        return await (await self._usable()).send(request, versions[-1]) if versions else None

    async def in_each_version(self, request: Message, at_least: int = 0, at_most: int | None = None) -> list[Any]:
        """Send a request in all common versions of a range, and return the responses. Raises FailedError."""
        versions = await self._listed(request, at_least, at_most)
        return [await (await self._usable()).send(request, version) for version in versions]

    async def _listed(self, request: Message, at_least: int = 0, at_most: int | None = None) -> range:
        await self._usable()
        versions = self.versions or NodeApiVersions()
        highest = Need(request.API_KEY, at_least, at_most).version(versions)
        return range(0) if highest is None else range(max(at_least, versions[request.API_KEY][0]), highest + 1)

    async def _usable(self) -> WireConnection:
        if self._connection is None or not self._connection.is_usable:
            self._connection = await self.connect()
            self.versions = NodeApiVersions.of(await request_api_versions(self._connection.send, 0))
        return self._connection

    async def negotiate(self) -> None:
        """Connect if necessary, and ask for the broker's API versions. Raises FailedError."""
        await self._usable()

    def reconnect(self) -> None:
        """Send the next request on a new connection."""
        self._connection = None

    def version(self, request: Message, at_least: int = 0, at_most: int | None = None) -> int:
        """Return the highest version of the request, within the given bounds, that the broker supports.

        Call this only after the first `send`. Raises MissingApiError if there is no such version.
        """
        need, versions = Need(request.API_KEY, at_least, at_most), self.versions or NodeApiVersions()
        self.needs.add(need)
        if (version := need.version(versions)) is None:
            raise MissingApiError(need.lacking(versions))
        return version
