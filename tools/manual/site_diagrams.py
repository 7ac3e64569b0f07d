"""Renders the Mermaid diagrams in docs/ at build time, so that the site loads no third-party script for them."""

from typing import Any, Final

import mermaidx

_LABEL_WIDTH: Final = 400
"""The width in pixels at which Mermaid wraps a label. A longer state name would be cut off."""
_THEMES: Final = ("default", "dark")
"""Mermaid's themes. docs/site.css shows the one that fits the colour scheme."""


def fence(source: str, language: str, class_name: str, options: Any, markdown: Any, **rest: Any) -> str:
    """Return the HTML for a `mermaid` block, with one SVG for each theme. Called by pymdownx.superfences."""
    config = {"flowchart": {"wrappingWidth": _LABEL_WIDTH}}
    drawn = {theme: mermaidx.render(source, theme=theme, config=config).svg() for theme in _THEMES}
    # Every SVG has the id my-svg and styles itself by that id, so the last theme on a page would win.
    return "".join(
        f'<div class="{class_name} {theme}">{svg.replace("my-svg", theme)}</div>' for theme, svg in drawn.items()
    )
