"""The report of a chaos run, and its rendering as text and as JUnit XML. Does no IO."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Final
from xml.etree import ElementTree as ET

import msgspec

from pykraft.chaos.checks import Check
from pykraft.chaos.evidence import KINDS, Kind
from pykraft.chaos.faults import Advance, Rollback
from pykraft.chaos.findings import Finding, context_lines, merged, stage_text
from pykraft.common.junit import clean, document
from pykraft.common.wording import and_more, counted

SHOWN_OF_A_KIND_MAX: Final = 3
_ABOUT_TOKENS: Final = " (ids in these input records: search your log for them)"
_UNSEEN: Final = (
    "pykraft cannot see a record that was fetched but not processed, or one that a producer never sent, as when it"
    " exits without a flush. For a service, an input and an output show both."
)
_OUTCOMES: Final[Mapping[Kind, str]] = {
    "lost": "{records} lost",
    "duplicated": "{records} duplicated",
    "reordered": "{records} reordered",
    "skipped": "{records} skipped by consumers",
    "stalled": "a client stalled",
    "crashed": "the application crashed",
    "left_open": "a transaction left open",
    "abandoned": "{records} abandoned by producers",
    "missing": "{records} missing from the output",
    "repeated": "{records} repeated in the output",
}
"""The phrase for each kind of finding in the report's headline."""
_SCOPES: Final[Mapping[Kind, str]] = {
    "lost": "by brokers",
    "duplicated": "by retries",
    "skipped": "never fetched",
    "left_open": "transactions",
    "abandoned": "failed sends",
    "missing": "from the output",
    "repeated": "in the output",
}
"""A qualifier that the report prints after a kind of finding to explain it, as in "lost (by brokers)"."""

type Line = list[tuple[str, str]]
"""A report line as pairs of text and style. The style is bad, good, warn, quiet, title or empty."""


class FaultRow(msgspec.Struct, frozen=True):
    """A fault of a run. Its times count from the schedule's start; `until_s` is None while it lasts."""

    number: int
    name: str
    description: str
    brokers: list[int]
    at_s: float
    until_s: float | None
    skipped: str | None
    note: str | None
    took_effect: bool = True


class StageRow(msgspec.Struct, frozen=True):
    """A stage of a run's migration: `zookeeper` for the time before it, the goal of an `advance`, or `rollback`.

    `at_s` is when its first step began, and `reached_s` when its last one ended, or None if it did not. Both count from
    the schedule's start. `has_worked` says whether the application has written or fetched a record since then.
    `longest_wait_s` is the longest time for which a client, `waiting_client`, could not write or fetch a record.
    """

    name: str
    at_s: float
    reached_s: float | None
    has_worked: bool
    longest_wait_s: float
    waiting_client: str | None


class Figures(msgspec.Struct, frozen=True):
    """Statistics about the clients in a chaos run.

    `records_redelivered` counts the records that a group received again, for example after a rebalance.
    `records_abandoned` counts the records that were sent but never stored. `longest_pause_s` is the longest time
    between two acknowledged writes to a partition. `longest_stall_s` is the longest time in which a consumer received
    nothing although records were available.

    `inputs` counts the acknowledged input records. Of these, `inputs_found` reached the output, and `inputs_repeated`
    reached it more than once. `inputs_by_topic` has the number found in each output topic. `further_inputs` counts the
    extra records written after the cluster recovered, which are not part of `inputs`. These fields are None if the run
    lacks the input or output that they need.
    """

    producers: list[str]
    consumers: list[str]
    records_acknowledged: int
    failed_batches: int
    records_delivered: int
    records_redelivered: int
    longest_pause_s: float
    longest_stall_s: float
    records_abandoned: int = 0
    inputs: int | None = None
    inputs_found: int | None = None
    inputs_repeated: int | None = None
    inputs_by_topic: dict[str, int] | None = None
    further_inputs: int | None = None


