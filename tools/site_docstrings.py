"""Examples in docstrings become blocks of code on the site; in Markdown `>>>` would be a quotation."""

from __future__ import annotations

import re
from typing import Any, Final

import griffe

_EXAMPLE: Final = re.compile(r"(?:^(?:>>>|\.\.\.) ?.*\n?)+", re.MULTILINE)


class Examples(griffe.Extension):
    """Changes the docstring of each object that is read."""

    def on_instance(self, *, obj: griffe.Object, **rest: Any) -> None:
        """Called by griffe."""
        if obj.docstring is not None:
            obj.docstring.value = with_code_blocks(obj.docstring.value)


def with_code_blocks(docstring: str) -> str:
    """Return a docstring as Markdown."""
    return _EXAMPLE.sub(_as_code, docstring)


def _as_code(found: re.Match[str]) -> str:
    return f"```python\n{re.sub(r'^(?:>>>|[.]{3}) ?', '', found[0], flags=re.MULTILINE).rstrip()}\n```\n"
