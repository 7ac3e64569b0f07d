"""Renders the web UI's clients page: a chaos run's result, a fault timeline, consumer groups and partitions."""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from pykraft.common.wording import and_more, counted
from pykraft.toolkit.log.records.formatting import clock
from pykraft.toolkit.ui.clients_view import Bar, ClientsView, FindingView, GroupView, PartitionView
from pykraft.toolkit.ui.elements import Element, Node, e, with_code
from pykraft.toolkit.ui.lanes import COLUMNS_MAX, percent
from pykraft.toolkit.ui.page import View
from pykraft.toolkit.ui.record_text import data_text
from pykraft.toolkit.ui.site import document, policy_hash, style

LINK: Final = "?page=clients"
FINDINGS_MAX: Final = 50
LAGS_MAX: Final = 6
NAME_MAX: Final = 60
"""A longer name of a group or a partition is shown without its middle."""
WIDTH_PERCENT_MIN: Final = 0.4
_TICKS_S: Final = (1, 2, 5, 10, 30, 60, 300, 1800, 7200, 86_400)


def clients_page(view: ClientsView | None, version: int, links: Mapping[str, str], *, is_current: bool = True) -> View:
    """Render the clients page. `links` maps the titles of the navigation tabs to their URLs.

    Without `is_current`, the brokers have stopped or not answered since they gave the `view`.
    """
    tabs = [e("a", title, href=link, aria_current="page" if link == LINK else None) for title, link in links.items()]
    nav = e("nav", *tabs, aria_label="Pages") if tabs else None
    stopped = (
        None
        if is_current
        else e("p", "The cluster is not running, or too busy to answer, so the page may be out of date.", role="alert")
    )
    if view is None:
        return View("Clients", LINK, version, [e("header", e("h1", "Reading …"), nav, stopped)])
    began = e("p", f"from {clock(view.began_ms, with_day=True)} UTC")
    title = e("h1", e("bdi", view.verdict or "Clients"), class_=view.tone)
    main = [*_findings(view), *_checks(view), *(e("p", each, class_="remark") for each in view.remarks)]
    main += [*_groups(view), *_partitions(view.partitions, view.partition_count)]
    nodes: list[Node] = [
        e("header", title, began, nav, stopped),
        e("section", *main, class_="main clients"),
        e("section", e("h2", "Faults"), _fault_list(view), class_="side"),
        e("footer", *_timeline(view), class_="run"),
    ]
    return View(view.verdict or "Clients", LINK, version, nodes)


def exported_clients(view: ClientsView) -> str:
    """Return the clients page as self-contained HTML that needs neither JavaScript nor a network."""
    policy = f"default-src 'none'; style-src {policy_hash(style())}; img-src data:"
    guard = e("meta", http_equiv="Content-Security-Policy", content=policy)
    return document(clients_page(view, 0, {}), guard, e("style", style()))


def _findings(view: ClientsView) -> Iterator[Element]:
    faults = {each.number: each for each in view.faults}

    def item(finding: FindingView) -> Element:
        fault = faults.get(finding.fault_number or 0)
        facts = {
            "Cause": fault and f"at {fault.at_s:.1f} s, {fault.text}",
            "Context": finding.context,
            "Remedy": finding.advice,
        }
        rows = (part for name, fact in facts.items() if fact for part in (e("dt", name), e("dd", e("bdi", fact))))
        return e("li", e("b", finding.kind, class_="bad"), e("div", e("bdi", finding.what), e("dl", *rows)))

    if view.findings:
        yield e("ul", *map(item, view.findings[:FINDINGS_MAX]), class_="findings")
    if len(view.findings) > FINDINGS_MAX:
        yield e("p", f"{and_more(len(view.findings) - FINDINGS_MAX)}; --json has all", class_="more")


def _checks(view: ClientsView) -> Iterator[Element]:
    def item(result: str, text: str) -> Element:
        return e("li", e("b", result, class_=None if result == "passed" else "warn"), e("bdi", text))

    if view.checks:
        yield e("ul", *(item(*each) for each in view.checks), class_="findings checks")


def _table(titles: Sequence[str], rows: Iterable[Sequence[Node]]) -> Element:
    head = e("thead", e("tr", *(e("th", each, scope="col") for each in titles)))
    body = e("tbody", *(e("tr", _name_cell(str(name)), *map(_cell, others)) for name, *others in rows))
    return e("div", e("table", head, body, class_="list"), class_="wide")


def _cell(content: Node) -> Element:
    return e("td", e("bdi", content), title=content if isinstance(content, str) and content else None)


def _name_cell(name: str) -> Element:
    half = NAME_MAX // 2
    return e("td", e("bdi", name if len(name) <= NAME_MAX else f"{name[:half]}…{name[-half:]}"), title=name)


def _groups(view: ClientsView) -> Iterator[Element]:
    def row(group: GroupView) -> list[Node]:
        lags = sorted(((lag, name) for name, lag in group.lags.items() if lag), reverse=True)
        behind = [f"{name}: {lag:,}" for lag, name in lags[:LAGS_MAX]]
        if len(lags) > LAGS_MAX:
            behind.append(and_more(len(lags) - LAGS_MAX))
        lag = f"{sum(group.lags.values()):,}" if group.lags else "no topic"
        if group.unknown:
            lag, behind = "unknown", [group.unknown]
        return [group.name, group.state, ", ".join(group.members) or "none", lag, ", ".join(behind)]

    yield e("h3", "Consumer groups")
    if view.groups:
        yield _table(("Group", "State", "Members", "Lag", "Behind in"), map(row, view.groups))
    if view.groups_left_out:
        yield e("p", f"{and_more(view.groups_left_out)}; kafka-consumer-groups lists all", class_="more")
    if view.unavailable_coordinators:
        partitions = counted(view.unavailable_coordinators, "partition")
        text = (
            f"The groups in {partitions} of __consumer_offsets are unavailable, because no coordinator runs for them."
        )
        yield e("p", text, class_="bad")
    elif not view.groups:
        yield e("p", "The cluster has no consumer group.", class_="quiet")


