"""Formats a journal's requests as lines of text and as JSON."""

from datetime import UTC, datetime
from typing import Any

from pykraft.journal.parties import Parties
from pykraft.journal.request import Request, has_succeeded, is_at_broker, outcome
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.jsonconv import to_json
from pykraft.protocol.message import Message


def utc(time_ms: int) -> str:
    """A time in ms since 1970 as `2024-05-01T12:00:00.000Z`."""
    return datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def sender(request: Request) -> str:
    """Return `broker ID` for a request from or to a broker, and otherwise the peer's address."""
    return request.sent.peer if request.broker is None else f"broker {request.broker}"


def record_offsets(request: Request) -> str:
    """The offsets of the records that a request wrote, such as `9, 12-15`."""
    return ", ".join(f"{first}" if first == last else f"{first}-{last}" for first, last in request.records)


def line_parts(request: Request) -> list[tuple[str, str]]:
    """Return a request's one-line summary as (text, style) pairs. A style is bad, good, warn, quiet, title or empty."""
    arrow = "→" if request.sent.is_incoming else "←"
    parts = [(utc(request.time_ms), "quiet")]
    try:
        who, api, result = sender(request), request.api, outcome(request)
        place = ""
        if is_at_broker(request):
            who, place = Parties().of(request), f" at {who}"
        elif not request.sent.is_incoming:
            who = Parties().of(request)
        tone = "warn" if request.answer is None else "good" if has_succeeded(request) else "bad"
        parts += [(f" {who:10} {arrow} ", ""), (api, "title"), (f" v{request.version}{place}: ", ""), (result, tone)]
    except ProtocolError as error:
        problem = f"{len(request.sent.frame)} bytes that are not a request: {error}"
        parts += [(f" {request.sent.peer:10} {arrow} ", ""), (problem, "bad")]
    if request.duration_s is not None:
        parts.append((f", {request.duration_s * 1000:.1f} ms", "quiet"))
    if request.records:
        parts.append((f", records {record_offsets(request)}", ""))
    return parts + [(f", {fault}", "warn") for fault in request.faults]


def one_line(request: Request) -> str:
    """Format a request as one line: time, peer, direction, API, outcome, duration, written offsets and faults.

    `→` marks a request that the node received, and `←` one that it sent.
    """
    return "".join([text for text, _ in line_parts(request)])


def as_json(request: Request) -> dict[str, Any]:
    """Return a request and its decoded response as a dict for JSON. If decoding fails, `error` has the reason."""
    fields: dict[str, Any] = {
        "time": utc(request.time_ms),
        "direction": "in" if request.sent.is_incoming else "out",
        "peer": request.sent.peer,
        "node_id": request.node_id,
        "duration_ms": None if request.duration_s is None else round(request.duration_s * 1000, 3),
        "records": request.records,
        "faults": request.faults,
        "unanswered": request.unanswered,
    }
    try:
        fields |= {"broker": request.broker, "client_id": request.client_id}
        fields |= {"api": request.api, "version": request.version}
        fields["request"] = to_json(request.message, request.version, records=is_at_broker(request))
        fields["response"] = response_json(request)
        fields["errors"] = request.errors
    except ProtocolError as error:
        fields["error"] = str(error)
    return fields


def response_json(request: Request) -> dict[str, Any] | None:
    """The decoded response, None while there is none. Raises ProtocolError."""
    response: Message | None = request.response
    if response is None:
        return None
    version = request.version
    if request.header.request_api_key == ApiKey.API_VERSIONS and version > response.MAX_VERSION:
        version = 0  # a version that is not offered is answered in version 0 (KIP-511)
    return to_json(response, version, records=is_at_broker(request))
