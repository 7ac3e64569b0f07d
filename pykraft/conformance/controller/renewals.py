"""Knows which heartbeats to repeat, so that the brokers of a case keep their sessions with a slow controller."""

from __future__ import annotations

from typing import Any, Final, NamedTuple

import trio

from pykraft.protocol.message import Message
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData
from pykraft.protocol.messages.unregister_broker_request import UnregisterBrokerRequestData

INTERVAL_S: Final = 1.0


class Renewal(NamedTuple):
    """A heartbeat to repeat, and when."""

    request: BrokerHeartbeatRequestData
    version: int
    due_s: float


class Renewals:
    """The last accepted heartbeat of each unfenced broker. That of a stopping broker would end its shutdown."""

    def __init__(self) -> None:
        self._by_broker: dict[int, Renewal] = {}

    def note(self, request: Message, version: int, response: Any) -> None:
        """Take a request of the case with its response."""
        match request:
            case BrokerHeartbeatRequestData() if not response.error_code:
                if response.is_fenced or request.want_fence or request.want_shut_down:
                    self._by_broker.pop(request.broker_id, None)
                else:
                    self._by_broker[request.broker_id] = Renewal(request, version, trio.current_time() + INTERVAL_S)
            case BrokerRegistrationRequestData() | UnregisterBrokerRequestData() if not response.error_code:
                self._by_broker.pop(request.broker_id, None)

    def due(self) -> list[Renewal]:
        """Return the heartbeats to repeat now."""
        return [renewal for renewal in self._by_broker.values() if renewal.due_s <= trio.current_time()]