def _partitions(partitions: Sequence[PartitionView], count: int) -> Iterator[Element]:
    def row(each: PartitionView) -> list[Node]:
        leader: Node = str(each.leader) if each.leader >= 0 else e("span", "none", class_="bad")
        tone = "warn" if len(each.isr) < len(each.replicas) else None
        isr = e("span", f"{len(each.isr)} of {len(each.replicas)}", class_=tone)
        offsets = f"{each.start:,} to {each.end - 1:,}" if each.end > each.start else ""
        latest = [e("code", data_text(data)) for data in each.latest[1:]] if each.latest else ["", ""]
        return [each.name, leader, isr, f"{each.messages:,}" if each.leader >= 0 else "", offsets, *latest]

    yield e("h3", "Partitions")
    if partitions:
        titles = "Partition", "Leader", "In sync", "Messages", "Offsets", "Latest key", "Latest value"
        yield _table(titles, map(row, partitions))
    else:
        yield e("p", "The cluster has no topic.", class_="quiet")
    if count > len(partitions):
        yield e("p", f"{and_more(count - len(partitions))}, with fewer messages; kafka-topics lists all", class_="more")


def _causes(view: ClientsView) -> set[int | None]:
    return {each.fault_number for each in (*view.findings, *view.occurrences)}


def _fault_list(view: ClientsView) -> Element:
    def item(fault: Bar) -> Element:
        lasted_s = None if fault.until_s is None else fault.until_s - fault.at_s
        if lasted_s is None:
            duration = "still lasts"
        else:
            duration = f"for {lasted_s:.1f} s" if lasted_s >= 0.1 else ""
        details = [duration, fault.remark]
        text = e("bdi", fault.text, class_="bad" if fault.number in causes else None if fault.lanes else "quiet")
        small = e("small", e("bdi", "; ".join(filter(None, details))))
        return e("li", e("a", e("time", f"{fault.at_s:.1f} s"), e("div", text, small)))

    causes = _causes(view)
    if not view.faults:
        return e("p", "No fault has been injected by name.", class_="empty")
    left = f"{counted(view.faults_left_out, 'earlier fault')}; `pykraft faults injected` prints all"
    earlier = e("li", *with_code(left), class_="day") if view.faults_left_out else None
    return e("ol", earlier, *map(item, view.faults), class_="moments faults")


def _lane(label: str, shapes: Iterable[Element], kind: str = "", scale: str | None = None) -> Element:
    name = e("span", e("bdi", label), None if scale is None else e("small", scale), class_="label", title=label)
    return e("div", name, e("svg", *shapes), class_=f"lane {kind}".strip())


def _timeline(view: ClientsView) -> Iterator[Element]:
    """Yield the timeline's rows: each node's faults, the clients' throughput, the findings, and a linear time axis."""
    total_s, causes = max(view.duration_s, 1.0), _causes(view)

    def place(at_s: float) -> float:
        return 100 * min(max(at_s, 0), total_s) / total_s

    def bar(text: str, at_s: float, until_s: float | None, tone: str) -> Element:
        width = max(WIDTH_PERCENT_MIN, place(total_s if until_s is None else until_s) - place(at_s))
        x = percent(min(place(at_s), 100 - width))
        return e("rect", e("title", text), x=x, width=percent(width), height="100%", class_=tone)

    for label in sorted(
        {label for each in view.faults for label in each.lanes}, key=lambda each: (each[0], len(each), each)
    ):
        own = sorted((each for each in view.faults if label in each.lanes), key=lambda each: each.number in causes)
        yield _lane(label, (bar(b.text, b.at_s, b.until_s, "bad" if b.number in causes else "calm") for b in own))
    for label, counts in view.rates.items():
        step = math.ceil(len(counts) / COLUMNS_MAX) or 1
        columns = {at: max(counts[at : at + step]) for at in range(0, len(counts), step)}
        top, tone = max(columns.values(), default=0), "warn" if label.startswith("failed") else "calm"
        heights = {at: 100 * count / top for at, count in columns.items() if count}
        shapes = (
            e(
                "rect",
                x=percent(place(at)),
                width=percent(place(at + step) - place(at)),
                y=percent(100 - height),
                height=percent(height),
                class_=tone,
            )
            for at, height in heights.items()
        )
        yield _lane(label, shapes, "chart", f"≤ {top:,}/s")
    marks: dict[str, dict[int, FindingView]] = {}
    for finding in (*view.findings, *view.occurrences):  # Of those that would overlap, the first is drawn.
        marks.setdefault(finding.kind, {}).setdefault(int(place(finding.at_s) / WIDTH_PERCENT_MIN), finding)
    for kind, drawn in marks.items():
        yield _lane(kind, (bar(each.what, each.at_s, each.at_s, "bad") for each in drawn.values()))
    tick_s = next((each for each in _TICKS_S if total_s / each <= 12), _TICKS_S[-1])
    ticks = range(0, math.ceil(total_s * 0.97), tick_s)
    yield _lane("", (e("text", f"{each} s", x=percent(place(each)), y="1em") for each in ticks), "axis")
