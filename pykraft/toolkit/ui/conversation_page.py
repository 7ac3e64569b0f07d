"""The web UI's requests page: a journal's requests, the selected request's fields, and a timeline by node."""

import re
from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache, lru_cache, partial
from typing import Any, Final, NamedTuple

import msgspec

from pykraft.journal.request import Request, is_at_broker
from pykraft.journal.text import record_offsets
from pykraft.toolkit.ui.address import ClusterAddress, ConversationAddress, LinkError
from pykraft.toolkit.ui.elements import Element, Node, e, shortened
from pykraft.toolkit.ui.fault_rule import suggested_rule
from pykraft.toolkit.ui.frame_table import frame_tables
from pykraft.toolkit.ui.lanes import Span, axis, lane
from pykraft.toolkit.ui.page import Reading, View, hidden, time_line
from pykraft.toolkit.ui.paging import SERVED
from pykraft.toolkit.ui.request_list import (
    FENCED,
    NO_RESPONSE,
    SUBJECT_LENGTH,
    TEXT_CLASSES,
    Envelopes,
    Line,
    LineReader,
    has_words,
    receiver,
    row,
    table,
    took,
)
from pykraft.toolkit.ui.search import Search

AROUND: Final = 100
"""How many requests are listed before and after the chosen one."""
LANES_MAX: Final = 8
"""The most rows in the timeline. With more nodes, the least busy ones share the last row."""
KEPT_BYTES_MAX: Final = 512 * 1024 * 1024
"""The memory limit for stored requests. Above it, the older half is dropped."""
LINE_BYTES: Final = 1_500
"""The estimated memory overhead of a stored request, besides its frames, which are usually far smaller."""
_TONES: Final = {"error": "bad", NO_RESPONSE: "warn", FENCED: "warn", "ok": "calm"}


class _Summary(NamedTuple):
    """The cached request counts and timeline, valid while the page has this `version`."""

    version: int
    senders: Counter[str]
    apis: Counter[str]
    choices: Counter[str]
    timeline: Element


class _Parts(NamedTuple):
    """The callbacks from which the requests page is built.

    `matching` returns the indexes of the requests that pass a URL's filters. `row` renders a request's row in the list,
    and `side` renders its details.
    """

    matching: Callable[[ConversationAddress], list[int]]
    row: Callable[[int, bool], Element]
    side: Callable[[int], Element]


