"""Fits text to the width of the terminal. Output to a pipe or a file is never wrapped, so `grep` sees whole lines."""

import re
import shutil
import sys
from typing import Final

from pykraft.common.terminal import one_line

_WORD: Final = re.compile(r" *(?:`[^`]*`|[^ ])+")
"""A word with the spaces before it. A command in backticks counts as one word, so that it can be copied."""


def line_width() -> int:
    """Return how many characters fit on a line of stdout."""
    return shutil.get_terminal_size().columns if sys.stdout.isatty() else sys.maxsize


def wrapped(text: str, indent: int) -> list[str]:
    """Break a line at spaces so that it fits stdout, and indent each continuation. A long word stays whole."""
    text, width = one_line(text), line_width()
    if len(text) <= width:
        return [text]
    lines: list[str] = []
    for word in _WORD.findall(text):
        if not lines:
            lines.append(word)
        elif len(lines[-1] + word) <= width:
            lines[-1] += word
        else:
            lines.append(" " * indent + word.lstrip(" "))
    return lines
