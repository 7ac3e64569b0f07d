"""The web UI's request list: summarizes each request, renders its row, and searches the rows."""

import math
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from pykraft.journal.parties import Parties
from pykraft.journal.request import Request, has_succeeded, is_at_broker, outcome
from pykraft.journal.subjects import Subjects
from pykraft.journal.text import record_offsets
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.frame import decode_request_header
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.toolkit.log.records.formatting import clock
from pykraft.toolkit.ui.elements import Element, e, shortened
from pykraft.toolkit.ui.lanes import percent
from pykraft.toolkit.ui.search import Search

NO_RESPONSE: Final = "no response"
UNREADABLE: Final = "invalid request"
FENCED: Final = "fenced"
"""The outcome shown for a BrokerHeartbeat that leaves the broker fenced although it did not request fencing.

If this outcome repeats, the broker is not catching up with the metadata log.
"""
TEXT_CLASSES: Final = {"error": "bad", NO_RESPONSE: "warn", FENCED: "warn", "ok": "quiet"}
"""The CSS class for each outcome of a request."""
SUBJECT_LENGTH: Final = 200
BAR_FROM_S: Final = 0.0001
BAR_DECADES: Final = 5
"""The orders of magnitude covered by the logarithmic response time bar: from 0.1 ms (empty) to 10 s (full)."""
UNPAIRED_KEPT: Final = 1_000
RENAMED_MAX: Final = 100
"""Once more than this many senders have been renamed, their names in earlier rows are no longer updated.

Each update costs a pass over all rows.
"""


class Line(NamedTuple):
    """A row of the request list. `subject` names what the request is about, and `result` is a key of TEXT_CLASSES."""

    request: Request
    who: str
    api: str
    subject: str
    text: str
    result: str


class LineReader:
    """Turns a journal's requests into rows of the request list, including requests that cannot be decoded."""

    def __init__(self, topic_names: dict[bytes, str] | None = None) -> None:
        self._parties, self._subjects = Parties(), Subjects(topic_names)
        self._applied: dict[str, str] = {}

    def read(self, request: Request) -> Line:
        """Summarize a request as a row of the list: its sender, API, subject and outcome."""
        who = self._parties.of(request)
        try:
            api, text = request.api, outcome(request)
        except ProtocolError as error:
            return Line(request, who, UNREADABLE, "", str(error), "error")
        result = NO_RESPONSE if request.answer is None else "ok" if has_succeeded(request) else "error"
        if result == "ok" and api == "BrokerHeartbeat":
            with suppress(ProtocolError):
                if request.response.is_fenced and not request.message.want_fence:
                    text, result = "ok, stays fenced", FENCED
        return Line(request, who, api, ", ".join(self._subjects.of(request)), text, result)

    def correct(self, lines: list[Line]) -> None:
        """Update the senders' names in earlier rows, for example once a later request has identified a controller."""
        renamed = self._parties.renamed
        if renamed != self._applied and len(renamed) <= RENAMED_MAX:
            self._applied = renamed.copy()
            for place, line in enumerate(lines):
                if line.who in renamed:
                    lines[place] = line._replace(who=renamed[line.who])


