"""Brokers that register with the controller under test, and send only what a case makes them send."""

import random
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final

from pykraft.broker.controller_client.identity import BrokerIdentity
from pykraft.common.polling import async_poll
from pykraft.conformance.case import expect
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData, Feature, Listener
from pykraft.protocol.messages.broker_registration_response import BrokerRegistrationResponseData
from pykraft.protocol.uuids import random_uuid

UNUSED_PORT: Final = 9
WISHES: Final[tuple[dict[str, Any], ...]] = ({}, {"want_fence": True}, {"want_shut_down": True})
"""The fields of the heartbeats with which a broker asks to be unfenced, to be fenced, and to shut down."""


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
        self.is_active = False
        """Whether the last response said that the broker is unfenced, and the broker is not shutting down."""
        self.previous_epoch = -1
        self.unfencing_s = 0.0
        """How long `unfence` keeps sending heartbeats while the broker is still fenced, as a real broker would."""
        self._varied_fields: dict[str, Any] = {}

    def vary(self) -> None:
        """Give the broker a rack, a second listener and a second log directory."""
        self.rack = f"rack-{self.id % 2}"
        self._varied_fields = {
            "listeners": [Listener("OTHER", "localhost", UNUSED_PORT + 1, 1), Listener("PLAINTEXT", *self.address)],
            "log_dirs": [random_uuid(self._random), self.directory],
        }

    def registration(self, **fields: Any) -> BrokerRegistrationRequestData:
        """Build the broker's registration; `fields` override fields of the request."""
        return super().registration(**(self._varied_fields | fields))

    def wrong_epochs(self) -> dict[str, int]:
        """Return invalid broker epochs for this broker, keyed by a description such as `BrokerEpoch + 1`."""
        epochs = {"BrokerEpoch - 1": self.epoch - 1, "BrokerEpoch + 1": self.epoch + 1}
        if self.previous_epoch >= 0:
            epochs["the previous BrokerEpoch"] = self.previous_epoch
        epochs |= {"BrokerEpoch + 2^32": self.epoch + 2**32, "BrokerEpoch 0": 0, "BrokerEpoch -1": -1}
        return {label: epoch for label, epoch in epochs.items() if epoch != self.epoch}

    def restart(self) -> None:
        """Become a new, unregistered incarnation."""
        self.incarnation, self.epoch = random_uuid(self._random), -1

    async def register(self, version: int | None = None, **fields: Any) -> BrokerRegistrationResponseData:
        """Send BrokerRegistration, and keep the broker epoch if the controller accepts it."""
        response: BrokerRegistrationResponseData = await self._send(self.registration(**fields), version)
        if not response.error_code:
            self.epoch = response.broker_epoch
            self.incarnation = fields.get("incarnation_id", self.incarnation)
        return response

    async def heartbeat(self, version: int | None = None, **fields: Any) -> BrokerHeartbeatResponseData:
        """Send a BrokerHeartbeat with these field overrides, and note whether the broker is active afterwards."""
        response: BrokerHeartbeatResponseData = await self._send(self.heartbeat_request(**fields), version)
        if not response.error_code:
            self.is_active = not response.is_fenced and not fields.get("want_shut_down")
        return response

    async def fence(self) -> None:
        """Ask to be fenced. Raises FailedError if the heartbeat is rejected."""
        expect(await self.heartbeat(want_fence=True), error_code=ErrorCode.NONE)

    async def unfence(self, **fields: Any) -> BrokerHeartbeatResponseData:
        """Send heartbeats until the broker is unfenced, and return the last response. Raises FailedError."""
        send = partial(self.heartbeat, **fields)
        response = await async_poll(send, self.unfencing_s, until=lambda found: found.error_code or not found.is_fenced)
        expect(response, error_code=ErrorCode.NONE, is_fenced=False)
        return response

    async def reincarnate(self, **fields: Any) -> None:
        """Register a new incarnation. If that is rejected, raise FailedError and keep the old incarnation."""
        epoch = self.epoch
        expect(await self.register(incarnation_id=random_uuid(self._random), **fields), error_code=ErrorCode.NONE)
        self.previous_epoch = epoch

    async def restart_if_accepted(self) -> None:
        """Try to register a new incarnation of a fenced broker, and ignore a rejection.

        From 4.0 on, Kafka rejects it until the old session has expired.
        """
        epoch = self.epoch
        if not (await self.register(incarnation_id=random_uuid(self._random))).error_code:
            self.previous_epoch = epoch

    async def serve(self) -> None:
        """Register and get unfenced. Raises FailedError."""
        expect(await self.register(), error_code=ErrorCode.NONE)
        await self.unfence()
