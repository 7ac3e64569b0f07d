"""Frames and journal entries for tests."""

from pykraft.faults.fields import Fields
from pykraft.faults.requests import api_key
from pykraft.journal.request import Request
from pykraft.protocol.api import request_class, response_class
from pykraft.protocol.frame import encode_request, encode_response
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.transport import KafkaRequest
from tests.server.client import header

HEARTBEAT = KafkaRequest(encode_request(header(63, 1), BrokerHeartbeatRequestData(broker_id=1)), "10.0.0.1:5", True)
ANSWER = encode_response(63, 1, 1, BrokerHeartbeatResponseData())


def exchange(api, version, request, response=None, *, client_id="client", correlation_id=1, is_incoming=True, **sent):
    """Build a completed journal entry from the field values in `request` and `response`.

    `sent` is passed on to `KafkaRequest`.
    """
    key = api_key(api)
    head = RequestHeaderData(key, version, correlation_id, client_id)
    frame = encode_request(head, Fields(request_class(key), request).new())
    response_frame = encode_response(key, version, correlation_id, Fields(response_class(key), response or {}).new())
    return Request(KafkaRequest(frame, "10.0.0.1:5", is_incoming, **sent), 1_795_255_047_007, response_frame, 0.002)
