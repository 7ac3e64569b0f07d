"""A page's content as a tree of elements, serialized as HTML for the first load and as JSON for later updates.

Text never becomes markup: it is escaped in HTML, and the browser script creates text nodes from the JSON.
"""

from collections.abc import Iterable
from html import escape
from typing import Final, NamedTuple

type Node = str | Element

_EMPTY: Final = frozenset({"input", "link", "meta", "wbr"})
"""Elements without an end tag."""
_RAW: Final = frozenset({"script", "style"})
"""The elements whose text is not escaped, and therefore must not contain `</`."""


class Element(NamedTuple):
    """An element of HTML or SVG."""

    tag: str
    attributes: dict[str, str]
    children: list[Node]


def e(tag: str, *children: Node | None, **attributes: str | float | bool | None) -> Element:
    """Build an HTML or SVG element.

    `class_` and `aria_label` stand for `class` and `aria-label`. True gives an attribute without a value. Attributes
    that are None or False, and children that are None, are left out.
    """
    given = {
        name.rstrip("_").replace("_", "-"): "" if value is True else str(value)
        for name, value in attributes.items()
        if value is not None and value is not False
    }
    return Element(tag, given, [child for child in children if child is not None])


def shortened(text: str, most: int) -> str:
    """Truncate a text to `most` characters, and append an ellipsis if it was longer."""
    return text if len(text) <= most else f"{text[:most]}…"


def to_html(nodes: Iterable[Node]) -> str:
    """Serialize a sequence of nodes as HTML."""
    return "".join(map(_html, nodes))


def _html(node: Node) -> str:
    if isinstance(node, str):
        return escape(node, quote=False)
    attributes = "".join(f' {name}="{escape(value)}"' for name, value in node.attributes.items())
    if node.tag in _RAW:
        text = "".join(map(str, node.children))
        if "</" in text:
            raise ValueError(f"a {node.tag} with </ in it ends there")
        return f"<{node.tag}{attributes}>{text}</{node.tag}>"
    end = "" if node.tag in _EMPTY else f"{to_html(node.children)}</{node.tag}>"
    return f"<{node.tag}{attributes}>{end}"


def with_code(text: str) -> list[Node]:
    """Return the parts of a text, with a `code` element for each part between backticks."""
    return [e("code", part) if at % 2 else part for at, part in enumerate(text.split("`"))]
