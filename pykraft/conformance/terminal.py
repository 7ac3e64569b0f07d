"""Formats a conformance run for the terminal: progress, failure causes, abilities, results and a summary."""

import re
import shutil
import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from itertools import groupby
from typing import Any, Final

from pykraft.common import real_time
from pykraft.common.terminal import one_line, show_status
from pykraft.common.wording import counted, inflected
from pykraft.conformance.abilities import heading_of, without_combined
from pykraft.conformance.case import Case, Group, Level
from pykraft.conformance.causes import MISSING, OUTDATED, WARNINGS, WRONG, advice, by_urgency, missing_apis
from pykraft.conformance.report import (
    CONNECT,
    INCONCLUSIVE,
    INSTRUMENTS,
    INTERRUPTION,
    START,
    Cause,
    CauseKind,
    Report,
    Result,
    Target,
    Verdict,
    differences,
    is_inconclusive,
    outcome,
    reason,
)
from pykraft.conformance.rows import table
from pykraft.conformance.runner import RAN_WITHOUT, Watcher
from pykraft.conformance.transcript import text_lines
from pykraft.conformance.waits import Wait, innermost
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.toolkit.ui.elements import shortened

type Line = Sequence[tuple[str, str]]
"""A line of output as pairs of text and style. The style is bad, good, warn, quiet, title, or empty."""

_SHOWN: Final[Mapping[Verdict, tuple[str, str]]] = {
    Verdict.PASS: ("passed", "good"),
    Verdict.WARN: ("warnings", "warn"),
    Verdict.FAIL: ("failed", "bad"),
    Verdict.KNOWN: ("known failures", "warn"),
    Verdict.SKIP: ("skipped", "quiet"),
    Verdict.ERROR: ("suite errors", "bad"),
}
_IN_FULL: Final = (Verdict.WARN, Verdict.FAIL, Verdict.ERROR)
_INDENT: Final = " " * 6
_WIDTH: Final = 100
_OWN_NAMES: Final = re.compile(r"\d{7,}|(pykraft-[a-z]+|topic)-\d+")
REASONS_MAX: Final = 4
"""The number of skip reasons in the summary. The rarest reasons are left out."""
NEXT_MAX: Final = {WRONG: 5, MISSING: 3, OUTDATED: 3, WARNINGS: 1}
"""The most causes to print under each heading of a report, so that the list of abilities fits on the same screen."""
PROGRESS_INTERVAL_S: Final = 10.0
"""The time between two lines of progress where the output is no terminal."""
RENEWAL_INTERVAL_S: Final = 0.5
NAMED_WAIT_S: Final = 3.0
"""The progress names a wait once it has lasted this long."""
FAILURE_LINE_MAX: Final = 400
"""The most characters of a failure that is printed during the run. The report has all of it."""


