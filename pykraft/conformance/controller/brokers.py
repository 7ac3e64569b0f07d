"""Brokers that register with the controller under test, and send only what a case makes them send."""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final

from pykraft.broker.controller_client.identity import BrokerIdentity
from pykraft.conformance.case import expect
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.protocol.messages.broker_registration_request import Feature
from pykraft.protocol.messages.broker_registration_response import BrokerRegistrationResponseData
from pykraft.protocol.uuids import random_uuid

UNUSED_PORT: Final = 9


class Broker(BrokerIdentity):
    """A broker without data or listener, which sends its requests with `send`."""

    def __init__(
        self,
        broker_id: int,
        cluster_id: str,
        features: Sequence[Feature],
        send: Callable[..., Awaitable[Any]],
        rng: random.Random,
    ) -> None:
        directory, incarnation = random_uuid(rng), random_uuid(rng)
        super().__init__(broker_id, cluster_id, features, incarnation, directory, ("127.0.0.1", UNUSED_PORT))
        self._send = send
        self._random = rng

    def restart(self) -> None:
        """Become a new, unregistered incarnation."""
        self.incarnation, self.epoch = random_uuid(self._random), -1

    async def register(self, version: int | None = None, **fields: Any) -> BrokerRegistrationResponseData:
        """Send `registration`, and keep the broker epoch if the controller accepts it."""
        response: BrokerRegistrationResponseData = await self._send(self.registration(**fields), version)
        if not response.error_code:
            self.epoch = response.broker_epoch
        return response

    async def heartbeat(self, version: int | None = None, **fields: Any) -> BrokerHeartbeatResponseData:
        """Send `heartbeat_request`."""
        response: BrokerHeartbeatResponseData = await self._send(self.heartbeat_request(**fields), version)
        return response

    async def serve(self) -> None:
        """Register and get unfenced. Raises FailedError."""
        expect(await self.register(), error_code=ErrorCode.NONE)
        expect(await self.heartbeat(), error_code=ErrorCode.NONE, is_fenced=False)
