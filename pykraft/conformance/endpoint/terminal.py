"""Formats an endpoint report for the terminal: differences, abilities, evidence, API coverage and a summary."""

import textwrap
from collections.abc import Iterator, Sequence
from typing import Final

from pykraft.common.wording import counted
from pykraft.conformance.case import Level
from pykraft.conformance.endpoint.apis import CONNECTION_GROUP
from pykraft.conformance.endpoint.fixed_cases import CASES
from pykraft.conformance.endpoint.results import NOT_IN_THE_SUITE
from pykraft.conformance.endpoint.wording import version_ranges
from pykraft.conformance.report import Report, Result, Verdict
from pykraft.conformance.terminal import Line, ability_lines
from pykraft.conformance.transcript import text_lines

_WIDTH: Final = 120
_SECTIONS: Final = {
    Verdict.FAIL: ("Wrong behaviour", "bad", "failure"),
    Verdict.WARN: ("Warnings", "warn", "warning"),
    Verdict.KNOWN: ("Known failures", "warn", "known failure"),
    Verdict.SKIP: ("Allowed differences", "quiet", "allowed difference"),
}
"""For each verdict: the heading of its section, its text style, and the noun for counting it."""
_LEVELS: Final = {
    Level.MUST: "MUST marks a difference that makes a correct client fail, get wrong data, or escape fencing.",
    Level.SHOULD: "SHOULD marks a difference that few clients notice.",
}


def report_lines(report: Report, *, verbose: bool) -> Iterator[Line]:
    """Yield the whole report."""
    causes = {
        verdict: [each for each in report.cases if each.verdict is verdict and (each.cause or each.rows)]
        for verdict in _SECTIONS
    }
    in_full = list(_SECTIONS) if verbose else [Verdict.FAIL, Verdict.WARN]
    brokers = counted(report.options["brokers"], "broker")
    counts = [counted(len(found), _SECTIONS[verdict][2]) for verdict, found in causes.items() if found]
    nothing = "no cause found, see the notes" if report.notes else "no difference"
    outcome = ", ".join(counts) or nothing, "bad" if causes[Verdict.FAIL] else "good"
    if report.summary[Verdict.ERROR]:
        outcome = ", ".join([*counts, "interrupted"]), "bad"
    target = f"endpoint at {report.target.address}, {brokers}"
    yield [(f"{target}, compared with pykraft's model of Kafka {report.target.version}: ", "title"), outcome]
    if to_fix := [*causes[Verdict.FAIL], *causes[Verdict.WARN]]:
        yield from _next_step(to_fix)
    for section in (
        *(_overview(found) for verdict, found in causes.items() if found and (verbose or verdict is not Verdict.SKIP)),
        _abilities(report),
        *(_evidence(each, verbose=verbose) for verdict in in_full for each in causes[verdict]),
        _coverage(report, verbose=verbose),
        (line for each in report.notes for line in _labelled("Note: ", each)),
    ):
        if lines := list(section):
            yield []
            yield from lines
    compared = [each.requests for each in report.coverage if each.requests]
    yield []
    yield [
        (f"{counted(sum(compared), 'request')} of {counted(len(compared), 'API')} compared: ", ""),
        outcome,
        (f"{' (see -v)' if causes[Verdict.SKIP] and not verbose else ''}   {report.seconds:.0f} s", ""),
    ]


def _heading(result: Result) -> Line:
    return [(f"{result.id}  {result.level:<{len(Level.SHOULD)}}  ", _SECTIONS[result.verdict][1]), (result.title, "")]


def _next_step(to_fix: list[Result]) -> Iterator[Line]:
    """Yield a line that says which failure to fix first, then a legend of the severity levels in `to_fix`."""
    check = "its rerun command" if to_fix[0].rerun else "another run"
    yield [(f"Next: fix {to_fix[0].id}, which is explained below, and check the fix with {check}.", "")]
    yield from ([(_LEVELS[level], "quiet")] for level in _LEVELS if any(case.level == level for case in to_fix))


def _overview(results: Sequence[Result]) -> Iterator[Line]:
    yield [(_SECTIONS[results[0].verdict][0], "title")]
    yield from ([("  ", ""), *_heading(each)] for each in results)


def _abilities(report: Report) -> Iterator[Line]:
    if lines := list(ability_lines(report)):
        yield [("What the endpoint can do", "title")]
        yield from ([("  ", ""), *line] for line in lines)


def _labelled(label: str, words: str, tone: str = "") -> Iterator[Line]:
    lines = textwrap.wrap(words, _WIDTH - len(label), break_long_words=False, break_on_hyphens=False)
    for number, line in enumerate(lines):
        yield [(" " * len(label) if number else label, "quiet"), (line, tone)]


def _evidence(result: Result, *, verbose: bool) -> Iterator[Line]:
    yield _heading(result)
    for number, request in enumerate(result.sequence or (), 1):
        yield from _labelled(f"  {number}. ", request)
    for row in result.rows:
        yield from _labelled("  field     ", row.field + (f" of {row.part}" if row.part else ""))
        yield from _labelled("  expected  ", row.expected, "good")
        yield from _labelled("  actual    ", row.actual, "bad")
    yield from _labelled("  reason    ", result.reason or "")
    yield from _labelled("  seen in   ", result.seen or "")
    if result.rerun:
        yield [("  rerun     ", "quiet"), (result.rerun, "")]
    if verbose:
        yield from ([(f"  {line}", "quiet")] for line in text_lines(result.wire))


def _coverage(report: Report, *, verbose: bool) -> Iterator[Line]:
    rows = [("API", "requests", "versions compared", "advertised, not compared")]
    left_out: dict[str, list[str]] = {}
    for coverage in report.coverage:
        if coverage.reason is None:
            rows.append(
                (
                    coverage.api,
                    str(coverage.requests),
                    version_ranges(coverage.compared),
                    version_ranges(coverage.not_compared),
                )
            )
        else:
            left_out.setdefault(coverage.reason, []).append(coverage.api)
    width = max(len(row[2]) for row in rows)
    for number, (api, requests, compared, others) in enumerate(rows):
        yield [(f"{api:<24}{requests:>8}  {compared:<{width}}  {others}".rstrip(), "" if number else "title")]
    for why, names in left_out.items():
        is_brief = why == NOT_IN_THE_SUITE and not verbose
        listed = f"{counted(len(names), 'other API')}, which -v lists" if is_brief else ", ".join(names)
        yield from _labelled("Not compared: ", f"{listed} ({why})")
    of_connection = [case for case in report.cases if case.group == CONNECTION_GROUP]
    if of_connection:
        passed = sum(case.verdict is Verdict.PASS for case in of_connection)
        yield [(f"The connection: {passed} of {counted(len(of_connection), 'case')} passed", "")]
    compared_groups = {case.group for case in report.cases if case.verdict is not Verdict.SKIP} | {CONNECTION_GROUP}
    fixed_ids = {fixed.id for fixed in CASES}
    for case in report.cases:
        if case.id in fixed_ids and case.group in compared_groups and case.verdict is Verdict.SKIP:
            yield from _labelled("Not tested: ", f"{case.id} {case.title} ({case.reason})")
