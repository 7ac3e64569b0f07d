"""Prints a run: a line for each group, the details of each failure, and a summary."""

from __future__ import annotations

import textwrap
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final, TextIO

from pykraft.conformance.case import Case, Group
from pykraft.conformance.report import Report, Result, Target, Verdict, reason, text
from pykraft.conformance.runner import Watcher
from pykraft.conformance.transcript import text_lines
from pykraft.image.metadata_version import MetadataVersion
from pykraft.terminal import show_status

_SHOWN: Final[Mapping[Verdict, str]] = {
    Verdict.PASS: "passed",
    Verdict.WARN: "warnings",
    Verdict.FAIL: "failed",
    Verdict.KNOWN: "known failures",
    Verdict.SKIP: "skipped",
    Verdict.ERROR: "suite errors",
}
_IN_FULL: Final = (Verdict.WARN, Verdict.FAIL, Verdict.ERROR)
_LABEL_WIDTH: Final = 10
REASONS_MAX: Final = 4
"""The number of skip reasons in the summary. The rarest reasons are left out."""


class TerminalReporter(Watcher):
    """Prints the progress and results of a run. `again` returns the command that runs one case alone."""

    def __init__(self, out: TextIO, again: Callable[[str], str], *, verbose: bool = False) -> None:
        self._out = out
        self._again = again
        self._verbose = verbose

    def begins(self, group: Group[Any], case: Case[Any], number: int, count: int) -> None:
        if self._out.isatty():
            show_status(self._out, f"{group.id} {group.title} {number} of {count}: {case.id}")

    def ends(self, group: Group[Any], results: Sequence[Result]) -> None:
        if self._out.isatty():
            show_status(self._out, "")
        seconds = sum(each.seconds for each in results)
        self._print(f"{f'{group.id} {group.title}':<48} {counts(results):<40} {seconds:6.1f} s")
        for result in results:
            if result.verdict in _IN_FULL:
                self._print(*details(result, self._again(result.id)))
                if self._verbose:
                    self._print(*(f"      {line}" for line in text_lines(result.wire)))
            elif self._verbose:
                self._print(brief(result))

    def target(self, target: Target) -> None:
        """Print a description of the target."""
        known = {
            "of cluster ": target.cluster_id,
            "at ": target.address,
            "metadata.version ": _level(target.metadata_version),
            f"looks like {(target.name or '').capitalize()} ": target.version,
        }
        name = target.kind if target.node_id is None else f"{target.kind} {target.node_id}"
        self._print(f"{name} {', '.join(f'{label}{value}' for label, value in known.items() if value is not None)}")

    def summary(self, report: Report) -> None:
        """Print the summary."""
        reasons = Counter(reason(each) for each in report.cases if each.verdict is Verdict.SKIP)
        shown = [f"{why}: {count}" for why, count in reasons.most_common(REASONS_MAX)]
        shown += ["…"] * (len(reasons) > REASONS_MAX)
        why = f" ({'; '.join(shown)})" if shown else ""
        self._print(f"{len(report.cases)} cases: {counts(report.cases)}{why}   {report.seconds:.0f} s")

    def _print(self, *lines: str) -> None:
        self._out.write("".join(f"{line}\n" for line in lines))
        self._out.flush()


def _level(metadata_version: int | None) -> str | None:
    """Format a metadata.version as Kafka does, or as a number if it is newer than pykraft."""
    try:
        return None if metadata_version is None else MetadataVersion(metadata_version).text
    except ValueError:
        return str(metadata_version)


def counts(results: Sequence[Result]) -> str:
    """Return the counts by verdict, such as `16 passed, 1 failed`."""
    counted = Counter(each.verdict for each in results)
    found = ((counted[verdict], word) for verdict, word in _SHOWN.items() if counted[verdict])
    return ", ".join(f"{count} {word.removesuffix('s') if count == 1 else word}" for count, word in found)


def brief(result: Result) -> str:
    """Return one line for a case that needs no attention."""
    why = f" ({reason(result)})" if result.reason else ""
    return f"  {result.id:<9} {_SHOWN[result.verdict].removesuffix('s')}: {result.title}{why}"


def details(result: Result, again: str) -> Iterator[str]:
    """Yield the expected and actual values of a case. `again` is the command that runs the case alone."""
    yield f"  {result.id}  {result.level}  {result.title}"
    is_compared = (result.expected, result.got) != (None, None)
    facts = {
        "expected": text(result.expected) if is_compared else None,
        "got": text(result.got) if is_compared else None,
        "reason": result.reason,
        "source": f"{result.source} (Kafka)",
        "rerun": again,
    }
    for label, fact in facts.items():
        if fact:
            yield f"      {label:<{_LABEL_WIDTH}}{textwrap.indent(fact, ' ' * (_LABEL_WIDTH + 6)).lstrip()}"
