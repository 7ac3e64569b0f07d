"""Replaces the generated parts of pages in docs/, which stand between `<!-- TITLE -->` and `<!-- end -->`."""

from collections.abc import Iterable


def table(header: str, rows: Iterable[tuple[str, ...]]) -> str:
    """Return a Markdown table. `header` has the column titles, separated by ` | `."""
    columns = header.count("|") + 1
    return "\n".join([f"| {header} |", "|---" * columns + "|", *(f"| {' | '.join(row)} |" for row in rows)])


def put(page: str, title: str, part: str) -> str:
    """Return `page` with `part` between `<!-- TITLE -->` and `<!-- end -->`. Exit if the markers are missing."""
    before, marker, rest = page.partition(f"<!-- {title} -->\n")
    _, end, after = rest.partition("<!-- end -->")
    if not end:
        raise SystemExit(f"the page has no place for <!-- {title} -->")
    return f"{before}{marker}{part}\n{end}{after}"
