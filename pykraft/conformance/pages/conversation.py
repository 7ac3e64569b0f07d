"""Renders a case's requests and responses as HTML. A frame with a wrong field is expanded, with the field marked."""

import json
import math
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from msgspec.structs import replace

from pykraft.common.wording import counted
from pykraft.conformance.pages.marks import Place, marks
from pykraft.conformance.report import Result, differences
from pykraft.conformance.rows import Comparison, rows_of, text
from pykraft.conformance.transcript import Line, transcript
from pykraft.toolkit.ui.elements import Element, Node, e, shortened

ENTRIES_MAX: Final = 100
"""The most entries shown of an array, besides those with a marked field."""
VALUE_MAX: Final = 300
"""The most characters shown of a value."""
_CONTEXT_FRAMES: Final = 8
"""The number of frames before a failed check that stay visible when no field is marked."""
_ERROR: Final = re.compile(r"-?\d+ [A-Z_]+")
_RESPONSE: Final = " response"


def conversation(result: Result) -> Iterator[Element]:
    """Yield a case's requests and responses as HTML.

    The frames before the first mismatch and the frames of the clean-up are collapsed.
    """
    lines = list(transcript(result.wire))
    bodies = [json.loads(line.message) if line.message.startswith("{") else line.message for line in lines]
    checked = sum(line.exchange.t <= (math.inf if result.checked_s is None else result.checked_s) for line in lines)
    named = [(_name(line), body) for line, body in zip(lines[:checked], bodies, strict=False)]
    marked = marks(named, _rows(result))
    differing = {int(place[0]) for place in marked}
    unfolded = differing | {_request_of(lines, index) for index in differing}
    frames = [
        _frame(line, list(_fields((index,), body, marked)), is_open=index in unfolded, differs=index in differing)
        for index, (line, body) in enumerate(zip(lines, bodies, strict=True))
    ]
    start = min(unfolded, default=max(0, checked - _CONTEXT_FRAMES) if differences(result) else 0)
    if start:
        yield _folded(counted(start, "earlier frame"), frames[:start])
    yield e("div", *frames[start:checked], class_="frames")
    if after := frames[checked:]:
        yield _folded(f"{counted(len(after), 'frame')} of the clean-up", after)


def _rows(result: Result) -> list[Comparison]:
    """Return a result's comparisons. If the report stores none, derive them from its expected and actual values."""
    if result.rows:
        return result.rows
    labelled = rows_of("", result.expected, result.got)
    if all(_ERROR.fullmatch(row.actual) and row.field and "errorCode" not in row.field for row in labelled):
        return [replace(row, field="errorCode", part=row.field) for row in labelled]
    return differences(result)


def _folded(title: str, frames: list[Element]) -> Element:
    return e("details", e("summary", title), e("div", *frames, class_="frames"), class_="more")


def _name(line: Line) -> str:
    """Return a message's name as it appears in field paths, such as `FetchResponse`."""
    return f"{line.exchange.api}Request" if line.exchange.api else f"{line.label.removesuffix(_RESPONSE)}Response"


def _request_of(lines: list[Line], index: int) -> int:
    """Return the index of the request that belongs to the response at `index`, or `index` if there is none."""
    response = lines[index].exchange
    for earlier in reversed(range(0 if response.api else index)):
        request = lines[earlier].exchange
        # The correlation id follows the size in a response, and the API key and version in a request.
        if request.api and request.connection == response.connection and request.hex[16:24] == response.hex[8:16]:
            return earlier
    return index


def _frame(line: Line, fields: list[Element], *, is_open: bool, differs: bool) -> Element:
    to_target = line.exchange.to == "target"
    heading = (
        e("small", f"{line.exchange.t:.3f} s"),
        e("span", "→" if to_target else "←", title="to the target" if to_target else "from the target"),
        e("b" if differs else "span", line.label, class_="bad" if differs else None),
        e("small", "conn", e("span", "ection"), f" {line.exchange.connection}"),
    )
    if not line.message:
        return e("p", *heading)
    return e("details", e("summary", *heading), e("code", *fields, None if fields else "no fields"), open=is_open)


def _fields(place: Place, value: Any, marked: Mapping[Place, Comparison]) -> Iterator[Element]:
    """Yield a line for each field of a struct, or a block for each struct of an array."""
    if isinstance(value, dict):
        for key, each in value.items():
            yield _field((*place, key), each, marked)
    elif isinstance(value, list):
        kept = {each[len(place)] for each in marked if len(each) > len(place) and each[: len(place)] == place}
        shown = [index for index in range(len(value)) if index < ENTRIES_MAX or index in kept]
        yield from (e("div", *_fields((*place, index), value[index], marked), class_="entry") for index in shown)
        if len(shown) < len(value):
            yield e("div", e("i", f"{len(value) - len(shown)} more entries are in the JSON report"))
    else:
        yield e("div", value)


def _field(place: Place, value: Any, marked: Mapping[Place, Comparison]) -> Element:
    name = str(place[-1])
    is_nested = value and isinstance(value[0] if isinstance(value, list) else value, dict)
    line: list[Node] = [e("i", name)] if is_nested else [e("i", name), f" {_value(name, value)}"]
    if (row := marked.get(place)) is not None:
        line = [e("mark", e("span", *line), " ", e("b", f"expected {shortened(row.expected, VALUE_MAX)}"))]
    return e("div", *line, *(_fields(place, value, marked) if is_nested else ()))


def _value(name: str, value: Any) -> str:
    return shortened(text(value, name) if isinstance(value, int) else json.dumps(value, ensure_ascii=False), VALUE_MAX)
