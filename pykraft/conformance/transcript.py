"""Decodes the requests and responses of a case for display."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple

import msgspec

from pykraft.conformance.report import Exchange
from pykraft.journal.request import Request
from pykraft.journal.text import response_json
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.jsonconv import to_json
from pykraft.transport import KafkaRequest

MESSAGE_MAX: Final = 300
"""The most characters of a message in a line of text."""
HEX_MAX: Final = 200
"""The most hex digits shown of a frame that cannot be decoded."""


class Line(NamedTuple):
    """A frame or the close of a connection. `message` has its fields as JSON, or its bytes in hex."""

    exchange: Exchange
    label: str
    message: str

    @property
    def heading(self) -> str:
        """The time, the connection, the direction and the label."""
        arrow = "→" if self.exchange.to == "target" else "←"
        return f"{self.exchange.t:7.3f} s  {self.exchange.connection:>2} {arrow} {self.label}"


def text_lines(wire: Iterable[Exchange]) -> Iterator[str]:
    """Yield the transcript as lines of text, with long messages truncated."""
    for line in transcript(wire):
        message = line.message if len(line.message) <= MESSAGE_MAX else f"{line.message[:MESSAGE_MAX]}…"
        yield f"{line.heading} {message}".rstrip()


def transcript(wire: Iterable[Exchange]) -> Iterator[Line]:
    """Yield a line for each frame."""
    pending: dict[tuple[int, bytes], Request] = {}
    for exchange in wire:
        frame = bytes.fromhex(exchange.hex)[4:]
        if not exchange.hex:
            yield Line(exchange, "closes the connection", "")
        elif exchange.api:
            request = Request(KafkaRequest(frame, "", is_incoming=True), 0)
            pending[exchange.connection, frame[4:8]] = request
            yield Line(exchange, f"{exchange.api} v{exchange.version}", _message_text(exchange, _request_json(request)))
        elif (exchange.connection, frame[:4]) in pending:
            request = pending.pop((exchange.connection, frame[:4]))
            request.answer = frame
            yield Line(exchange, f"{request.api} response", _message_text(exchange, _response_json(request)))
        else:
            yield Line(exchange, f"{len(exchange.hex) // 2} bytes", _message_text(exchange, None))


def _message_text(exchange: Exchange, message: Any) -> str:
    if message is not None:
        return msgspec.json.encode(message).decode()
    return exchange.hex if len(exchange.hex) <= HEX_MAX else f"{exchange.hex[:HEX_MAX]}…"


def _request_json(request: Request) -> Any:
    try:
        return to_json(request.message, request.version)
    except ProtocolError:
        return None


def _response_json(request: Request) -> Any:
    try:
        return response_json(request)
    except ProtocolError:
        return None
