"""Several reports as one table, with a row for each case and a column for each report."""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from pykraft.conformance.case import Case, Group
from pykraft.conformance.causes import causes
from pykraft.conformance.report import Report, Result, Verdict, applicable, differences, reason

SYMBOLS: Final[Mapping[Verdict, str]] = {
    Verdict.PASS: "✔",
    Verdict.WARN: "~",
    Verdict.FAIL: "✘",
    Verdict.KNOWN: "k",
    Verdict.SKIP: "-",
    Verdict.ERROR: "!",
}
LEGEND: Final = (
    "✔ passed, ~ warning (a failed SHOULD), ✘ failed, k known failure, - skipped, ! error in the suite,"
    " blank: not run, or does not apply to the release"
)
_MARKUP: Final = re.compile(r"([\\`*_<>|\[\]])")


class Row(NamedTuple):
    """A case and its result in each report: None where the case did not run or does not apply to the release."""

    case: Result
    results: Sequence[Result | None]

    @property
    def is_same(self) -> bool:
        """Whether the case passed wherever it ran."""
        return all(each is None or each.verdict in (Verdict.PASS, Verdict.SKIP) for each in self.results)

    @property
    def is_blocked(self) -> bool:
        """Whether, in any of the reports, the case was skipped because of a missing API or a defect of the target."""
        return any(each is not None and is_blocked(each) for each in self.results)


class Matrix:
    """A table of cases against named reports. The reports named in `references` are only there for comparison.

    Titles and levels come from the groups in `current`, because a report may have older ones.
    """

    def __init__(
        self, reports: Mapping[str, Report], current: Sequence[Group[Any]] = (), references: Collection[str] = ()
    ) -> None:
        self.reports = reports
        self._own = [number for number, name in enumerate(reports) if name not in references]
        self.cases: Mapping[str, Case[Any]] = {case.id: case for group in current for case in group}
        titles = {each.id: each.title for group in current for each in (group, *group)}
        groups = (each for report in reports.values() for each in report.groups.items())
        self.titles = {group: titles.get(group, title) for group, title in groups}
        results = (case for report in reports.values() for case in report.cases)
        cases = {
            each.id: replace(each, title=(now := self.cases.get(each.id, each)).title, level=now.level)
            for each in results
        }
        found = [
            {case.id: case for case in report.cases if not _is_for_other_release(case)} for report in reports.values()
        ]
        rows = [Row(cases[id_], [each.get(id_) for each in found]) for id_ in sorted(cases)]
        self.groups = {group: [row for row in rows if row.case.group == group] for group in self.titles}
        """The rows of each group."""

    def is_own(self, row: Row) -> bool:
        """Return whether the case did not pass in one of the user's reports, as opposed to a reference report."""
        return not Row(row.case, [row.results[number] for number in self._own]).is_same

    def markdown(self, *, brief: bool = False) -> str:
        """Render the matrix as Markdown: pass counts per group, then details of the cases that did not always pass.

        With `brief`, a row of totals replaces the groups that passed in every report, and there is no legend.
        """
        lines = [f"| | {' | '.join(map(escape_markdown, self.reports))} |", "|---" + "|:-:" * len(self.reports) + "|"]
        rows = {group: [row for row in found if not row.is_same] for group, found in self.groups.items() if found}
        if brief:
            lines.append(self._shares("all cases", [row for found in self.groups.values() for row in found]))
        for group, differing in rows.items():
            if differing or not brief:
                lines.append(self._shares(f"{group} {escape_markdown(self.titles[group])}", self.groups[group]))
            for case, results in differing:
                cells = (SYMBOLS[each.verdict] if each else "" for each in results)
                lines.append(f"| {case.id} {escape_markdown(case.title)} | {' | '.join(cells)} |")
        lines += [] if brief else ["", f"{LEGEND}."]
        for row in sorted((row for each in rows.values() for row in each), key=lambda row: not self.is_own(row)):
            lines += [
                "",
                f"**{row.case.id}** ({row.case.level}) {escape_markdown(row.case.title)}",
                *self._outcomes(row),
            ]
        return "\n".join(lines) + "\n"

    def _shares(self, title: str, rows: Sequence[Row]) -> str:
        shares = [share([row.results[number] for row in rows]) for number in range(len(self.reports))]
        return f"| **{title}** | {' | '.join(shares)} |"

    def verdicts(self) -> Iterator[dict[str, object]]:
        """Yield a dict for each case with its verdict in each report, or None where a report has no result."""
        for case, results in (row for rows in self.groups.values() for row in rows):
            verdicts = {name: each and each.verdict for name, each in zip(self.reports, results, strict=True)}
            yield {"id": case.id, "level": case.level, "title": case.title, "verdicts": verdicts}

    def _outcomes(self, row: Row) -> Iterator[str]:
        """Yield a Markdown table of one case's expected and actual values. Reports with equal results are merged."""
        names: dict[tuple[tuple[str, str, str], ...], list[str]] = {}
        for name, result in zip(self.reports, row.results, strict=True):
            if result is not None and result.verdict not in (Verdict.PASS, Verdict.SKIP):
                rows = tuple((each.subject, each.expected, each.actual) for each in differences(result))
                names.setdefault(rows or (("", "", reason(result)),), []).append(name)
        yield from ("", "| report | field | expected | actual |", "|---|---|---|---|")
        for rows, found in names.items():
            for number, cells in enumerate(rows):
                texts = ("" if number else ", ".join(found), *(" ".join(each.split()) for each in cells))
                yield f"| {' | '.join(map(escape_markdown, texts))} |"


def share(results: Sequence[Result | None]) -> str:
    """Format how many cases passed out of those that ran, such as `12/13`."""
    tested = [each.verdict for each in results if each is not None and each.verdict is not Verdict.SKIP]
    return f"{tested.count(Verdict.PASS)}/{len(tested)}" if tested else ""


def is_blocked(result: Result) -> bool:
    """Return whether a case was skipped because of the target: for a missing API or a fault."""
    return result.verdict is Verdict.SKIP and bool(causes([result]))


def _is_for_other_release(case: Result) -> bool:
    return case.verdict is Verdict.SKIP and case.reason == applicable(case.since, case.until)


def escape_markdown(words: str) -> str:
    """Return text that Markdown shows as it is."""
    return _MARKUP.sub(r"\\\1", words)
