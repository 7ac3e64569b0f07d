"""Renders the HTML page of one case: its rule, and each distinct outcome's failed comparisons and traffic."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from pykraft.conformance.commands import command
from pykraft.conformance.matrix import Matrix, Row
from pykraft.conformance.pages.conversation import conversation
from pykraft.conformance.pages.verdicts import breakable, command_line, look
from pykraft.conformance.report import Result, differences, outcome, reason, releases
from pykraft.toolkit.ui.elements import Element, e


class _Column(NamedTuple):
    number: int
    name: str
    result: Result


def case_page(matrix: Matrix, row: Row) -> Iterator[Element]:
    """Yield the content of a case's page. Reports with the same outcome share a section."""
    case, current = row.case, matrix.cases.get(row.case.id)
    yield e(
        "header",
        e("h1", f"{case.id} ", e("small", matrix.titles[case.group])),
        e("a", "All cases", href="index.html"),
    )
    source = breakable(current.source if current else case.source)
    about = (
        e("p", *breakable((current and current.rule) or case.title), class_="rule"),
        e("p", e("b", case.level), f" · {releases(case)} · Source: ", *source, class_="facts"),
        None if current is None else command_line(command(current)),
    )
    alike: dict[tuple[str, str], list[_Column]] = {}
    for number, (name, result) in enumerate(zip(matrix.reports, row.results, strict=True)):
        if result is not None:
            alike.setdefault((look(result).name, outcome(result)), []).append(_Column(number, name, result))
    sections = sorted(alike.values(), key=lambda columns: not differences(columns[0].result))
    # An outcome without rows and frames is a line above the others, which leaves them the whole width.
    brief = [each for each in sections if not any(result.wire or differences(result) for *_, result in each)]
    full = e("div", *(_section(each) for each in sections if each not in brief), class_="outcomes")
    yield e("main", *about, e("div", *map(_section, brief), class_="brief"), full, class_="case")


def _section(columns: Sequence[_Column]) -> Element:
    result = columns[0].result
    shown = look(result)
    names = (e("span", each.name, id=None if each.result.wire else each.number) for each in columns)
    heading = e("h2", e("span", f"{shown.symbol} {shown.word.capitalize()}", class_=shown.name), *names)
    notes = (
        result.step and f"This happened while {result.step}, before the case's own check.",
        result.cause and f"Cause: {result.cause}",
        reason(result),
    )
    recorded = [each for each in columns if each.result.wire]
    conversations = [
        e("details", e("summary", f"Requests and responses of {name}"), *conversation(each), id=number, open=not index)
        for index, (number, name, each) in enumerate(recorded)
    ]
    sequence = e("ol", *(e("li", *breakable(each)) for each in result.sequence)) if result.sequence else None
    return e("section", heading, sequence, _rows(result), *(e("p", each) for each in notes if each), *conversations)


def _rows(result: Result) -> Element | None:
    rows = [
        e(
            "tr",
            e("th", *breakable(row.subject), scope="row"),
            e("td", *breakable(row.expected), data_label="Expected"),
            e("td", *breakable(row.actual), data_label="Actual", class_="bad"),
        )
        for row in differences(result)
    ]
    head = e("tr", *(e("th", each, scope="col") for each in ("Field", "Expected", "Actual")))
    return e("table", e("thead", head), e("tbody", *rows), class_="rows") if rows else None