class ChaosReport(msgspec.Struct, frozen=True, kw_only=True):
    """The verdict on a chaos run. `str()` is the text that `pykraft chaos` prints.

    `findings` has the problems that fail the run, and `allowed` has those of kinds that the user tolerates. `checks`
    has a `result` for each `kind` of finding: `passed`, `failed`, or `not_checked` with a `reason`. If the run is
    inconclusive, `no_verdict` has the reason. `notes` describe the limits of the verdict. `was_used` is false if no
    client produced or consumed.

    `schedule` is the fault schedule's name, and `seed` is its seed, if any. `schedule_file` is the path of the saved
    schedule, with which the run can be repeated. `stages` has the stages of the run's migration, if it had one.
    """

    findings: list[Finding]
    allowed: list[Finding]
    was_used: bool
    ended_early: bool
    schedule: str
    seed: int | None
    schedule_file: str | None
    began_ms: int
    duration_s: float
    faults: list[FaultRow]
    figures: Figures
    notes: list[str]
    checks: list[Check] = []
    no_verdict: str | None = None
    stages: list[StageRow] = []

    def __str__(self) -> str:
        return "\n".join("".join(text for text, _ in line) for line in report_lines(self))


def headline(report: ChaosReport) -> str:
    """Return the verdict in one line."""
    run = f"{report.schedule}, {_course(report)} in {report.duration_s:.0f} s"
    if flaws := merged(report.findings):
        records = Counter[Kind]()
        for finding in report.findings:
            records[finding.kind] += finding.records
        found = ", ".join(_OUTCOMES[kind].format(records=counted(count, "record")) for kind, count in records.items())
        verdict = f"{counted(len(flaws), 'finding')}: {found}"
    elif report.no_verdict:
        verdict = f"No verdict: {report.no_verdict}"
    else:
        passed = sum(each.result == "passed" for each in report.checks)
        verdict = f"No finding: {passed} of {len(report.checks)} kinds checked"
    if abandoned := sum(each.records for each in report.allowed if each.kind == "abandoned"):
        verdict += f"; {counted(abandoned, 'record was', 'records were')} sent and never stored"
    return f"{verdict} ({run})"


def _course(report: ChaosReport) -> str:
    """Return how many faults took effect, and how often a migration changed its stage."""
    faults = sum(each.took_effect and each.name not in (Advance.name, Rollback.name) for each in report.faults)
    if not report.stages:
        return counted(faults, "fault")
    changes = f"{counted(len(report.stages) - 1, 'change')} of stage"
    return f"{changes} and {counted(faults, 'fault')}" if faults else changes


def tone(report: ChaosReport) -> str:
    """Return the display style of the report's headline: bad, warn or good."""
    return "bad" if report.findings else "warn" if report.no_verdict or report.figures.records_abandoned else "good"


def check_rows(report: ChaosReport) -> list[tuple[str, str]]:
    """Return (result, text) rows: one for the checks that passed, and one for each reason why checks were not made."""
    kinds = defaultdict[str | None, list[str]](list)
    for each in sorted(report.checks, key=lambda each: each.result != "passed"):
        if each.result != "failed":
            kinds[each.reason].append(f"{each.kind} ({_SCOPES[each.kind]})" if each.kind in _SCOPES else each.kind)
    named = {reason: "all kinds" if len(each) == len(KINDS) else ", ".join(each) for reason, each in kinds.items()}
    return [("not checked", f"{each}: {reason}") if reason else ("passed", each) for reason, each in named.items()]


def blind_spots(report: ChaosReport) -> list[str]:
    """Return a list with a note about the losses that a chaos run cannot detect without comparing input and output.

    The list is empty if the run made that comparison, has no checks, or saw no client traffic.
    """
    return [_UNSEEN] if report.checks and report.was_used and report.figures.inputs_found is None else []


def figure_lines(figures: Figures) -> list[str]:
    """Format the statistics as report lines: producers, consumers, input, and output topics if there are several."""
    batches = counted(figures.failed_batches, "batch", "batches")
    produced = (
        f"Producers: {counted(figures.records_acknowledged, 'record')} acknowledged, {batches} failed;"
        f" up to {figures.longest_pause_s:.1f} s between two writes to a partition."
    )
    consumed = (
        f"Consumers: {counted(figures.records_delivered, 'record')} fetched,"
        f" {figures.records_redelivered:,} of them again;"
        f" up to {figures.longest_stall_s:.1f} s without a fetch of waiting records."
    )
    lines = [produced if figures.producers else "No producer.", consumed if figures.consumers else "No consumer."]
    if figures.inputs_found is not None:
        found = f"{figures.inputs_found:,} of them in the output, {figures.inputs_repeated:,} more than once"
        lines.append(f"Input: {counted(figures.inputs or 0, 'record')}, {found}.")
    elif figures.inputs is not None:
        lines.append(f"Input: {counted(figures.inputs, 'record')}.")
    if figures.further_inputs:
        lines.append(f"Further input after the healing: {counted(figures.further_inputs, 'record')}.")
    if len(by_topic := figures.inputs_by_topic or {}) > 1:
        lines.append(f"Output: {', '.join(f'{count:,} in {topic}' for topic, count in by_topic.items())}.")
    return lines


