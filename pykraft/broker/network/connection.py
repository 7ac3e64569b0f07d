"""The record of one request on a connection to a broker, for an observer."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple, TypeAlias

from pykraft.broker.state import BrokerState


class Exchange(NamedTuple):
    """A finished request and its response. `response` is None unless all of it is sent to a connected client.

    `was_abandoned` says that the client had closed the connection before the broker read the request.
    """

    broker: BrokerState
    peer: str
    arrived_s: float
    request: bytes
    response: bytes | None
    was_abandoned: bool


Observer: TypeAlias = Callable[[Exchange], None]
