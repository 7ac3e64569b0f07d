"""Writes a matrix as static pages: a table, and a page for each case with its requests and responses."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Final

from pykraft.conformance.case import Level
from pykraft.conformance.junit import clean
from pykraft.conformance.matrix import LEGEND, SYMBOLS, Matrix, Row, share
from pykraft.conformance.report import Result, outcome, releases
from pykraft.conformance.transcript import transcript
from pykraft.ui.elements import Element, e, to_html

STYLE: Final = Path(__file__).with_name("pages.css")


def write_pages(matrix: Matrix, directory: Path) -> None:
    """Write `index.html`, and for each case a page such as `C-REG-07.html`. Raises OSError."""
    directory.mkdir(parents=True, exist_ok=True)
    (directory / STYLE.name).write_bytes(STYLE.read_bytes())
    (directory / "index.html").write_text(_page("Conformance", *_index(matrix)), "utf-8")
    for rows in matrix.groups.values():
        for row in rows:
            page = _page(f"{row.case.id} {row.case.title}", *_case(matrix, row))
            (directory / f"{row.case.id}.html").write_text(page, "utf-8")


def _page(title: str, *content: Element) -> str:
    head = e(
        "head",
        e("meta", charset="utf-8"),
        e("meta", name="viewport", content="width=device-width, initial-scale=1, minimum-scale=1"),
        e("title", title),
        e("link", rel="stylesheet", href=STYLE.name),
    )
    return "<!doctype html>\n" + clean(to_html([e("html", head, e("body", *content), lang="en")]))


def _index(matrix: Matrix) -> Iterator[Element]:
    filters = [(level.value, level.value) for level in Level] + [("same", "passed everywhere")]
    yield e(
        "header",
        e("h1", "Conformance"),
        e("p", f"{LEGEND}. Each cell links to the requests and responses."),
        *(e("label", e("input", type="checkbox", id=id_, checked=True), f" {name}") for id_, name in filters),
    )
    names = [e("th", name.replace("-", " ", 1), scope="col") for name in matrix.reports]
    rows = [row for group, found in matrix.groups.items() if found for row in _group(matrix, group, found)]
    yield e("table", e("thead", e("tr", e("th"), *names)), e("tbody", *rows))
    yield e("footer", e("h2", "Runs"), e("dl", *_runs(matrix)))


def _runs(matrix: Matrix) -> Iterator[Element]:
    for name, report in matrix.reports.items():
        yield e("dt", name)
        yield e("dd", f"{report.time[:10]}, version {report.suite} of the suite: ", e("code", report.command))


def _group(matrix: Matrix, group: str, rows: list[Row]) -> Iterator[Element]:
    shares = (share([row.results[number] for row in rows]) for number in range(len(matrix.reports)))
    title = e("th", f"{group} {matrix.titles[group]}", scope="rowgroup")
    yield e("tr", title, *(e("td", each) for each in shares), class_="group", id=group)
    for row in rows:
        case, page = row.case, f"{row.case.id}.html"
        link, level = e("a", case.id, href=page), e("small", case.level)
        cells = [e("td") if each is None else _cell(each, f"{page}#{n}") for n, each in enumerate(row.results)]
        classes = f"{case.level} same" if row.is_same else case.level
        yield e("tr", e("th", link, f" {case.title} ", level, scope="row"), *cells, class_=classes)


def _cell(result: Result, link: str) -> Element:
    symbol = e("a", SYMBOLS[result.verdict], href=link, title=outcome(result) or result.verdict)
    return e("td", symbol, class_=result.verdict)


def _case(matrix: Matrix, row: Row) -> Iterator[Element]:
    case = row.case
    yield e(
        "header",
        e("a", "All cases", href="index.html"),
        e("h1", f"{case.id} {case.title}"),
        e("p", f"{case.level}, {releases(case)}. Source in Apache Kafka: {case.source}"),
    )
    sides = enumerate(zip(matrix.reports, row.results, strict=True))
    found = [_side(number, name, each) for number, (name, each) in sides if each is not None]
    yield e("main", *found, class_="sides")


def _side(number: int, name: str, result: Result) -> Element:
    frames = [e("li", line.heading, e("code", line.message)) for line in transcript(result.wire)]
    verdict = e("p", f"{SYMBOLS[result.verdict]} {result.verdict} {outcome(result)}", class_=result.verdict)
    return e("section", e("h2", name), verdict, e("ol", *frames, class_="frames"), id=str(number))