class ConversationPage:
    """Renders the requests read so far.

    Requests are numbered from 0, and keep their numbers when old ones are dropped.
    """

    def __init__(self, reading: Reading) -> None:
        self._reading = reading
        self.addresses_of_nodes: Mapping[int, str] = {}
        """The plaintext listener of each node to which a request can be sent again."""
        self.topic_names: dict[bytes, str] = {}
        """Topic names by id, for the topics that no request mentions by name."""
        self._kept: tuple[int, list[Line]] = 0, []
        """The number of the oldest request still in memory, and the rows from that request on."""
        self._by_record: dict[int, int] = {}
        """Maps the offset of the last metadata record that a request wrote to the request's number."""
        self._unfinished: dict[tuple[int, int], int] = {}
        """Maps the journal's number and the time of each request without an outcome to the request's number here."""
        self._has_brokers = False
        self._envelopes = Envelopes()
        self._summary: _Summary | None = None

    @property
    def version(self) -> int:
        return self._reading.version

    @property
    def is_read(self) -> bool:
        return self._reading.is_done

    def __len__(self) -> int:
        """Return the number of requests that are still in memory."""
        return len(self._kept[1])

    def read(self, requests: Iterable[Request | None], on_more: Callable[[], None]) -> None:
        """Add requests to the page, and call `on_more` after each. A None item marks the journal's current end.

        A request that comes again with its outcome replaces its earlier row.
        """
        self._reading.run(self._take(requests), on_more)

    def _take(self, requests: Iterable[Request | None]) -> Iterator[Line | None]:
        kept_bytes, reader = 0, LineReader(self.topic_names)
        for request in requests:
            if request is None:
                yield None
                continue
            first, lines = self._kept
            line = reader.read(request)
            reader.correct(lines)
            self._has_brokers |= is_at_broker(request)
            if (number := self._unfinished.pop((request.number, request.time_ms), -1)) >= first:
                kept_bytes += _size(line) - _size(lines[number - first])
                lines[number - first] = line
                self._by_record.update((last, number) for _, last in request.records)
                yield line
                continue
            kept_bytes += _size(line)
            if kept_bytes > KEPT_BYTES_MAX:
                half = len(lines) // 2
                first, lines = self._kept = first + half, lines[half:]
                self._by_record = {record: number for record, number in self._by_record.items() if number >= first}
                self._envelopes.forget(first)
                kept_bytes = sum(map(_size, lines)) + _size(line)
            self._by_record.update((last, first + len(lines)) for _, last in request.records)
            self._envelopes.add(first + len(lines), line)
            if request.number and request.duration_s is None:
                self._unfinished[request.number, request.time_ms] = first + len(lines)
            lines.append(line)
            yield line

    def cause(self, offset: int) -> Node | None:
        """Return a link to the request that wrote the metadata records ending at `offset`, if it is still listed."""
        first, lines = self._kept
        number = self._by_record.get(offset, -1) - first
        if number < 0:
            return None
        line = lines[number]
        link = ConversationAddress(page="requests", at=first + number).link()
        return e("a", "by ", e("bdi", f"{line.api} of {line.who}"), href=link, class_="cause")

    def opening(self, query: Mapping[str, str]) -> View:
        """Return the placeholder view that is shown while the journal is read. Raises LinkError."""
        return self._reading.nothing(ConversationAddress.of(query), self.version)

    def show(self, query: Mapping[str, str]) -> View:
        """Render the view that a URL's query selects. Raises LinkError."""
        address, version, (first, lines) = ConversationAddress.of(query), self.version, self._kept
        size = len(lines)
        if not size:
            return self._reading.nothing(address, version)
        place = size if address.step is None else min(address.step, size)
        if address.at is not None:
            place = min(max(0, address.at - first), size)
        address = msgspec.structs.replace(address, at=None if place == size else first + place, step=None)
        return self._view(address, place, size, version)

    def addresses(self, requests_max: int) -> dict[int, list[ConversationAddress]]:
        """Return the URL parameters of every filter for the latest `requests_max` requests, by request index."""
        first, lines = self._kept
        size = len(lines)
        choices: list[Any] = list(_CHOICES)
        return {
            place: [ConversationAddress(at=first + place, only=only) for only in choices]
            for place in range(max(0, size - requests_max), size)
        }

    def first_at(self, step: int) -> int:
        """Return the `at` that selects the request at an index."""
        return self._kept[0] + step

    def views(self, places: Mapping[int, Sequence[ConversationAddress]]) -> Iterator[list[View]]:
        """Yield the rendered views of each request, for an HTML export.

        The views share their row elements, so the page's script adds the current filter to the rows' links.
        """
        first, lines = self._kept
        size = len(lines)
        matching = cache(partial(_matching, lines))
        shared = _Parts(
            lambda address: matching(ConversationAddress(only=address.only)),
            cache(partial(_row, first, lines, ConversationAddress())),
            lru_cache(len(_CHOICES))(partial(self._side, first, lines)),
        )
        for place, addresses in places.items():
            yield [self._view(address, place, size, self.version, shared) for address in addresses]

    def _side(self, first: int, lines: Sequence[Line], place: int) -> Element:
        return e("section", *self._exchange(lines[place], first + place), class_="side exchange")

    def _view(
        self, address: ConversationAddress, place: int, size: int, version: int, parts: _Parts | None = None
    ) -> View:
        """Render the page for the first `size` requests, with the request at index `place` selected."""
        first, lines = self._kept
        matching, plain_row, side = parts or _Parts(
            partial(_matching, lines[:size]), partial(_row, first, lines, address), partial(self._side, first, lines)
        )
        matches = matching(address)
        around = max(0, bisect_right(matches, place) - 1)
        chosen = matches[around] if matches else min(place, size - 1)
        window = range(len(matches))[max(0, around - AROUND) : around + AROUND + 1]
        listed = [first + each for each in matches[window.start : window.stop]]
        rows = [
            _row(first, lines, address, chosen, is_nested, is_chosen=True)
            if number - first == chosen
            else plain_row(number - first, is_nested)
            for number, is_nested in self._envelopes.arranged(listed)
        ]
        if window.start:
            rows.insert(0, _further("Earlier", window.start, address.link(at=first + matches[window.start - 1])))
        elif first:
            rows.insert(0, e("li", f"The first {first:,} requests are no longer in memory.", class_="further"))
        if later := len(matches) - window.stop:
            rows.append(_further("Later", later, address.link(at=first + matches[window.stop])))
        shown = table(rows) if rows else e("p", "No request matches the filter.", class_="empty")
        where = f"Request {first + chosen + 1:,} of {first + size:,}"
        summary = self._summary
        if summary is None or summary.version != version:
            summary = self._summary = _summary(version, lines[:size])
        if address.who or address.api or address.find:
            others = matching(msgspec.structs.replace(address, only="")) if address.only else matches
            summary = summary._replace(choices=_choices(lines[each] for each in others))
        nodes: list[Node] = [
            self._reading.head(address, lines[chosen].request.time_ms, where),
            e("div", _filters(summary, address), e("section", shown), class_="main panel"),
            side(chosen) if matches else e("section", class_="side exchange"),
            time_line(summary.timeline, address, place, size),
        ]
        return View(self._reading.name, address.link(), version, nodes)

    def _exchange(self, line: Line, number: int) -> Iterator[Node]:
        """Yield the details of a request and its response, with a link to its changes if there is a cluster page."""
        request = line.request
        records: Node = record_offsets(request)
        if self._reading.others and request.records:
            records = e("a", records, href=ClusterAddress(at=request.records[-1][1]).link())
        rule = suggested_rule(request, self.topic_names, has_brokers=self._has_brokers)
        parties = dict.fromkeys((line.who, request.sent.peer))  # Some have no other name than their address.
        facts: dict[str, Node] = {
            "Result": e("bdi", line.text, class_=TEXT_CLASSES[line.result]),
            "Subject": line.subject and e("bdi", shortened(line.subject, SUBJECT_LENGTH)),
            "From" if request.sent.is_incoming else "To": e("bdi", ", ".join(parties)),
            "At": receiver(request),
            "Forwarded": "in an Envelope" if number in self._envelopes.of else "",
            "Records": records,
            "Duration": took(request),
            "Fault rules": "; ".join(request.faults),
            "As a rule": e("code", rule.python) if rule else "",
            "In a shell": e("code", rule.command) if rule and rule.command else "",
        }
        yield e("h2", line.api, f" v{request.version}" if request.is_readable else "")
        yield e("dl", *(part for name, fact in facts.items() if fact for part in (e("dt", name), e("dd", fact))))
        if request.sent.is_incoming and request.is_readable and request.node_id in self.addresses_of_nodes:
            newest = ConversationAddress(page="requests", who=line.who, api=line.api)
            button = e("button", "Send again", title=f"Send the same bytes to node {request.node_id} again")
            yield e("form", button, method="post", action=f"again?at={number}", data_then=newest.link())
        yield from frame_tables(request)

    def request(self, number: int) -> Request:
        """Return the request with this number. Raises LinkError if it is no longer in memory."""
        first, lines = self._kept
        if not first <= number < first + len(lines):
            raise LinkError("this request is no longer in memory")
        return lines[number - first].request


