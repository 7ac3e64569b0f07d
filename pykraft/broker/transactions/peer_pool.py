"""Connections to the brokers of the cluster that stay open from one request to the next."""

from collections import defaultdict
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from typing import Any, Final, NamedTuple

import trio

from pykraft.broker.context import BrokerServices
from pykraft.broker.controller_client.channel import CONNECTION_ERRORS, REQUEST_TIMEOUT_S
from pykraft.broker.replication.peers import PeerConnection, connect_to_broker
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message

PEER_CONNECTIONS_MAX: Final = 16
"""The most connections that one pool opens to one broker. Further requests wait."""


class _Open(NamedTuple):
    connection: PeerConnection
    closer: AsyncExitStack


class PeerPool:
    """A pool of connections to brokers, with the client id `broker-ID-PURPOSE`. Requests must be safe to repeat."""

    def __init__(self, services: BrokerServices, purpose: str) -> None:
        self._broker, self._purpose = services.broker, purpose
        self._idle: defaultdict[int, list[_Open]] = defaultdict(list)
        self._limits: defaultdict[int, trio.Semaphore] = defaultdict(lambda: trio.Semaphore(PEER_CONNECTIONS_MAX))
        self._waiting: dict[trio.CancelScope, Callable[[], bool]] = {}
        self._is_closed = False
        services.subscribe(self._on_metadata)
        services.nursery.start_soon(self._close_at_the_end)

    async def send(self, peer_id: int, request: Message, leads: Callable[[], bool], version_min: int = 0) -> Any:
        """Send a request to a broker and return the response. Give up if `leads()` is false after a metadata change.

        Raises ApiError NETWORK_EXCEPTION without a response, and UNSUPPORTED_VERSION for a broker that is too old.
        """
        with trio.move_on_after(REQUEST_TIMEOUT_S) as waiting, suppress(*CONNECTION_ERRORS):
            self._waiting[waiting] = leads
            try:
                async with self._limits[peer_id]:
                    if idle := self._idle[peer_id]:
                        with suppress(*CONNECTION_ERRORS):  # The other side may have closed it meanwhile.
                            return await self._exchange(peer_id, idle.pop(), request, version_min)
                    closer, opening = AsyncExitStack(), connect_to_broker(self._broker, peer_id, self._purpose)
                    opened = _Open(await closer.enter_async_context(opening), closer)
                    return await self._exchange(peer_id, opened, request, version_min)
            finally:
                del self._waiting[waiting]
        raise ApiError(ErrorCode.NETWORK_EXCEPTION, f"Broker {peer_id} has not responded.")

    async def _exchange(self, peer_id: int, opened: _Open, request: Message, version_min: int) -> Any:
        async with opened.closer:
            if (version := opened.connection.version(ApiKey(request.API_KEY))) < version_min:
                raise ApiError(ErrorCode.UNSUPPORTED_VERSION, f"Broker {peer_id} has only version {version}.")
            response = await opened.connection.send(request, version)
            if not self._is_closed:
                self._idle[peer_id].append(_Open(opened.connection, opened.closer.pop_all()))
        return response

    def _on_metadata(self, image: MetadataImage, delta: MetadataDelta | None) -> None:
        for waiting, leads in self._waiting.items():
            if not leads():
                waiting.cancel()

    async def _close_at_the_end(self) -> None:
        async with AsyncExitStack() as closers:
            try:
                await trio.sleep_forever()
            finally:
                self._is_closed = True
                for idle in self._idle.values():
                    while idle:
                        closers.push_async_callback(idle.pop().closer.aclose)
