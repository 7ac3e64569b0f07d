"""Decodes the requests and responses of a case for display."""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec

from pykraft.conformance.report import Exchange
from pykraft.journal.request import Request
from pykraft.journal.text import response_json
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.jsonconv import to_json
from pykraft.toolkit.ui.elements import shortened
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
        yield f"{line.heading} {shortened(line.message, MESSAGE_MAX)}".rstrip()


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
            yield Line(exchange, f"{exchange.api} v{exchange.version}", _message_text(exchange, request))
        elif (exchange.connection, frame[:4]) in pending:
            request = pending.pop((exchange.connection, frame[:4]))
            request.answer = frame
            yield Line(exchange, f"{request.api} response", _message_text(exchange, request))
        else:
            yield Line(exchange, f"{len(exchange.hex) // 2} bytes", _message_text(exchange))


def _message_text(exchange: Exchange, request: Request | None = None) -> str:
    """Return the request as JSON, or its response if it has one. Bytes that cannot be decoded are shown in hex."""
    with suppress(ProtocolError):
        if request is not None:
            message = to_json(request.message, request.version) if request.answer is None else response_json(request)
            return msgspec.json.encode(message).decode()
    return shortened(exchange.hex, HEX_MAX)
