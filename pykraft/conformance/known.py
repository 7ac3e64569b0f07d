"""Known failures: cases that are expected to fail, so that a run reports only new failures.

A file has one case id per line, with an optional note after #. Apache Kafka's files are in `known/`.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Collection
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Self

from pykraft.common.formats import check_format_version
from pykraft.common.user_files import UserFileError, read_text
from pykraft.conformance.report import Result, Target, Verdict, differences, outcome

KNOWN: Final = Path(__file__).with_name("known")
FORMAT: Final = 1
HEADER: Final = "# pykraft known failures, format"
"""The prefix of the line that states the format version of a known-failures file.

The line is a comment, so that readers which expect no version skip it.
"""
SHOWN_CHARACTERS_MAX: Final = 40
_CASE_ID: Final = re.compile(r"[A-Z]-[A-Z]{1,9}-[0-9A-Z]{1,9}")
_PATTERN: Final = re.compile(r"(?=[A-Za-z]-|.*[*?\]])[\w*?\[\]!,-]{1,80}")
"""Matches the other entries that --case accepts: a group, an id in lower case, or a shell pattern."""
_NUMBERS_AND_IDS: Final = re.compile(r"(?<=topic id: )[\w-]+|\d+(, \d+)*")

log = logging.getLogger(__name__)

RELAXED: Final = frozenset(
    """
    B-BAT-07 B-BAT-08 B-CON-03 B-FET-04 B-FET-08 B-FET-16 B-FWD-01 B-FWD-03 B-LDR-05 B-PID-03 B-SNP-03 Z-UMR-01
    C-CFG-01 C-DIR-01 C-ELE-02 C-ELE-09 C-FET-02 C-FET-17 C-HB-16 C-LOG-07 C-SHD-02 C-SNP-08 C-SNP-09 C-VOT-13
    C-ISR-03 C-ISR-04 C-ISR-11 C-ISR-12 C-ISR-14 C-ISR-17 C-ISR-18
    B-FET-01 B-HB-05 C-CLU-03 C-ELE-11 C-ELE-13 C-ELE-14 C-FET-12 C-FET-15 C-HB-02 C-HB-03 C-HB-04 C-HB-05 C-HB-07
    C-HB-09 C-HB-10 C-HB-11 C-ISR-01 C-ISR-09 C-DIR-05 C-PID-02 C-REG-01 C-SHD-01 C-TIM-06
    C-ISR-08 C-ISR-10
    C-ELE-08 C-ENV-01 C-ENV-06 C-HB-15
    B-APP-01 B-APP-02 B-APP-03 B-APP-06 B-CON-02 B-CON-04 B-CON-06 B-DIR-03 B-FLT-02 B-HB-07 B-LDR-03 B-SHD-01 B-SHD-05
    B-ISR-01 B-ISR-02 B-ISR-03 B-ISR-04 B-ISR-06 B-ISR-07 B-ISR-08 B-ISR-09 B-ISR-10 B-ISR-11
    Z-LSR-01 Z-LSR-02 Z-LSR-03 Z-LSR-04 Z-LSR-05 Z-LSR-07 Z-LSR-08 Z-REG-02 Z-REG-03 Z-UMR-05
    Z-STP-01 Z-STP-02 Z-STP-03 Z-STP-05 Z-STP-06 Z-STP-07
    B-APP-13 B-SHD-07 Z-STP-12 Z-STP-15
    """.split()  # noqa: SIM905 - a table
)
"""The ids of the cases that are more lenient than in earlier versions of the suite, or that failed correct targets.

If one passes although a known-failures file lists it, the result is a warning instead of a failure.
"""
RELAXED_GROUPS: Final = ("C-MIG", "C-GEN")
"""The groups whose cases get a warning, not a failure, if they pass although a known-failures file lists them.