def _matching(lines: Sequence[Line], address: ConversationAddress) -> list[int]:
    who, api, only, search = address.who, address.api, address.only, Search(address.find)
    return [
        number
        for number, line in enumerate(lines)
        if who in ("", line.who) and api in ("", line.api) and _is_chosen(line, only)
        if not search or has_words(line, search)
    ]


def _further(side: str, count: int, link: str) -> Element:
    return e("li", e("a", f"{side} requests ", e("small", f"{count:,}"), href=link, class_=SERVED), class_="further")


def _choices(lines: Iterable[Line]) -> Counter[str]:
    return Counter(only for line in lines for only in _CHOICES if _is_chosen(line, only))


def _row(
    first: int,
    lines: Sequence[Line],
    address: ConversationAddress,
    place: int,
    is_nested: bool,
    is_chosen: bool = False,
) -> Element:
    return row(lines[place], address.link(at=first + place), is_nested=is_nested, is_chosen=is_chosen)


def _size(line: Line) -> int:
    return LINE_BYTES + len(line.subject) + len(line.request.sent.frame) + len(line.request.answer or b"")


def _summary(version: int, lines: Sequence[Line]) -> _Summary:
    senders = Counter(line.who for line in lines)
    busiest = sorted(senders, key=lambda name: (_is_client(name), -senders[name]))
    named = sorted(busiest if len(busiest) <= LANES_MAX else busiest[: LANES_MAX - 1], key=_by_numbers)
    lanes: dict[str, list[Span]] = {name: [] for name in named}
    others: list[Span] = []
    for number, line in enumerate(lines):
        track = lanes.get(line.who, others)
        if track and track[-1].start == number:
            track.pop()  # the lane goes on
        if not track or track[-1].text != line.result:
            track.append(Span(number, line.result))
        track.append(Span(number + 1, ""))
    labelled = [*lanes.items(), *([(f"{len(senders) - len(named):,} others", others)] if others else [])]
    times = axis(lambda number: lines[number].request.time_ms, len(lines))
    return _Summary(
        version=version,
        senders=senders,
        apis=Counter(line.api for line in lines),
        choices=_choices(lines),
        timeline=e("div", *(lane(name, spans, len(lines), _TONES) for name, spans in labelled), times),
    )


