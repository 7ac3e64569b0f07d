"""Cuts a long list into pages, and renders the line that says how much is missing and leads to the rest."""

from collections.abc import Callable
from typing import Final

from pykraft.toolkit.ui.elements import Element, e

SERVED: Final = "served"
"""The last CSS class of a link that only leads to another view. An export leaves it out if it lacks that view."""


def page_at(skip: int, total: int, size: int) -> range:
    """Return the indexes of up to `size` items after the first `skip`, or the last page if the list is shorter now."""
    first = max(0, skip) if skip < total else max(0, total - 1) // size * size
    return range(first, min(total, first + size))


def pager(title: str, shown: range, total: int, size: int, link: Callable[[int], str]) -> Element | None:
    """Render a line such as `Topics 31 to 60 of 75` with links to the other pages, or None if all items are shown.

    `link` returns the URL of the page that begins at an index.
    """
    if len(shown) == total:
        return None
    return e(
        "p",
        e("span", f"{title} {shown.start + 1:,} to {shown.stop:,} of {total:,}"),
        e("a", "Previous", href=link(max(0, shown.start - size)), class_=SERVED) if shown.start else None,
        e("a", "Next", href=link(shown.stop), class_=SERVED) if shown.stop < total else None,
        class_="more pager",
    )
