"""Renders the report's index.html: totals, what to fix next, what works, and the table of cases.

The table is initially filtered to the cases with differences.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from pykraft.common.wording import and_more, counted
from pykraft.conformance.abilities import abilities, heading_of, without_combined
from pykraft.conformance.case import Level
from pykraft.conformance.causes import advice, by_urgency, causes
from pykraft.conformance.matrix import Matrix, Row, share
from pykraft.conformance.pages.verdicts import LOOKS, breakable, command_line, link, look, tally
from pykraft.conformance.reference import kinds
from pykraft.conformance.report import Cause, Report, Result, Verdict, differences, reason
from pykraft.conformance.terminal import NEXT_MAX, lockouts
from pykraft.toolkit.ui.elements import Element, e, shortened

OUTCOME_MAX: Final = 200
"""The most characters of an outcome in the overview. The case's page has all."""
_ABILITIES: Final = (
    ("Can", "✔", "pass"),
    ("With faults", "~", "warn"),
    ("Some clients", "~", "fail"),
    ("Cannot yet", "✘", "fail"),
    ("Not tested", "-", "skip"),
)
_TABS: Final = {"differences": "Differences", "blocked": "Blocked", "kafka": "Only Kafka departs", "all": "All"}
_UPRIGHT_COLUMNS_MAX: Final = 2
"""The most report columns with horizontal headings on a phone. With more, the headings are rotated."""


def overview(matrix: Matrix) -> Iterator[Element]:
    """Yield the content of index.html."""
    rows = [row for found in matrix.groups.values() for row in found]
    subject = " and ".join(kinds(matrix.reports.values())).replace("zk-", "ZooKeeper-mode ")
    heading = e("h1", "Conformance ", e("small", f"of {subject}") if subject else None)
    yield e("header", heading, e("p", counted(len(rows), "case"), class_="quiet"))
    totals = (_totals(name, report) for name, report in matrix.reports.items())
    findings = (_findings(number, *each) for number, each in enumerate(matrix.reports.items()))
    yield e(
        "main",
        e("section", *totals, class_="totals", aria_label="Totals"),
        e("aside", *findings),
        e("section", _filters(matrix, rows), *_table(matrix), *_runs(matrix), class_="cases"),
        class_="overview",
    )


def _totals(name: str, report: Report) -> Element:
    counts = Counter(map(look, report.cases))
    found = [each for each in LOOKS if counts[each]]
    bar = (e("span", class_=each.name, style=f"flex-grow: {counts[each]}") for each in found)
    words = (e("span", tally(each, counts[each]), class_=each.name) for each in found)
    return e("div", e("b", name), e("div", *bar, class_="bar"), e("p", *words))


def _findings(column: int, name: str, report: Report) -> Element:
    """Render a report's failure causes and the target's abilities as HTML, collapsed except for the first report."""
    found, parts = causes(report.cases), list[Element]()
    for heading, listed_causes in by_urgency(found, report.cases).items():
        items = [_cause(column, each, report) for each in listed_causes]
        parts += e("h2", heading), e("ul", *items[: NEXT_MAX[heading]], class_="causes")
        if more := items[NEXT_MAX[heading] :]:
            summary = e("summary", f"{len(more)} more")
            parts.append(e("details", summary, e("ul", *more, class_="causes"), class_="more"))
    shown_abilities = without_combined(abilities(report.cases) or report.abilities)
    parts += (e("p", sentence, class_="fail") for sentence in lockouts(report))
    for title, symbol, class_ in _ABILITIES:
        items = [
            e("li", e("span", symbol, class_=class_), e("div", each.name, " ", e("small", each.reason)))
            for each in shown_abilities
            if heading_of(each) == title
        ]
        listed = e("ul", *items, class_="abilities works" if title == "Can" else "abilities")
        if items and title == "Not tested":
            parts.append(e("details", e("summary", f"{len(items)} {title.lower()}"), listed, class_="more"))
        elif items:
            parts += e("h2", title), listed
    about = [f"{sum(each.works is True for each in shown_abilities)} of {len(shown_abilities)} abilities"] * bool(
        shown_abilities
    )
    about += [counted(len(found), "cause")] * bool(found)
    return e("details", e("summary", e("b", name), " ", e("small", ", ".join(about))), *parts, open=not column)