def stage_lines(stages: Sequence[StageRow]) -> list[str]:
    """Return a line for each stage of a migration, with the longest wait of a client."""
    lines = []
    for each in stages:
        client = f" ({each.waiting_client!r})" if each.waiting_client is not None else ""
        lack = "; not reached" if each.reached_s is None else "" if each.has_worked else "; no work was done"
        stage = f"Stage {each.name}, from {each.at_s:.1f} s:"
        lines.append(f"{stage:<33} clients waited up to {each.longest_wait_s:.1f} s{client}{lack}.")
    return lines


def report_lines(report: ChaosReport) -> Iterator[Line]:
    """Yield the text of a report."""
    yield [(headline(report), tone(report))]
    if report.findings:
        again = f"with the saved schedule {report.schedule_file}" if report.schedule_file else "with the same schedule"
        yield [(f"Next: fix what is listed below, and run again {again}.", "")]
    times = {each.number: each for each in report.faults}
    flaws = merged(report.findings)
    for kind in KINDS:
        found = [flaw for flaw in flaws if flaw.kind == kind]
        for finding in found[:SHOWN_OF_A_KIND_MAX]:
            yield []
            yield [(f"{kind:<11}", "bad"), (finding.what, "")]
            if finding.stage is not None:
                yield [("  stage    ", "quiet"), (stage_text(finding.stage, finding.step), "")]
            if (fault := times.get(finding.fault_number or 0)) is not None:
                yield [("  cause    ", "quiet"), (f"at {fault.at_s:.1f} s, {fault.description}", "")]
            for line in context_lines(event for event in finding.context if event[1] != finding.fault):
                yield [("  context  ", "quiet"), (line, ""), (" (may be unrelated)", "quiet")]
            if finding.tokens:
                yield [("  tokens   ", "quiet"), (", ".join(finding.tokens), ""), (_ABOUT_TOKENS, "quiet")]
            if finding.advice:
                yield [("  remedy   ", "quiet"), (finding.advice, "")]
        if more := found[SHOWN_OF_A_KIND_MAX:]:
            records = sum(each.records for each in more)
            with_records = f", with {counted(records, 'record')}" if records else ""
            yield [(f"{'':<11}{and_more(len(more))} of this kind{with_records}", "warn")]
    yield []
    for result, text in check_rows(report):
        yield [(f"{result:<13}", "good" if result == "passed" else "warn"), (text, "")]
    yield []
    for kind, count in Counter(each.kind for each in report.allowed).items():
        yield [(f"Allowed: {count} {kind}.", "warn")]
    yield from ([(each, "warn")] for each in report.notes)
    if report.was_used:
        yield from ([(each, "")] for each in (*stage_lines(report.stages), *figure_lines(report.figures)))
        yield from ([(each, "quiet")] for each in blind_spots(report))
    if report.findings and report.schedule_file:
        yield [("A schedule repeats the faults but not the application's timing, so try several runs.", "")]


def junit_xml(reports: Sequence[ChaosReport]) -> bytes:
    """Return a `testsuite` for each run, with a `testcase` for each kind of finding."""
    root = ET.Element("testsuites", name="pykraft chaos")
    for report in reports:
        suite = ET.SubElement(root, "testsuite", name=clean(report.schedule), time=f"{report.duration_s:.3f}")
        for check in report.checks:
            kind = check.kind
            case = ET.SubElement(suite, "testcase", classname=clean(f"pykraft.chaos.{report.schedule}"), name=kind)
            messages = [clean(each.message) for each in report.findings if each.kind == kind]
            if check.result == "failed":
                ET.SubElement(case, "failure", type=kind, message=messages[0]).text = "\n".join(messages)
            elif check.reason is not None:
                tag = "error" if check.reason == report.no_verdict else "skipped"
                ET.SubElement(case, tag, message=clean(check.reason))
        ET.SubElement(suite, "system-out").text = clean(str(report))
    return document(root)