The cases of each share one run, so a correction of that run can affect any of them.
"""
ADDED: Final = frozenset(
    """
    B-APP-12 B-APP-13 B-APP-14 B-APP-15 B-DIR-04 B-SHD-07 C-MIG-59 Z-UMR-07 Z-UMR-08 Z-LSR-09 Z-LSR-10 Z-LSR-11 Z-LSR-12
    Z-STP-10 Z-STP-11 Z-STP-12 Z-STP-13 Z-STP-14 Z-STP-15
    Z-STP-16 Z-UMR-09
    """.split()  # noqa: SIM905 - a table
)
"""The ids of the cases that were added to a released suite, so that an older known-failures file cannot list them."""


@dataclass
class KnownFailures:
    """The cases that are expected to fail. `listed` maps each case id to its note."""

    listed: dict[str, str] = field(default_factory=dict)
    is_strict: bool = False
    """Whether a case that is listed as a known failure is reported when it passes, to keep the list current.

    The bundled lists for Kafka are not strict: they cover all releases, and implementations that only look like Kafka.
    """
    accepts_new_failures: bool = False
    """Whether every failure counts as known, so that the list can be rewritten."""

    @classmethod
    def of_kafka(cls, target: Target) -> Self:
        """Return Apache Kafka's known failures for a target that looks like Kafka, and none for other targets."""
        path = KNOWN / f"{target.kind}.txt"
        return cls(_read(path) if target.name == "kafka" and path.exists() else {})

    @classmethod
    def of_file(cls, path: Path, *, rewrite: bool = False, warn: bool = True) -> Self:
        """Read a file, which need not exist for a `rewrite`. Raises UserFileError, FormatVersionError."""
        listed = {} if rewrite and not path.exists() else _read(path, warn=warn)
        return cls(listed, is_strict=not rewrite, accepts_new_failures=rewrite)

    def apply(self, result: Result, wider_ids: Collection[str] = ()) -> None:
        """Mark a listed failure as KNOWN. If the list is strict, a listed case that passes fails or warns.

        A case also counts as listed if one of `wider_ids` is.
        """
        notes = [self.listed[id_] for id_ in (result.id, *wider_ids) if id_ in self.listed]
        is_listed = bool(notes)
        if result.verdict is Verdict.FAIL and (is_listed or self.accepts_new_failures):
            result.verdict, result.reason = Verdict.KNOWN, next(filter(None, notes), None)
        elif result.verdict is Verdict.PASS and is_listed and self.is_strict:
            is_relaxed = result.id in RELAXED or result.group in RELAXED_GROUPS
            passes = "passes, maybe because its rule was relaxed" if is_relaxed else "passes"
            result.verdict = Verdict.WARN if is_relaxed else Verdict.FAIL
            result.passed_but_listed = True
            result.reason = (
                f"the case {passes}, but is a known failure: remove it from the list, or use --rewrite-known"
            )

    def skip_known_set_ups(self, results: Collection[Result], earlier: Collection[Result]) -> None:
        """Skip each ADDED case in `results` whose set-up has failed like a listed case, there or in `earlier`."""
        listed = {each.id: _symptoms(each) for each in (*earlier, *results) if each.id in self.listed}
        for result in results:
            is_unlisted = result.id not in self.listed and result.verdict is not Verdict.KNOWN
            if result.id in ADDED and is_unlisted and result.step is not None and (symptoms := _symptoms(result)):
                alike = next((id_ for id_, known in listed.items() if symptoms <= known), None)
                if alike is not None:
                    result.reason = f"{result.step} fails like the known failure {alike}"
                    result.verdict, result.cause, result.rows = Verdict.SKIP, None, []
                    result.step = result.expected = result.got = None

    def write(self, path: Path, results: Collection[Result]) -> None:
        """Write this run's failures to the file, and keep the entries of cases that did not run. Raises OSError.

        A listed case that failed because the target exited or became unreachable also keeps its entry.
        """
        tested = {result.id for result in results if result.verdict not in (Verdict.SKIP, Verdict.ERROR, Verdict.FAIL)}
        notes = {id_: note for id_, note in self.listed.items() if id_ not in tested}
        for result in results:
            if result.verdict is Verdict.KNOWN:
                note = result.reason or outcome(result)
                notes[result.id] = " ".join(note.splitlines())
        lines = [f"{id_}  # {note}" if note else id_ for id_, note in sorted(notes.items())]
        path.write_text("\n".join([f"{HEADER} {FORMAT}", *lines, ""]), "utf-8")


def _symptoms(result: Result) -> set[str]:
    """Return a result's failed comparisons without the numbers and ids, which differ from case to case."""
    return {_NUMBERS_AND_IDS.sub("N", f"{row.field}: {row.expected}: {row.actual}") for row in differences(result)}


def _read(path: Path, *, warn: bool = True) -> dict[str, str]:
    """Return the note of each case id in a file, and `warn` of patterns. Raises UserFileError, FormatVersionError."""
    content = read_text(path)
    if header := re.search(rf"^{HEADER} (?:(\d{{1,9}})\s*$|(.*))", content, re.MULTILINE):
        check_format_version(int(header[1]) if header[1] else header[2], FORMAT, str(path))
    notes = {}
    for number, line in enumerate(content.splitlines(), 1):
        entry, _, note = map(str.strip, line.partition("#"))
        if _CASE_ID.fullmatch(entry):
            notes[entry] = note
        elif _PATTERN.fullmatch(entry):
            if warn:
                log.warning("%s, line %d: %r has no effect: list the exact id of each case", path, number, entry)
        elif entry:
            raise UserFileError(
                f"{path}, line {number}: {entry[:SHOWN_CHARACTERS_MAX]!r} is not a case id: list one id on each line,"
                " or let --rewrite-known write a new file"
            )
    return notes