def _is_client(name: str) -> bool:
    return not name.startswith(("broker ", "controller "))


def _by_numbers(name: str) -> tuple[bool, str]:
    """Return a sort key that puts cluster nodes before clients, and `broker 2` before `broker 10`."""
    return _is_client(name), re.sub(r"\d+", lambda number: number[0].zfill(10), name)


def _filters(summary: _Summary, address: ConversationAddress) -> Element:
    links = [
        e(
            "a",
            text,
            _number(summary.choices[only], only) if only else None,
            href=address.link(only=only),
            aria_current="true" if address.only == only else None,
        )
        for only, text in _CHOICES.items()
        if only in ("", "errors", address.only) or summary.choices[only]
    ]
    fields = (
        e(
            "input",
            type="search",
            name="find",
            value=address.find,
            placeholder="Search",
            aria_label="Search",
            title="Words in any column; -word leaves requests out",
        ),
        _select("who", "All nodes", summary.senders, address.who),
        _select("api", "All APIs", summary.apis, address.api),
    )
    rest = hidden(address, "who", "api", "find")
    return e("form", *fields, *rest, e("button", "Show"), *links, class_="filters", role="search")


def _number(count: int, only: str) -> Node:
    return e("span", f" {count:,}", class_="bad" if count and only == "errors" else None)


_CHOICES: Final = {"": "All", "errors": "Errors", "rare": "Without routine traffic", "records": "Changes"}
_ROUTINE: Final = frozenset({"Fetch", "BrokerHeartbeat", "BeginQuorumEpoch", "Produce", "Heartbeat"})


def _is_chosen(line: Line, only: str) -> bool:
    """Whether a request's row passes the filter `only`, such as `errors`. An empty filter passes all rows."""
    if only == "errors":
        return line.result in ("error", NO_RESPONSE)
    if only == "rare":
        return line.api not in _ROUTINE or line.result != "ok"
    return not only or bool(line.request.records)


def _select(name: str, all_of_them: str, counts: Counter[str], chosen: str) -> Element:
    texts = {"": all_of_them} | {
        key: f"{key} ({count:,})" for key, count in sorted(counts.items(), key=lambda each: _by_numbers(each[0]))
    }
    texts.setdefault(chosen, f"{chosen} (0)")  # A link may name what the journal lacks.
    options = [e("option", text, value=value, selected=value == chosen) for value, text in texts.items()]
    return e("select", *options, name=name, aria_label=all_of_them)