class Status:
    """One line of progress on stderr, which a terminal shows in place. Other outputs get a line from time to time.

    The line ends with what the run waits for. All methods may be called from any thread.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._status = ""
        self._shown_s = real_time.monotonic()
        self._named: Wait | None = None

    @contextmanager
    def kept_current(self) -> Iterator[None]:
        """Renew the line during the block, also while nothing calls `show`."""

        def renew() -> None:
            while not has_ended.wait(RENEWAL_INTERVAL_S):
                with suppress(OSError):  # The main thread reports a broken stderr.
                    self._write()

        has_ended, thread = threading.Event(), threading.Thread(target=renew, name="pykraft progress", daemon=True)
        thread.start()
        try:
            yield
        finally:
            has_ended.set()
            thread.join()
            self.clear()

    def show(self, status: str) -> None:
        self._status = status
        self._write()

    def say(self, text: str) -> None:
        """Print a line that stays."""
        with self._lock:
            if sys.stderr.isatty():
                show_status(sys.stderr, "")
            sys.stderr.write(f"{one_line(text)}\n")
            sys.stderr.flush()

    def clear(self) -> None:
        with self._lock:
            self._status = ""
            if sys.stderr.isatty():
                show_status(sys.stderr, "")

    def _write(self) -> None:
        with self._lock:
            wait = innermost(NAMED_WAIT_S)
            waiting = f"waiting {wait.seconds:.0f} s for {wait.subject}" if wait else ""
            if not (line := "; ".join(filter(None, (self._status, waiting)))):
                return
            is_news = wait is not None and wait is not self._named and wait.seconds >= PROGRESS_INTERVAL_S
            if sys.stderr.isatty():
                show_status(sys.stderr, line[: shutil.get_terminal_size().columns - 1])
            elif is_news or real_time.monotonic() - self._shown_s > PROGRESS_INTERVAL_S:
                self._shown_s, self._named = real_time.monotonic(), wait
                sys.stderr.write(f"{one_line(line)}\n")
                sys.stderr.flush()


class Progress(Watcher):
    """Shows which of `total` cases runs, prints each failure at once, and keeps the results."""

    def __init__(self, status: Status, total: int) -> None:
        self.results: list[Result] = []
        self.notes: list[str] = []
        self._status = status
        self._total = total
        self._running: str | None = None

    @property
    def interruption(self) -> str:
        """A sentence that says where the run is, for its interruption."""
        during = f" during {self._running}" if self._running else ""
        return f"The run was interrupted{during}, after {len(self.results)} of {counted(self._total, 'case')}."

    def begins(self, group: Group[Any], case: Case[Any]) -> None:
        self._running = case.id
        self._status.show(f"case {len(self.results) + 1} of {self._total}: {case.id}")

    def ends(self, result: Result) -> None:
        self.results.append(result)
        self._running = None
        if result.verdict in (Verdict.FAIL, Verdict.ERROR):
            found = result.cause if result.step in (START, INSTRUMENTS) else outcome(result)
            word = _SHOWN[result.verdict][0].removesuffix("s")
            self._status.say(f"{result.id} {word}: {shortened(found or '', FAILURE_LINE_MAX)}")

    def exited(self, note: str) -> None:
        self.notes.append(note)

    def discarded(self, note: str) -> None:
        self.notes.append(note)


def print_plain(lines: Iterable[Line]) -> None:
    """Print lines to stdout without colour."""
    sys.stdout.writelines(one_line("".join(text for text, _ in line)) + "\n" for line in lines)


def report_lines(report: Report, again: Callable[[str], str], *, verbose: bool = False) -> Iterator[Line]:
    """Yield the whole report. `again` returns the command that runs one case alone."""
    yield [(_described(report.target), "title")]
    for section in (
        _top_causes(report),
        ability_lines(report),
        _groups(report, verbose=verbose),
        _partial_passes(report),
        _failures(report, again, verbose=verbose),
        _notes(report),
        _summary(report),
    ):
        if lines := list(section):
            yield []
            yield from lines


def _notes(report: Report) -> Iterator[Line]:
    for note in report.notes:
        yield from ([(line, "warn")] for line in f"Note: {note}".splitlines())


def _described(target: Target) -> str:
    known = {
        "of cluster ": target.cluster_id,
        "at ": target.address,
        "metadata.version ": _level(target.metadata_version),
        f"looks like {(target.name or '').capitalize()} ": target.version,
    }
    name = target.kind if target.node_id is None else f"{target.kind} {target.node_id}"
    return f"{name} {', '.join(f'{label}{value}' for label, value in known.items() if value is not None)}"


def _level(metadata_version: int | None) -> str | None:
    """Format a metadata.version as Kafka does, or as a number if it is newer than pykraft."""
    try:
        return None if metadata_version is None else MetadataVersion(metadata_version).text
    except ValueError:
        return str(metadata_version)


def lockouts(report: Report) -> Iterator[str]:
    """Yield a sentence for each failure that keeps client libraries from connecting to the endpoint.

    The report's list of abilities shows such a failure only if no client library can connect.
    """
    has_abilities = any(ability.works or ability.works_for_some for ability in report.abilities)
    scope = " The list below holds for clients that can." if has_abilities else ""
    for case in report.cases:
        if case.stops and (clients := case.stops.get(CONNECT)):
            yield f"{', '.join(clients)} cannot connect ({case.id}).{scope}"


def ability_lines(report: Report) -> Iterator[Line]:
    """Yield what the target can do, with or without faults, what it cannot do, and what was not tested."""
    yield from ([(sentence, "bad")] for sentence in lockouts(report))
    abilities = without_combined(report.abilities)
    by_reason: dict[str, list[str]] = {}
    for each in (each for each in abilities if heading_of(each) == "Cannot yet"):
        by_reason.setdefault(each.reason, []).append(each.name)

    def with_reasons(label: str) -> Iterator[str]:
        return _wrapped([f"{ability.name} ({ability.reason})" for ability in abilities if heading_of(ability) == label])

    sections = {
        ("Can", "good"): _wrapped([ability.name for ability in abilities if heading_of(ability) == "Can"]),
        ("With faults", "warn"): with_reasons("With faults"),
        ("Some clients", "bad"): with_reasons("Some clients"),
        ("Cannot yet", "bad"): (
            line for why, names in by_reason.items() for line in _wrapped([*names[:-1], f"{names[-1]}: {why}"])
        ),
        ("Not tested", "quiet"): with_reasons("Not tested"),
    }
    for (label, tone), lines in sections.items():
        for number, line in enumerate(lines):
            yield [(f"{'' if number else label:<13}", tone), (line, "")]


def _wrapped(items: Sequence[str]) -> Iterator[str]:
    """Join the items with commas and yield the text in lines, wrapping only between items."""
    line = ""
    for item in items:
        if line and len(line) + len(item) > _WIDTH - 15:
            yield f"{line},"
            line = ""
        line += f", {item}" if line else item
    if line:
        yield line


def _top_causes(report: Report) -> Iterator[Line]:
    for heading, causes in by_urgency(report.causes, report.cases).items():
        more = len(causes) - NEXT_MAX[heading]
        yield [(heading, "title"), (f" ({more} more below)" if more > 0 else "", "quiet")]
        for cause in causes[: NEXT_MAX[heading]]:
            count = f"  {len(cause.cases):>3} {inflected(len(cause.cases), 'case'):<5}  "
            hint = advice(cause, report)
            title = cause.title + (f": {hint}" if hint else "")
            yield [(count, "warn" if heading in (OUTDATED, WARNINGS) else "bad"), (title, "")]


def _most_urgent_first(report: Report) -> list[Cause]:
    return [cause for causes in by_urgency(report.causes, report.cases).values() for cause in causes]


def _with_the_same_cases(causes: Iterable[Cause]) -> Iterable[list[Cause]]:
    """Group the failure causes that are of the same kind and affect the same cases, such as one case's missing APIs."""
    groups: dict[tuple[str, ...], list[Cause]] = {}
    for cause in causes:
        groups.setdefault((cause.kind, *cause.cases), []).append(cause)
    return groups.values()


