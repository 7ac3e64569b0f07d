"""A Kafka client of the broker under test."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AsyncExitStack
from typing import Any

from pykraft.client.api_versions import NodeApiVersions, request_api_versions
from pykraft.conformance.case import FailedError, MissingApiError
from pykraft.conformance.needs import Need
from pykraft.conformance.wire import Traffic, WireConnection, connected
from pykraft.protocol.message import Message


class BrokerClient:
    """The client of one case. `address` returns the broker's listener, and `exits` closes the connections."""

    def __init__(self, address: Callable[[], str], traffic: Traffic, timeout_s: float, exits: AsyncExitStack) -> None:
        self._address = address
        self._traffic = traffic
        self._timeout_s = timeout_s
        self._exits = exits
        self._connection: WireConnection | None = None
        self.versions: NodeApiVersions | None = None
        """The broker's API versions, which are known after the first `send`."""
        self.needs: set[Need] = set()
        """What the case has asked for, which must be what it declares."""

    async def connect(self) -> WireConnection:
        """Open a connection, which lasts until the case ends. Raises FailedError."""
        address = self._address()
        try:
            return await self._exits.enter_async_context(connected(address, self._traffic, self._timeout_s))
        except OSError as error:
            raise FailedError(f"a connection to {address}", str(error), "client listener") from error

    async def send(self, request: Message, at_least: int = 0, at_most: int | None = None) -> Any:
        """Send a request in the highest common version of a range. Raises FailedError, MissingApiError."""
        if self._connection is None or not self._connection.is_usable:
            self._connection = await self.connect()
            self.versions = NodeApiVersions.of(await request_api_versions(self._connection.send, 0))
        return await self._connection.send(request, self.version(request, at_least, at_most))

    def version(self, request: Message, at_least: int = 0, at_most: int | None = None) -> int:
        """Return the highest common version of a range, after the first `send`. Raises MissingApiError for none."""
        need, versions = Need(request.API_KEY, at_least, at_most), self.versions or NodeApiVersions()
        self.needs.add(need)
        if (version := need.version(versions)) is None:
            raise MissingApiError(need.lacking(versions))
        return version