def _cause(column: int, cause: Cause, report: Report) -> Element:
    count = len(cause.cases)
    hint = advice(cause, report)
    title = e("div", *breakable(shortened(cause.title, OUTCOME_MAX)), hint and f": {hint}")
    summary = e("summary", e("b", counted(count, "case")), title)
    return e("li", e("details", summary, e("p", *(link(each, column) for each in cause.cases))))


def _views(matrix: Matrix, row: Row) -> Iterator[str]:
    """Yield the names of the overview page's tabs in which a case's row appears."""
    if not row.is_same:
        yield "differences" if matrix.is_own(row) else "kafka"
    if row.is_blocked:
        yield "blocked"
    yield "all"


def _filters(matrix: Matrix, rows: Sequence[Row]) -> Element:
    """Return the filter form that filter.js drives. Without the script it stays hidden, and all cases are shown."""
    counts = Counter(name for row in rows for name in _views(matrix, row))
    views = [name for name in _TABS if counts[name] or name == "all"]
    tabs = (
        e(
            "label",
            e("input", type="radio", name="show", value=name, checked=name == views[0]),
            e("span", f"{_TABS[name]} ", e("small", str(counts[name]))),
        )
        for name in views
    )
    levels = (e("option", "All levels", value=""), *(e("option", each.value) for each in Level))
    search = e("input", type="search", name="q", placeholder="Search", aria_label="Search")
    return e("form", e("div", *tabs), search, e("select", *levels, name="level", aria_label="Level"), hidden=True)


def _table(matrix: Matrix) -> Iterator[Element]:
    names = [e("th", e("span", name.replace("-", " ", 1)), scope="col") for name in matrix.reports]
    groups = (e("tbody", *_group(matrix, group, rows)) for group, rows in matrix.groups.items() if rows)
    head = e("thead", e("tr", e("th", "Case", scope="col"), *names))
    legend = (e("span", e("b", each.symbol, class_=each.name), f" {each.word}") for each in LOOKS)
    yield e("p", *legend, e("span", "blank: not run, or not for the release"), class_="legend")
    yield e("table", head, *groups, class_="matrix" + " many" * (len(names) > _UPRIGHT_COLUMNS_MAX))
    yield e("p", "No case of this tab matches.", id="none", hidden=True)


def _group(matrix: Matrix, group: str, rows: list[Row]) -> Iterator[Element]:
    shares = (share([row.results[number] for row in rows]) for number in range(len(matrix.reports)))
    title = e("th", f"{group} {matrix.titles[group]}", scope="rowgroup")
    yield e("tr", title, *(e("td", each) for each in shares), class_="group", id=group)
    for row in rows:
        case, page = row.case, f"{row.case.id}.html"
        title = e("div", e("a", case.id, href=page), " ", *breakable(case.title), " ", e("small", case.level))
        cells = [e("td") if each is None else _cell(each, f"{page}#{n}") for n, each in enumerate(row.results)]
        views = " ".join(_views(matrix, row))
        yield e(
            "tr",
            e("th", title, _why(row, list(matrix.reports)), scope="row"),
            *cells,
            data_show=views,
            data_level=case.level,
        )


def _why(row: Row, names: Sequence[str]) -> Element | None:
    """Return an HTML note on why a case did not pass, from the first report where it failed or else was blocked."""
    results = zip(names, row.results, strict=True)
    found = [(name, each) for name, each in results if each is not None and look(each).name not in ("pass", "skip")]
    if not found:
        return None
    name, result = min(found, key=lambda each: each[1].verdict is Verdict.SKIP)
    return e("small", None if name == names[0] else e("b", f"{name} "), *breakable(_brief(result)))


def _brief(result: Result) -> str:
    """Return a short text with a case's first failed comparison, or else with the reason for its verdict."""
    rows = differences(result)
    more = f" ({and_more(len(rows) - 1)})" * (len(rows) > 1)
    return shortened(str(rows[0]) if rows else reason(result), OUTCOME_MAX) + more


def _cell(result: Result, target: str) -> Element:
    shown = look(result)
    hint = ": ".join(filter(None, (shown.word, _brief(result))))
    return e("td", e("a", shown.symbol, href=target, title=hint, aria_label=shown.word), class_=shown.name)


def _runs(matrix: Matrix) -> Iterator[Element]:
    runs: list[Element] = []
    for name, report in matrix.reports.items():
        about = e("div", f"{report.time[:10]}, version {report.suite} of the suite")
        runs += e("dt", name), e("dd", about, command_line(report.command))
    yield e("h2", "Runs")
    yield e("dl", *runs)