def _groups(report: Report, *, verbose: bool) -> Iterator[Line]:
    for group, found in groupby(report.cases, key=lambda each: each.group):
        results = list(found)
        seconds = sum(each.seconds for each in results)
        yield [(f"{f'{group} {report.groups[group]}':<48}", ""), (f"{seconds:6.1f} s  ", "quiet"), *_counts(results)]
        for result in results:
            if is_inconclusive(result) or (verbose and result.verdict not in _IN_FULL):
                yield _brief(result)


def _partial_passes(report: Report) -> Iterator[Line]:
    """Yield each note of the passed cases once, with the ids of its cases.

    Notes that differ only in the ids of each case's own brokers, or in the names of its topics, count as the same note.
    """
    alike: dict[str, dict[str, str]] = {}
    for result in report.cases:
        if result.verdict is Verdict.PASS and result.reason:
            for note in _notes_of(result.reason):
                alike.setdefault(_OWN_NAMES.sub("", note), {})[result.id] = note
    for notes in alike.values():
        yield [("passed", "good"), (f", but {next(iter(notes.values()))}", "")]
        yield from ([(f"  {line}", "quiet")] for line in _wrapped(list(notes)))


def _notes_of(text: str) -> list[str]:
    """Split `ran without A (why); B (why)` into a note for each part of the set-up."""
    first, *others = re.split(r"(?<=\)); ", text)
    return [first, *(f"{RAN_WITHOUT}{part}" for part in others)]


