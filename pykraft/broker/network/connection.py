"""Defines `Exchange`, a request and its response as a broker's listener reports them to its observer callback."""

from collections.abc import Callable
from typing import NamedTuple

from pykraft.broker.state import BrokerState


class Exchange(NamedTuple):
    """A finished request and its response. `response` is None unless it was sent in full to a connected client.

    `was_abandoned` says that the client had closed the connection before the broker read the request.
    """

    broker: BrokerState
    peer: str
    arrived_s: float
    request: bytes
    response: bytes | None
    was_abandoned: bool


type Observer = Callable[[Exchange], None]