class Envelopes:
    """Pairs each forwarded request with its Envelope request. The two can arrive in either order."""

    def __init__(self) -> None:
        self.of: dict[int, int] = {}
        """Maps the number of a forwarded request to the number of its Envelope request."""
        self._unpaired: dict[tuple[object, ...], int] = {}

    def add(self, number: int, line: Line) -> None:
        """Pair a forwarded request or an Envelope with its counterpart, or remember it until that arrives."""
        sent, is_envelope = line.request.sent, line.api == "Envelope"
        if not sent.is_incoming or is_at_broker(line.request) or not (is_envelope or sent.broker_id is not None):
            return
        try:
            header: RequestHeaderData = line.request.header
            if is_envelope:
                header = decode_request_header(line.request.message.request_data)[0]
        except ProtocolError:
            return
        key = sent.peer, header.request_api_key, header.client_id, header.correlation_id
        other = self._unpaired.pop((*key, not is_envelope), None)
        if other is None:
            self._unpaired[*key, is_envelope] = number
            if len(self._unpaired) > UNPAIRED_KEPT:
                del self._unpaired[next(iter(self._unpaired))]
        elif is_envelope:
            self.of[other] = number
        else:
            self.of[number] = other

    def forget(self, before: int) -> None:
        """Forget the Envelopes of the forwarded requests whose number is below `before`."""
        self.of = {inner: outer for inner, outer in self.of.items() if inner >= before}

    def arranged(self, numbers: Sequence[int]) -> Iterator[tuple[int, bool]]:
        """Yield (request number, is nested) in display order, with each forwarded request nested under its Envelope."""
        listed, envelope_of = set(numbers), self.of.get
        inside = {outer: number for number in numbers if (outer := envelope_of(number)) in listed}
        for number in numbers:
            if envelope_of(number) not in listed:
                yield number, False
            if number in inside:
                yield inside[number], True


def has_words(line: Line, search: Search) -> bool:
    """Return whether a request's row matches the words of a search."""
    request = line.request
    client = (request.client_id or "") if line.api != UNREADABLE else ""
    texts = line.who, line.api, line.subject, line.text, client, receiver(request), *request.faults
    return search.matches("\n".join(texts), request.time_ms)


def table(rows: Sequence[Element]) -> Element:
    """Render the request list: the column headings, followed by `rows`."""
    heads = e(
        "div",
        e("span", "Time"),
        e("span", "Node"),
        e("span", "Request", title="→ is received, ← is sent to the node"),
        e("span", e("span", "Subject"), e("span", "Result"), class_="about"),
        e("span", "Duration", class_="took", title="The bars are logarithmic, from 0.1 ms to 10 s"),
        e("span", "Records", class_="records", title="The offsets of the records that the request wrote"),
        class_="heads",
    )
    return e("div", heads, e("ol", *rows, class_="lines"), class_="requests")


def row(line: Line, link: str, *, is_nested: bool, is_chosen: bool = False) -> Element:
    """Render a request's row.

    With `is_nested` it is a forwarded request below its Envelope, and shows the client id.
    """
    request, subject = line.request, shortened(line.subject, SUBJECT_LENGTH)
    who = (is_nested and request.client_id) or line.who
    mark = "└" if is_nested else "→" if request.sent.is_incoming else "←"
    at = e("small", f" at {request.node_id}", title=receiver(request)) if is_at_broker(request) else None
    fault = e("span", "fault", class_="fault", title="; ".join(request.faults)) if request.faults else None
    return e(
        "li",
        e(
            "a",
            e("time", clock(request.time_ms, with_ms=True)),
            e("span", e("bdi", who), class_="who", title=who),
            e("span", e("span", mark, class_="quiet"), f" {line.api}", at, fault, class_="api", title=line.api),
            e(
                "span",
                e("bdi", subject, title=subject or None),
                e("span", line.text, class_=f"result {TEXT_CLASSES[line.result]}", title=line.text),
                class_="about",
            ),
            e("span", took(request), _bar(request.duration_s), class_="took"),
            e("span", record_offsets(request), class_="records"),
            href=link,
            aria_current="true" if is_chosen else None,
            class_="nested" if is_nested else None,
        ),
    )


def receiver(request: Request) -> str:
    """Return `broker N` for a request that a broker received, or an empty string for a controller."""
    return f"broker {request.node_id}" if is_at_broker(request) else ""


def took(request: Request) -> str:
    """Format a request's response time. Return an empty string if the request has not completed."""
    if request.duration_s is None:
        return ""
    return f"{request.duration_s * 1000:.1f} ms" if request.duration_s < 1 else f"{request.duration_s:,.2f} s"


def _bar(duration_s: float | None) -> Element:
    decades = math.log10(max(duration_s or 0, BAR_FROM_S) / BAR_FROM_S)
    width = percent(round(100 * min(1, decades / BAR_DECADES)))
    return e("svg", e("rect", width=width, height="100%"), aria_hidden="true")
