"""Writes a report as JUnit XML, for CI systems."""

from collections.abc import Iterable
from xml.etree import ElementTree as ET

from pykraft.common.junit import clean, document
from pykraft.conformance.report import INTERRUPTION, Report, Result, Verdict, differences, outcome, reason
from pykraft.conformance.rows import table
from pykraft.conformance.transcript import text_lines


def junit_xml(report: Report) -> bytes:
    """Return a `testsuite` for each group with a `testcase` for each case. Warnings and notes go to `system-out`."""
    root = ET.Element("testsuites", name=f"pykraft conformance {report.target.kind}", time=_time(report.cases))
    causes = {id_: cause.title for cause in reversed(report.causes) if len(cause.cases) > 1 for id_ in cause.cases}
    for group in dict.fromkeys(each.group for each in report.cases):  # An endpoint's cases are sorted by urgency.
        group_results = [each for each in report.cases if each.group == group]
        suite = ET.SubElement(root, "testsuite", name=f"{group} {report.groups[group]}", time=_time(group_results))
        for result in group_results:
            case = ET.SubElement(
                suite,
                "testcase",
                classname=f"pykraft.conformance.{group}",
                name=clean(f"{result.id} {result.title}"),
                time=f"{result.seconds:.3f}",
            )
            _add_outcome(case, result, causes.get(result.id))
    return document(root)


def _time(results: Iterable[Result]) -> str:
    return f"{sum(each.seconds for each in results):.3f}"


def _add_outcome(case: ET.Element, result: Result, cause: str | None) -> None:
    rows = differences(result)
    facts = {
        "while": result.step,
        "reason": result.reason,
        "cause": cause,
        "source": f"{result.source} (Kafka)",
        "rerun": result.rerun,
    }
    lines = [*map("".join, table(rows) if rows else ()), *(f"{name}: {fact}" for name, fact in facts.items() if fact)]
    comparison = "\n".join([*(result.sequence or ()), *lines])
    match result.verdict:
        case Verdict.FAIL:
            message = "\n".join(map(str, rows)) or result.reason
            failure = ET.SubElement(case, "failure", type=result.level, message=clean(message))
            failure.text = clean("\n".join([comparison, *text_lines(result.wire)]))
        case Verdict.ERROR:
            message = result.reason if result.id == INTERRUPTION else "error in the conformance suite"
            ET.SubElement(case, "error", message=clean(message)).text = clean(result.reason)
        case Verdict.SKIP:
            ET.SubElement(case, "skipped", message=clean(reason(result)))
        case Verdict.KNOWN:
            ET.SubElement(case, "skipped", message=clean(f"known failure: {result.reason or outcome(result)}"))
        case Verdict.WARN:
            ET.SubElement(case, "system-out").text = clean(f"warning:\n{comparison}")
        case Verdict.PASS:
            if result.reason:
                ET.SubElement(case, "system-out").text = clean(result.reason)
