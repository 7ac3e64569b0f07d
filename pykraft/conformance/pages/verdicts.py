"""How the pages show a verdict."""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from pykraft.conformance.matrix import SYMBOLS, is_blocked
from pykraft.conformance.report import Result, Verdict
from pykraft.toolkit.ui.elements import Element, Node, e


class Look(NamedTuple):
    """The display style of a verdict: a CSS class, a symbol, and a word such as "passed"."""

    name: str
    symbol: str
    word: str


BLOCKED: Final = Look("blocked", "○", "blocked")
_LOOKS: Final[Mapping[Verdict, Look]] = {
    verdict: Look(verdict.value, SYMBOLS[verdict], word)
    for verdict, word in {
        Verdict.PASS: "passed",
        Verdict.FAIL: "failed",
        Verdict.ERROR: "error in the suite",
        Verdict.WARN: "warning",
        Verdict.KNOWN: "known failure",
        Verdict.SKIP: "skipped",
    }.items()
}
LOOKS: Final = (*list(_LOOKS.values())[:-1], BLOCKED, _LOOKS[Verdict.SKIP])
_PLURALS: Final = {"error": "errors in the suite", "warn": "warnings", "known": "known failures"}
_AFTER_DOT: Final = re.compile(r"(?<=\S\.)(?=[A-Za-z])")


def look(result: Result) -> Look:
    """Return a result's display style. A case that the target kept from running is shown as blocked, not skipped."""
    return BLOCKED if is_blocked(result) else _LOOKS[result.verdict]


def tally(shown: Look, count: int) -> str:
    """Format a count of verdicts with the right plural, such as `1 warning` or `2 warnings`."""
    return f"{count} {shown.word if count == 1 else _PLURALS.get(shown.name, shown.word)}"


def breakable(text: str) -> list[Node]:
    """Return the text as HTML nodes with `<wbr>` after dots, so that long field paths wrap between words."""
    first, *others = _AFTER_DOT.split(text)
    return [first, *(node for each in others for node in (e("wbr"), each))]


def command_line(command: str) -> Element:
    """Render a command as an HTML `code` element that wraps at spaces, but not at hyphens."""
    words = (node for word in command.split(" ") for node in (" ", e("span", word)))
    return e("code", *list(words)[1:], class_="command")


def link(id_: str, column: int) -> Element:
    """Return a link to the result of a case in one report."""
    return e("a", id_, href=f"{id_}.html#{column}")
