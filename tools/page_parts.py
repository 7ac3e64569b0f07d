"""Updates the generated parts of pages in docs/, which stand between `<!-- TITLE -->` and `<!-- end -->`."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path


def table(header: str, rows: Iterable[tuple[str, ...]]) -> str:
    """Return a Markdown table. `header` has the column titles, separated by ` | `."""
    columns = header.count("|") + 1
    return "\n".join([f"| {header} |", "|---" * columns + "|", *(f"| {' | '.join(row)} |" for row in rows)])


def put(page: str, title: str, part: str) -> str:
    """Return the page with the part replaced. Exit if the page has no markers for it."""
    before, marker, rest = page.partition(f"<!-- {title} -->\n")
    _, end, after = rest.partition("<!-- end -->")
    if not end:
        raise SystemExit(f"the page has no place for <!-- {title} -->")
    return f"{before}{marker}{part}\n{end}{after}"


def main(module: str, pages: Mapping[Path, Callable[[str], str]]) -> int:
    """Rewrite each page with its function or, with --check, report the pages that are out of date."""
    names = " and ".join(page.name for page in pages)
    parser = argparse.ArgumentParser(prog=f"python -m {module}", description=f"Update {names} from the code.")
    parser.add_argument("--check", action="store_true", help="change nothing; exit with 1 if a page is out of date")
    is_check = parser.parse_args().check
    code = 0
    for page, render in pages.items():
        before = page.read_text("utf-8")
        after = render(before)
        if after == before:
            continue
        if is_check:
            print(f"{page.name} is out of date; run python -m {module}", file=sys.stderr)
            code = 1
        else:
            page.write_text(after, "utf-8")
    return code
