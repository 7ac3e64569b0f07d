"""The report of a chaos run, and its forms for people and for CI systems; no IO."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final, TypeAlias
from xml.etree import ElementTree as ET

import msgspec

from pykraft.chaos.evidence import KINDS
from pykraft.chaos.findings import Finding

SHOWN_OF_A_KIND_MAX: Final = 3
UNSEEN: Final = (
    "The wire cannot show a record that was fetched but not processed, one that a producer dropped before it sent it,"
    " or a retry with a new timestamp. Consumers that share a client id count as one."
)
_NOT_IN_XML: Final = re.compile("[^\t\n\r\x20-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")

Line: TypeAlias = list[tuple[str, str]]
"""Parts of a line, each a text and its tone: bad, good, warn, quiet, title, or none."""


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


class Figures(msgspec.Struct, frozen=True):
    """What the clients did. `records_redelivered` were sent to a group again, as after a rebalance. The longest pause
    is between two acknowledgements at a partition; in the longest stall a consumer got none of the waiting records."""

    producers: list[str]
    consumers: list[str]
    records_acknowledged: int
    failed_batches: int
    records_delivered: int
    records_redelivered: int
    longest_pause_s: float
    longest_stall_s: float


class ChaosReport(msgspec.Struct, frozen=True, kw_only=True):
    """The verdict on a chaos run. `str()` is the text that `pykraft chaos` prints.

    `findings` lacks the `allowed` ones. `was_used` is false if no client produced or consumed. `schedule` is its name
    and `seed` its seed, if any; `schedule_file` repeats the run. `notes` say what limits the verdict.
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

    def __str__(self) -> str:
        return "\n".join("".join(text for text, _ in line) for line in report_lines(self))


def headline(report: ChaosReport) -> str:
    """Return the verdict in one line."""
    faults = sum(not each.skipped for each in report.faults)
    run = f"{report.schedule}, {faults} fault{'s' * (faults != 1)} in {report.duration_s:.0f} s"
    if not report.was_used:
        return "No verdict: the application never produced or consumed"
    counts = Counter(each.kind for each in report.findings)
    found = ", ".join(f"{count} {kind}" for kind, count in counts.items())
    if not counts:
        return f"No finding ({run})"
    return f"{counts.total()} finding{'s' * (counts.total() != 1)}: {found} ({run})"


def figure_lines(figures: Figures) -> list[str]:
    """Return a sentence about the producers and one about the consumers."""
    produced = (
        f"Producers: {figures.records_acknowledged:,} records acknowledged, {figures.failed_batches:,} batches failed;"
        f" longest pause {figures.longest_pause_s:.1f} s."
    )
    consumed = (
        f"Consumers: {figures.records_delivered:,} records sent, {figures.records_redelivered:,} of them again;"
        f" longest stall {figures.longest_stall_s:.1f} s."
    )
    return [produced if figures.producers else "No producer.", consumed if figures.consumers else "No consumer."]


def report_lines(report: ChaosReport) -> Iterator[Line]:
    """Yield the text of a report."""
    yield [(headline(report), "bad" if report.findings or not report.was_used else "good")]
    times = {each.number: each for each in report.faults}
    for kind in KINDS:
        found = [each for each in report.findings if each.kind == kind]
        for each in found[:SHOWN_OF_A_KIND_MAX]:
            yield []
            yield [(f"{kind:<11}", "bad"), (each.what, "")]
            if (fault := times.get(each.fault_number or 0)) is not None:
                yield [("  cause    ", "quiet"), (f"at {fault.at_s:.1f} s, {fault.description}", "")]
            if each.advice:
                yield [("  remedy   ", "quiet"), (each.advice, "")]
        if more := found[SHOWN_OF_A_KIND_MAX:]:
            records = sum(each.records for each in more)
            yield [
                (f"{'':<11}and {len(more)} more of this kind" + f", with {records:,} record(s)" * bool(records), "warn")
            ]
    yield []
    for kind, count in Counter(each.kind for each in report.allowed).items():
        yield [(f"Allowed: {count} {kind}.", "warn")]
    yield from ([(each, "warn")] for each in report.notes)
    if report.was_used:
        yield from ([(each, "")] for each in figure_lines(report.figures))
        yield [(UNSEEN, "quiet")]
    if report.findings and report.schedule_file:
        yield [(f"The schedule is in {report.schedule_file}. It fixes the faults, not the application's timing.", "")]


def junit_xml(reports: Sequence[ChaosReport]) -> bytes:
    """Return a `testsuite` for each run, with a `testcase` for each kind of finding."""
    root = ET.Element("testsuites", name="pykraft chaos")
    for report in reports:
        suite = ET.SubElement(root, "testsuite", name=_in_xml(report.schedule), time=f"{report.duration_s:.3f}")
        for kind in KINDS:
            case = ET.SubElement(suite, "testcase", classname=_in_xml(f"pykraft.chaos.{report.schedule}"), name=kind)
            messages = [_in_xml(each.message) for each in report.findings if each.kind == kind]
            if not report.was_used:
                ET.SubElement(case, "error", message=headline(report))
            elif messages:
                ET.SubElement(case, "failure", type=kind, message=messages[0]).text = "\n".join(messages)
            elif any(each.kind == kind for each in report.allowed):
                ET.SubElement(case, "skipped", message="allowed")
        ET.SubElement(suite, "system-out").text = _in_xml(str(report))
    for each in (root, *root):
        tags = {"tests": "testcase", "failures": "failure", "errors": "error", "skipped": "skipped"}
        each.attrib.update({name: str(len(each.findall(f".//{tag}"))) for name, tag in tags.items()})
    ET.indent(root)
    return b'<?xml version="1.0" encoding="utf-8"?>\n' + ET.tostring(root, "unicode").encode() + b"\n"


def _in_xml(text: str) -> str:
    return _NOT_IN_XML.sub("\N{REPLACEMENT CHARACTER}", text)
