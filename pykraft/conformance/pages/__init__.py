"""Writes a matrix as static pages: an overview, and a page for each case with its requests and responses."""

from pathlib import Path
from typing import Final

from pykraft.common.junit import clean
from pykraft.conformance.matrix import Matrix
from pykraft.conformance.pages.case_page import case_page
from pykraft.conformance.pages.overview import overview
from pykraft.toolkit.ui.elements import Element, e, to_html
from pykraft.toolkit.ui.site import static

STYLE: Final = Path(__file__).with_name("pages.css")
SCRIPT: Final = Path(__file__).with_name("filter.js")


def write_pages(matrix: Matrix, directory: Path) -> None:
    """Write `index.html`, and for each case a page such as `C-REG-07.html`. Raises OSError."""
    directory.mkdir(parents=True, exist_ok=True)
    (directory / STYLE.name).write_text(static("base.css") + STYLE.read_text("utf-8"), "utf-8")
    (directory / SCRIPT.name).write_bytes(SCRIPT.read_bytes())
    index = _page(f"Conformance: {', '.join(matrix.reports)}", *overview(matrix), e("script", src=SCRIPT.name))
    (directory / "index.html").write_text(index, "utf-8")
    for rows in matrix.groups.values():
        for row in rows:
            page = _page(f"{row.case.id} {row.case.title}", *case_page(matrix, row))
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
