"""Exports a web UI page with its views, script and styles as one HTML file that works offline, without pykraft."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, Final, Protocol

import msgspec

from pykraft.errors import PykraftError
from pykraft.toolkit.log.files.reader import Progress
from pykraft.toolkit.ui.address import Address
from pykraft.toolkit.ui.elements import Element, Node, e
from pykraft.toolkit.ui.page import View
from pykraft.toolkit.ui.paging import SERVED
from pykraft.toolkit.ui.site import document, policy_hash, static, style

STEPS_MAX: Final = 500
"""The number of latest timeline steps that an exported file contains."""
_REMEMBERED_STEPS_MAX: Final = 25


class Exportable[AddressT: Address](Protocol):
    """A page that can be exported to one HTML file, once its log or journal has been read."""

    def addresses(self, steps_max: int) -> Mapping[int, Sequence[AddressT]]:
        """Map each of the last `steps_max` timeline positions to the URL parameters of the views to export for it."""
        ...

    def first_at(self, step: int) -> int:
        """Return the lowest value of the URL parameter `at` that selects a timeline position."""
        ...

    def views(self, steps: Mapping[int, Sequence[AddressT]]) -> Iterator[list[View]]:
        """Render the page for each set of URL parameters in `steps`, and yield one list of views per timeline step.

        The views reuse the same objects for their common elements. Raises LogError, OSError.
        """
        ...


class NothingToShowError(PykraftError):
    """There is nothing to export, because the log has no metadata or the journal has no requests."""


def exported[AddressT: Address](page: Exportable[AddressT], progress: Progress) -> str:
    """Return a page as self-contained HTML. Raises NothingToShowError, LogError, OSError."""
    steps = page.addresses(STEPS_MAX)
    if not steps:
        raise NothingToShowError("the input is empty, so there is nothing to export")
    nodes = _Nodes({address.link() for addresses in steps.values() for address in addresses})
    views: dict[str, list[int]] = {}
    for done, found in enumerate(page.views(steps), 1):
        for view in found:
            views[view.link] = [nodes.add(node) for node in view.nodes]
        if not done % _REMEMBERED_STEPS_MAX:
            nodes.forget_elements()
        progress(done, len(steps))
    newest = found[0]
    content = {
        "nodes": nodes.found,
        "views": views,
        "first": min(steps),
        "note": f"This file has only the latest {len(steps):,} of the {max(steps) + 1:,} entries" if min(steps) else "",
        "starts": [*map(page.first_at, steps)],
        "links": [addresses[0].link() for addresses in steps.values()],
    }
    data = msgspec.json.encode(content).decode().replace("<", r"\u003c")
    sheet, script = style(), static("page.js")
    policy = f"default-src 'none'; script-src {policy_hash(script)}; style-src {policy_hash(sheet)}; img-src data:"
    return document(
        newest,
        e("meta", http_equiv="Content-Security-Policy", content=policy),
        e("style", sheet),
        e("script", data, type="application/json", id="exported"),
        e("script", script, type="module"),
    )


class _Nodes:
    """A table that stores each distinct element of the exported views once, with its children as table indexes.

    Links outside `links` lose their target. Controls that need a server, such as search and comparison, are left out.
    """

    def __init__(self, links: Collection[str]) -> None:
        self.found: list[Any] = []
        self._links = links
        self._numbers: dict[object, int] = {}
        self._seen: dict[int, tuple[Element, int]] = {}
        """The table index of each element by `id()`. The element is kept alive, so that its id is not reused."""

    def add(self, node: Node) -> int:
        """Return an HTML node's index in the table of distinct nodes, adding it and its children if they are new."""
        if isinstance(node, str):
            return self._number(node, node)
        if seen := self._seen.get(id(node)):
            return seen[1]
        attributes = {name: value for name, value in node.attributes.items() if name != "href" or value in self._links}
        known = self._seen.get
        children = [
            seen[1] if seen else self.add(child)
            for child in node.children
            if (seen := known(id(child))) or not self._needs_pykraft(child)
        ]
        number = self._number((node.tag, *attributes.items(), *children), (node.tag, attributes, children))
        self._seen[id(node)] = node, number
        return number

    def forget_elements(self) -> None:
        """Free the rendered elements so far. One that is added again gets the same index."""
        self._seen = {}

    def _number(self, key: object, entry: object) -> int:
        number = self._numbers.setdefault(key, len(self.found))
        if number == len(self.found):
            self.found.append(entry)
        return number

    def _needs_pykraft(self, node: Node) -> bool:
        if not isinstance(node, Element):
            return False
        if node.attributes.get("class", "").endswith(SERVED):
            return node.attributes["href"] not in self._links
        return node.tag == "select" or node.attributes.get("type") == "search"
