"""The controller and simulated brokers ignore bytes after a request's body, as Kafka does.

The request journal blanks these bytes in a request with secrets, and `pykraft protocol frame` counts them.
"""

import json
import subprocess

import pytest

from pykraft.journal.secrets import blank_request
from pykraft.protocol.frame import decode_request, decode_response, encode_request
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.protocol.messages.sasl_authenticate_request import SaslAuthenticateRequestData
from pykraft.testing import controller, simulated_brokers
from pykraft.transport import BlockingConnection
from tests.support.command import PYKRAFT

API_VERSIONS = bytes.fromhex("0012000000000005ffff")


@pytest.mark.integration
def test_the_controller_and_a_simulated_broker_ignore_trailing_bytes_in_a_request():
    with controller() as c, simulated_brokers(c, 1) as (broker,):
        for port in (broker.controller[1], broker.port):
            with BlockingConnection("127.0.0.1", port, "test", 30.0) as connection:
                connection.send_frame(API_VERSIONS + b"!!")
                assert decode_response(connection.receive(), 18, 0).body.api_keys
        (padded,) = (each for each in c.journal if each.client_id is None)
        assert padded.message == decode_request(API_VERSIONS).body


def test_the_journal_blanks_trailing_bytes_in_a_request_with_secrets():
    raw = encode_request(RequestHeaderData(36, 1, 7, "c"), SaslAuthenticateRequestData(b"tulip"))
    assert blank_request(raw + b"daisy") == blank_request(raw) + bytes(5)


@pytest.mark.integration
def test_protocol_frame_reports_the_number_of_trailing_bytes():
    line = json.dumps({"direction": "request", "hex": (API_VERSIONS + b"!!").hex()})
    command = [*PYKRAFT, "protocol", "frame"]
    assert json.loads(subprocess.check_output(command, input=line, text=True))["rest"] == 2
