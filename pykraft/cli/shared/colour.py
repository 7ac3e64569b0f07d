"""Colours lines of output on a terminal, unless NO_COLOR is set."""

import os
import sys
from typing import Final

from pykraft.cli.shared.wrapping import wrapped
from pykraft.common.terminal import one_line, unguarded

_CODES: Final = {"bad": "31", "good": "32", "warn": "33", "quiet": "2", "title": "1"}


class Painter:
    """Prints lines to stdout. Control characters in their text are escaped, with and without colour."""

    def __init__(self) -> None:
        self.has_colour = sys.stdout.isatty() and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"

    def paragraph(self, text: str, tone: str = "") -> None:
        """Print text. On a terminal, wrap it to the width and indent the continuation lines."""
        for line in wrapped(text, indent=4):
            self.line((line, tone))

    def line(self, *parts: tuple[str, str]) -> None:
        """Print one line made of (text, tone) pairs.

        The tone selects the colour: `bad`, `good`, `warn`, `quiet`, `title`, or an empty string for no colour.
        """
        if not self.has_colour:
            sys.stdout.write(one_line("".join([text for text, _ in parts])) + "\n")
            return
        texts = (f"\x1b[{_CODES[tone]}m{one_line(text)}\x1b[0m" if tone else one_line(text) for text, tone in parts)
        print("".join(texts), file=unguarded(sys.stdout), flush=True)
