"""The frames of a heartbeat and its response."""

from __future__ import annotations

from pykraft.protocol.frame import encode_request, encode_response
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.transport import KafkaRequest
from tests.server.client import header

HEARTBEAT = KafkaRequest(encode_request(header(63, 1), BrokerHeartbeatRequestData(broker_id=1)), "10.0.0.1:5", True)
ANSWER = encode_response(63, 1, 1, BrokerHeartbeatResponseData())
