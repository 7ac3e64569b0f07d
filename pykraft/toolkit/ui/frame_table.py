"""Renders a request and its response as tables that show each field's name, value and raw bytes."""

import re
from collections.abc import Iterator
from itertools import islice
from typing import Final

from pykraft.broker.storage.record_batch import decode_records, split_batches
from pykraft.common.wording import and_more, counted
from pykraft.core.controller.errors import ApiError
from pykraft.core.log.batch import read_header
from pykraft.journal.request import Request, decode_response_to_with_version, is_at_broker
from pykraft.protocol.errors import ProtocolError, error_name
from pykraft.protocol.fields import FieldBytes, FrameFields, request_fields, response_fields
from pykraft.protocol.message import AnyStruct
from pykraft.protocol.uuids import uuid_to_text
from pykraft.toolkit.ui.elements import Element, Node, e, shortened
from pykraft.toolkit.ui.record_text import data_text

ROWS_MAX: Final = 400
HEX_BYTES_MAX: Final = 24
"""The most bytes of one field that are shown in hex."""
TEXT_MAX: Final = 300
DEPTH_MAX: Final = 6
RECORDS_MAX: Final = 10
"""The most records that are shown for one partition."""


def frame_tables(request: Request) -> Iterator[Element]:
    """Yield a table of a request's fields, and one of its response's fields if it has a response."""
    frame, response, has_records = request.sent.frame, request.answer, is_at_broker(request)
    yield e("h2", "Request ", e("small", f"{len(frame):,} bytes"))
    try:
        yield from _table(request_fields(frame), frame, has_records)
        if response is not None:
            yield e("h2", "Response ", e("small", f"{len(response):,} bytes"))
            yield from _table(
                response_fields(response, request.header.request_api_key, _response_version(request)),
                response,
                has_records,
            )
    except ProtocolError as error:
        yield e("p", str(error), class_="bad")
        yield e("p", e("code", _hex(frame if response is None else response)))


def _response_version(request: Request) -> int:
    try:
        return decode_response_to_with_version(request.header, request.answer or b"")[1]
    except ProtocolError:
        return request.version


def _table(found: FrameFields, frame: bytes, has_records: bool) -> Iterator[Element]:
    """Yield the table of a frame's fields.

    With `has_records`, `records` fields hold client records, which are listed too.
    """
    fields = [*found.header, *found.body]
    rows = []
    for number, field in enumerate(fields[:ROWS_MAX]):
        # For a field with nested fields, show only the bytes before the first one, such as an array's length.
        inside = fields[number + 1].start if number + 1 < len(fields) else field.end
        name = field.path.rpartition(".")[2]
        depth = min(field.path.count("."), DEPTH_MAX)
        value = _value(name, field)
        is_error = name == "errorCode" and bool(field.value)
        rows.append(
            e(
                "tr",
                e("th", *_words(name), scope="row", class_=f"depth-{depth}" if depth else None, title=field.path),
                e("td", e("bdi", value), class_="bad" if is_error else None),
                e("td", e("code", _hex(frame[field.start : min(inside, field.end)]))),
                class_="header" if number < len(found.header) else None,
            )
        )
        if has_records and name == "records" and isinstance(field.value, bytes):
            rows += _record_rows(field.value, min(depth + 1, DEPTH_MAX))
    head = e("thead", e("tr", *(e("th", title, scope="col") for title in ("Field", "Value", "Bytes"))))
    yield e("div", e("table", head, e("tbody", *rows), class_="fields"), class_="wide")
    if len(fields) > ROWS_MAX:
        yield e("p", f"{and_more(len(fields) - ROWS_MAX)}; `pykraft journal show --json` has all", class_="more")
    if found.problem is not None:
        yield e("p", found.problem, class_="bad")


def _words(name: str) -> list[Node]:
    """Insert `<wbr>` between the words of a camelCase field name, so that it wraps only there."""
    return [part for word in re.split(r"(?=[A-Z])", name) for part in (e("wbr"), word)][1:]


def _record_rows(batches: bytes, depth: int) -> list[Element]:
    """Return table rows with the keys and values of the first RECORDS_MAX records, or no rows if decoding fails."""
    try:
        found = split_batches(batches)
        records = [*islice((each for batch in found for each in decode_records(batch)), RECORDS_MAX)]
        left = sum(read_header(batch).record_count for batch in split_batches(batches)) - len(records)
    except ApiError, ValueError:
        return []
    texts = [(f"record {each.offset}", f"key {data_text(each.key)}, value {data_text(each.value)}") for each in records]
    if left > 0:
        texts.append(("…", and_more(left)))
    return [
        e("tr", e("th", name, scope="row", class_=f"depth-{depth}"), e("td", e("bdi", text), colspan=2))
        for name, text in texts
    ]


def _value(name: str, field: FieldBytes) -> str:
    value = field.value
    if value is None:
        return "null" if field.end > field.start else ""
    if isinstance(value, list):
        return counted(len(value), "element")
    if isinstance(value, AnyStruct):
        return ""
    if field.kind == "uuid":
        return uuid_to_text(value)
    if isinstance(value, bytes):
        return f"{len(value):,} bytes"
    if name == "errorCode":
        return f"{value} {error_name(value)}"
    return shortened(str(value).lower() if isinstance(value, bool) else str(value), TEXT_MAX)


def _hex(data: bytes) -> str:
    shown = data[:HEX_BYTES_MAX].hex(" ")
    return shown if len(data) <= HEX_BYTES_MAX else f"{shown} … {len(data) - HEX_BYTES_MAX:,} more"
