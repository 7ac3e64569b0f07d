"""A controller fixture and helpers that send it heartbeats, for the tests of fault rules."""

from collections.abc import Iterator

import pytest

import pykraft.testing
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData as Heartbeat
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData as HeartbeatResponse
from pykraft.testing import Controller
from pykraft.transport import BlockingConnection

TIMEOUT_S = 5.0


@pytest.fixture
def c() -> Iterator[Controller]:
    with pykraft.testing.controller(seed=1) as handle:
        yield handle


def connect(c: Controller, broker: int = 2) -> BlockingConnection:
    host, _, port = c.address.rpartition(":")
    return BlockingConnection(host, int(port), str(broker), TIMEOUT_S)


def heartbeat(connection: BlockingConnection, broker: int = 2) -> ErrorCode:
    """Send an unregistered broker's heartbeat and return the error code, which is normally STALE_BROKER_EPOCH."""
    return ErrorCode(connection.ask(Heartbeat(broker_id=broker, broker_epoch=9), 1, HeartbeatResponse).error_code)


USUAL, REFUSED = ErrorCode.STALE_BROKER_EPOCH, ErrorCode.NOT_CONTROLLER
