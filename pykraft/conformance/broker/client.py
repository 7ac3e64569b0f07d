"""A Kafka client of the broker under test."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AsyncExitStack
from typing import Any

from pykraft.client.api_versions import NodeApiVersions, request_api_versions
from pykraft.conformance.case import FailedError
from pykraft.conformance.wire import Traffic, WireConnection, connected
from pykraft.protocol.api import api_name
from pykraft.protocol.message import Message


class BrokerClient:
    """The client of one case. `address` returns the broker's listener, and `exits` closes the connections."""

    def __init__(self, address: Callable[[], str], traffic: Traffic, timeout_s: float, exits: AsyncExitStack) -> None:
        self._address = address
        self._traffic = traffic
        self._timeout_s = timeout_s
        self._exits = exits
        self._connection: WireConnection | None = None
        self._versions = NodeApiVersions()

    async def connect(self) -> WireConnection:
        """Open a connection, which lasts until the case ends. Raises FailedError."""
        address = self._address()
        try:
            return await self._exits.enter_async_context(connected(address, self._traffic, self._timeout_s))
        except OSError as error:
            raise FailedError(f"a connection to {address}", str(error)) from error

    async def send(self, request: Message, at_most: int | None = None) -> Any:
        """Send a request in the highest common version up to `at_most`, and return the response. Raises FailedError."""
        if self._connection is None or not self._connection.is_usable:
            self._connection = await self.connect()
            self._versions = NodeApiVersions.of(await request_api_versions(self._connection.send, 0))
        return await self._connection.send(request, self.version(request, at_most))

    def version(self, request: Message, at_most: int | None = None) -> int:
        """Return the highest common version, which is known after the first `send`. Raises FailedError for none."""
        key = request.API_KEY
        version = self._versions.latest_usable(key, at_most)
        if version is None:
            raise FailedError(f"a usable version of {api_name(key)} in ApiVersions", self._versions.get(key))
        return version
