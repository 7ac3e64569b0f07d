"""Compares the requests and responses in two journals, ignoring values that differ in every run.

It ignores UUIDs, record batches, the frames nested in Envelopes, secrets, and the fields that match `VARYING`.
"""

import re
from collections.abc import Collection, Iterable, Iterator
from typing import Any, Final, NamedTuple

import msgspec

from pykraft.core.controller.secrets import SECRET_FIELDS
from pykraft.journal.request import Request
from pykraft.journal.text import sender
from pykraft.protocol.errors import ProtocolError, error_name
from pykraft.protocol.layout import layout
from pykraft.protocol.message import AnyStruct

VARYING: Final = re.compile(
    r"cluster_id|.*(epoch|offset|timestamp|watermark).*|host|port|producer_id.*|session_id|throttle_time_ms|timeout_ms"
)
"""Matches the names of fields that differ in every run: ids, addresses, times, offsets and epochs."""
GIVEN_UP: Final = frozenset({"cancelled", "the journal ends before the response"})
"""The `Request.unanswered` values for a cancelled or incompletely recorded request, which comparisons ignore."""
_NEVER_COMPARED: Final = SECRET_FIELDS | {"request_data", "response_data", "unknown_tagged_fields"}
_encode: Final = msgspec.json.Encoder(order="sorted").encode


def comparable(value: object, version: int, ignored: Collection[str] = ()) -> Any:
    """Convert a message to dicts and lists with Kafka's field names, without the fields that differ in every run.

    Structs in a list are sorted, as Kafka's hash maps have them in any order. `ignored` names further fields to omit,
    such as `zkMigrationReady`.
    """
    if isinstance(value, list | tuple):
        found = [comparable(each, version, ignored) for each in value]
        return sorted(found, key=_identity) if found and isinstance(found[0], dict) else found
    if not isinstance(value, AnyStruct):
        return value.hex() if isinstance(value, bytes) else value
    return {
        field.name: comparable(getattr(value, field.attr), version, ignored)
        for field in layout(type(value))
        if version in field.versions
        and field.kind not in ("uuid", "records")
        and field.attr not in _NEVER_COMPARED
        and field.name not in ignored
        and not VARYING.fullmatch(field.attr)
    }


def _identity(struct: dict[str, Any]) -> bytes:
    """Return a key that identifies a list entry: its encoded fields without errorCode and errorMessage."""
    return _encode({name: value for name, value in struct.items() if name not in ("errorCode", "errorMessage")})


def differences(old: Any, new: Any, path: str = "") -> Iterator[str]:
    """Yield a line `path: old → new` for each field in which two messages, as dicts and lists, differ."""
    if isinstance(old, dict) and isinstance(new, dict):
        for name in old | new:
            yield from differences(old.get(name), new.get(name), f"{path}.{name}" if path else name)
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for index, pair in enumerate(zip(old, new, strict=True)):
            yield from differences(*pair, f"{path}[{index}]")
    elif old != new:
        yield f"{path or 'all'}: {_shown(path, old)} → {_shown(path, new)}"


def _shown(path: str, value: Any) -> str:
    if path.endswith("errorCode") and isinstance(value, int):
        return error_name(value)
    return msgspec.json.encode(value).decode()


class Difference(NamedTuple):
    """A request that is in only one of two journals, or that got different responses in them.

    `only_in` is the index (0 or 1) of the only journal with the request, or None if both have it. `answers` has the
    responses that are unique to each journal.
    """

    sender: str
    is_incoming: bool
    api: str
    version: int
    request: Any
    only_in: int | None
    answers: tuple[list[Any], list[Any]]


Asked = tuple[str, bool, str, int, bytes]
Run = dict[Asked, dict[bytes, None]]
"""Maps each distinct request of a journal to its distinct responses. The messages are encoded as JSON."""


def summarize(requests: Iterable[Request], ignored: Collection[str] = ()) -> Run:
    """Map each distinct request of a journal to its distinct responses. Memory grows with the distinct requests."""
    run: Run = {}
    for request in requests:
        if request.unanswered in GIVEN_UP:
            continue
        # Clients have another port in each run.
        who = sender(request) if request.is_readable and request.broker is not None else "a client"
        try:
            request_json = _encode(comparable(request.message, request.version, ignored))
            key = who, request.sent.is_incoming, request.api, request.version, request_json
        except ProtocolError as error:
            key = who, request.sent.is_incoming, "undecodable", -1, _encode(str(error))
        run.setdefault(key, {})[_encode(_comparable_response(request, ignored))] = None
    return run


def _comparable_response(request: Request, ignored: Collection[str]) -> Any:
    try:
        return request.unanswered if request.answer is None else comparable(request.response, request.version, ignored)
    except ProtocolError as error:
        return f"cannot be decoded: {error}"


def compare(first: Run, second: Run) -> Iterator[Difference]:
    """Yield the differences between two runs in the first run's order, and then the requests only in the second."""
    decode = msgspec.json.decode
    for key in first | second:
        responses, others = first.get(key), second.get(key)
        only_in = 0 if others is None else 1 if responses is None else None
        responses, others = responses or {}, others or {}
        if only_in is None and responses.keys() == others.keys():
            continue
        sides = (
            [decode(each) for each in responses if each not in others],
            [decode(each) for each in others if each not in responses],
        )
        yield Difference(*key[:4], decode(key[4]), only_in, sides)