def _failures(report: Report, again: Callable[[str], str], *, verbose: bool) -> Iterator[Line]:
    """Yield each cause with its cases. If cases share a fault, only the first is shown in full, unless `verbose`."""
    left = {each.id: each for each in report.cases if each.verdict in _IN_FULL and each.id != INTERRUPTION}

    def in_full(result: Result) -> Iterator[Line]:
        yield from _details(left.pop(result.id), again(result.id))
        if verbose:
            yield from ([(f"{_INDENT}{line}", "")] for line in text_lines(result.wire))

    for position, causes in enumerate(_with_the_same_cases(_most_urgent_first(report))):
        cause = causes[0]
        if position:
            yield []
        failed = [left[id_] for id_ in cause.cases if id_ in left]
        yield from ([(line, "title")] for line in _wrapped([alike.title for alike in causes]))
        if cause.cases != [each.id for each in failed[:1]]:
            yield from ([(f"  {line}", "quiet")] for line in _wrapped(cause.cases))
        for number, result in enumerate(failed):
            repeats_step = result.step and any(each.step == result.step for each in failed[:number])
            if number and (cause.kind is CauseKind.FAULT or repeats_step) and not verbose:
                del left[result.id]
            else:
                yield from in_full(result)
    for result in list(left.values()):
        yield from in_full(result)


def _summary(report: Report) -> Iterator[Line]:
    if report.causes:  # The top of a long report has scrolled away by now.
        yield [("Fix first: ", "title"), (_most_urgent_first(report)[0].title, "")]
    for number, line in enumerate(_wrapped(missing_apis(report.cases))):
        yield [(f"{'' if number else 'Missing:':<11}", "title"), (line, "")]
    inconclusive = sum(map(is_inconclusive, report.cases))
    skipped = [each for each in report.cases if each.verdict is Verdict.SKIP and not is_inconclusive(each)]
    reasons = Counter("needs a missing API" if each.missing else reason(each) for each in skipped)
    shown = [f"{INCONCLUSIVE}: {inconclusive}"] if inconclusive else []
    shown += [f"{why}: {count}" for why, count in reasons.most_common(REASONS_MAX)]
    shown += ["…"] * (len(reasons) > REASONS_MAX)
    why = f" ({'; '.join(shown)})" if shown else ""
    yield [
        (f"{counted(sum(each.id != INTERRUPTION for each in report.cases), 'case')}: ", ""),
        *_counts(report.cases),
        (f"{why}   {report.seconds:.0f} s", ""),
    ]


def _counts(results: Sequence[Result]) -> Line:
    """Return the counts by verdict, such as `16 passed, 1 failed`."""
    verdicts = Counter(each.verdict for each in results if each.id != INTERRUPTION)
    parts: list[tuple[str, str]] = []
    for verdict, (word, tone) in _SHOWN.items():
        if count := verdicts[verdict]:
            parts += (", ", ""), (f"{count} {word.removesuffix('s') if count == 1 else word}", tone)
    if any(each.id == INTERRUPTION for each in results):
        parts += (", ", ""), ("interrupted", "bad")
    return parts[1:]


def _brief(result: Result) -> Line:
    """Return one line for a case that is not shown in full."""
    word, tone = _SHOWN[result.verdict]
    why = f" ({reason(result)})" if result.reason and result.verdict is not Verdict.PASS else ""
    return [(f"  {result.id:<9} ", ""), (word.removesuffix("s"), tone), (f": {result.title}{why}", "")]


def _details(result: Result, again: str) -> Iterator[Line]:
    level = Level.SHOULD if result.verdict is Verdict.WARN else result.level
    yield [(f"  {result.id}  {level}", _SHOWN[result.verdict][1]), (f"  {result.title}", "")]
    rows = differences(result)
    for number, (subject, expected, actual) in enumerate(table(rows) if rows else ()):
        first, *more = actual.splitlines() or [""]
        tones = ("", "good", "bad") if number else ("quiet",) * 3
        yield [(_INDENT, ""), *zip((subject, expected, first), tones, strict=True)]
        yield from ([(f"{_INDENT}  {line}", "")] for line in more)
    facts = {
        "while": result.step and f"{result.step}, before the case's own check",
        "reason": result.reason,
        "source": f"{result.source} (Kafka)",
        "rerun": again,
    }
    for label, fact in facts.items():
        for number, line in enumerate((fact or "").splitlines()):
            yield [(f"{_INDENT}{'' if number else label:<8}", "quiet"), (line, "")]


def details(result: Result, again: str) -> Iterator[str]:
    """Yield a case's failed comparisons as lines of plain text. `again` is the command that reruns the case."""
    return ("".join(text for text, _ in line) for line in _details(result, again))
