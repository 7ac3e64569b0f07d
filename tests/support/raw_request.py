"""Sends one Kafka request over a socket of its own."""

import socket
from typing import Any

from pykraft.protocol.api import response_class
from pykraft.protocol.messages.request_header import RequestHeaderData
from tests.support.command import DEADLINE_S


def send_request(address: str, request: Any, version: int) -> Any:
    """Send a Kafka request of a flexible version, and return its response."""
    host, _, port = address.rpartition(":")
    frame = RequestHeaderData(request.API_KEY, version, 1, "sample").encode(2) + request.encode(version)
    with socket.create_connection((host, int(port)), DEADLINE_S) as connection, connection.makefile("rb") as stream:
        connection.sendall(len(frame).to_bytes(4) + frame)
        return response_class(request.API_KEY).decode(stream.read(int.from_bytes(stream.read(4)))[5:], version)
