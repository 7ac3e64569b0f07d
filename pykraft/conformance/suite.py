"""Runs the suite against a target, prints the results and writes the reports."""

import shlex
import sys
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import redirect_stdout
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

import msgspec
import trio

from pykraft.common import real_time
from pykraft.common.path_checks import exists
from pykraft.common.written_files import write_whole
from pykraft.conformance import runner
from pykraft.conformance.abilities import abilities
from pykraft.conformance.case import Case, Group, Option
from pykraft.conformance.causes import causes
from pykraft.conformance.junit import junit_xml
from pykraft.conformance.known import KnownFailures
from pykraft.conformance.report import RUN_GROUP, SUITE, Report, Result, Target, Verdict, interruption, reason, summary
from pykraft.conformance.runner import Selection, SelectionError, require_target, run
from pykraft.conformance.terminal import REASONS_MAX, Line, Progress, Status, print_plain, report_lines
from pykraft.core.log.files import open_private
from pykraft.journal.text import utc

PASSED: Final = 0
FAILED: Final = 1
SUITE_ERROR: Final = 2


@dataclass(slots=True)
class Output:
    """The outputs of a run, and the known-failures file.

    Without that file, Apache Kafka's known failures apply if the target looks like Kafka.
    """

    verbose: bool = False
    json: bool = False
    junit_xml: Path | None = None
    report: Path | None = None
    known_failures: Path | None = None
    rewrite_known: bool = False
    show: Callable[[Iterable[Line]], None] = print_plain
    """Prints lines to stdout."""
    status: Status = field(default_factory=Status)
    is_written: bool = False

    def check_files(self) -> None:
        """Fail before the run, not after it, if a file cannot be written. Raises OSError."""
        rewritten = self.known_failures if self.rewrite_known else None
        for path in filter(None, (self.junit_xml, self.report, rewritten)):
            if not exists(path.parent):
                raise FileNotFoundError(f"{path} cannot be written: create the directory {path.parent} first")
            is_new = not exists(path)
            _write_private(path, b"", "ab")
            if is_new:  # If the run cannot begin, a CI system would read an empty file as a broken report.
                path.resolve().unlink(missing_ok=True)

    def write(self, report: Report) -> None:
        """Write the JSON and the JUnit XML of a report where they are wanted. Raises OSError."""
        encoded, self.is_written = msgspec.json.encode(report), True
        if self.report is not None:
            _write_private(self.report, encoded + b"\n")
        if self.junit_xml is not None:
            _write_private(self.junit_xml, junit_xml(report))
        if self.json:
            print(encoded.decode())  # noqa: T201 - the output of --json

    def publish(self, report: Report, lines: Iterable[Line]) -> None:
        """Write the files of a report, and print its `lines`, even if one of the two fails. Raises OSError."""
        self.status.clear()
        try:
            with redirect_stdout(sys.stderr if self.json else sys.stdout):
                self.show(lines)
        finally:
            self.write(report)

    def write_unbegun(self, kind: str) -> None:
        """Write the report of a run that was interrupted before its first case, so that no earlier report stays."""
        note = "The run was interrupted before its first case."
        cases = [interruption(note)]
        target = Target(kind, None, "", None, None, None, None, {})
        began = utc(real_time.time_ms())
        self.status.say(note)
        self.write(Report(SUITE, began, "", target, {}, 0.0, summary(cases), RUN_GROUP, cases, notes=[note]))


async def run_suite[T: runner.Target](
    groups: Sequence[Group[T]],
    target: T,
    selection: Selection,
    output: Output,
    target_arguments: Sequence[str],
    examine: Callable[[T, Sequence[Case[T]]], Awaitable[runner.Examination]] | None = None,
) -> int:
    """Run the selected cases, print the results, and return the exit code.

    `target_arguments` are the command-line arguments that identify the target. `examine` checks the target before
    the cases that will run.

    Raises SelectionError if the selection is invalid, or if all cases of the run or of one --case were skipped. Raises
    SkippedError if the target is unsuitable, and OSError if a file cannot be written. Also raises UserFileError and
    FormatVersionError.
    """
    output.check_files()
    known = None
    if output.known_failures is not None:
        known = KnownFailures.of_file(output.known_failures, rewrite=output.rewrite_known)
        selection.require(groups, known.listed)
    selected = [case for group in groups for case in group if selection.includes(case)]
    began_ms, begun_s = real_time.time_ms(), trio.current_time()
    runnable = [case for case in selected if selection.missing(case, target.release) is None]
    await target.prepare(runnable)
    facts = await target.facts()
    known = known or KnownFailures.of_kafka(facts)
    await require_target(groups, target, selection)
    examination = await examine(target, runnable) if examine else runner.Examination()

    def command(selection: Selection, *more: str) -> str:
        return shlex.join(["pykraft", "conformance", facts.kind, *selection.arguments(), *more, *target_arguments])

    def again(case_id: str) -> str:
        needs = next(group.rerun_needs for group in groups for case in group if case.id == case_id)
        # --skip stays, because it can keep a failover out of a run that several cases share.
        return command(replace(selection, run=[case_id]), "-v") + (f"  # needs {needs}" if needs else "")

    progress = Progress(output.status, len(selected))
    progress.notes += examination.notes
    results, titles = progress.results, {group.id: group.title for group in groups}
    try:
        await run(groups, target, selection, known, progress, lost_since=examination.lost_since)
    except BaseException:
        progress.notes.append(note := progress.interruption)
        results.append(interruption(note))
        titles |= RUN_GROUP
        raise
    finally:
        report = Report(
            suite=SUITE,
            time=utc(began_ms),
            command=command(selection),
            target=facts,
            options={option.name.lower(): option in selection.allowed for option in Option}
            | {"strict": selection.strict, "like_kafka": selection.release and str(selection.release)},
            seconds=round(trio.current_time() - begun_s, 3),
            summary=summary(results),
            groups=titles,
            cases=results,
            abilities=abilities(results),
            causes=causes(results),
            notes=progress.notes,
        )
        output.publish(report, report_lines(report, again, verbose=output.verbose))
    if output.rewrite_known and output.known_failures is not None:
        known.write(output.known_failures, results)
    _require_tested("nothing was tested, because every selected case was skipped", results)
    if (code := exit_code(report)) == PASSED:
        applicable = {case.id for group in groups for case in group if case.applies_to(target.release)}
        for entry, own in selection.by_entry([each for each in results if each.id in applicable]).items():
            _require_tested(f"nothing of --case {entry} was tested, because each such case was skipped", own)
    return code


def _require_tested(problem: str, results: Sequence[Result]) -> None:
    """Raise SelectionError if there are results, and each is that of a skipped case."""
    if {each.verdict for each in results} == {Verdict.SKIP}:
        reasons = "; ".join(list(dict.fromkeys(map(reason, results)))[:REASONS_MAX])
        raise SelectionError(f"{problem} ({reasons})")


def _write_private(path: Path, data: bytes, mode: str = "wb") -> None:
    """Write a file. A new file is readable only by its owner, since it holds recorded traffic. Raises OSError."""
    write_whole(path, data, mode, open_private)


def exit_code(report: Report) -> int:
    """Return 1 when a case failed, else 2 when the suite had an error, else 0."""
    if report.summary[Verdict.FAIL]:
        return FAILED
    return SUITE_ERROR if report.summary[Verdict.ERROR] else PASSED
