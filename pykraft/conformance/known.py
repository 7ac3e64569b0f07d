"""Known failures: cases that are expected to fail, so that a run reports only new failures.

A file has one case id per line, with an optional note after #. Apache Kafka's files are in `known/`. A file that
--rewrite-known has written also names the cases that ran, so that a run notices if the target no longer has their APIs.
"""

import logging
import re
import textwrap
from collections.abc import Collection
from dataclasses import dataclass, field
from itertools import groupby
from pathlib import Path
from typing import Final, Self

from pykraft.common.formats import check_format_version
from pykraft.common.path_checks import exists
from pykraft.common.user_files import UserFileError, read_text
from pykraft.common.wording import listed
from pykraft.conformance.report import START, Result, Target, Verdict, outcome
from pykraft.conformance.rows import rows_of

KNOWN: Final = Path(__file__).with_name("known")
FORMAT: Final = 1
HEADER: Final = "# pykraft known failures, format"
"""The prefix of the line that states the format version of a known-failures file.

The line is a comment, so that readers which expect no version skip it.
"""
RAN: Final = "# pykraft ran:"
"""The prefix of the lines with the ids of the cases that ran. They are comments, too."""
SHOWN_CHARACTERS_MAX: Final = 40
_CASE_ID: Final = re.compile(r"[A-Z]-[A-Z]{1,9}-[0-9A-Z]{1,9}")
_PATTERN: Final = re.compile(r"(?=[A-Za-z]-|.*[*?\]])[\w*?\[\]!,-]{1,80}")
"""Matches the other entries that --case accepts: a group, an id in lower case, or a shell pattern."""

log = logging.getLogger(__name__)


@dataclass
class KnownFailures:
    """The cases that are expected to fail. `listed` maps each case id to its note."""

    listed: dict[str, str] = field(default_factory=dict)
    reports_passes: bool = False
    """Whether a case that is listed as a known failure is reported when it passes, to keep the list current.

    That is off for the bundled lists, which cover all Kafka releases, and implementations that only look like Kafka.
    """
    accepts_new_failures: bool = False
    """Whether every failure counts as known, so that the list can be rewritten."""
    ran: set[str] = field(default_factory=set)
    """The cases that ran when the list was written, whatever their verdict."""

    @classmethod
    def of_kafka(cls, target: Target) -> Self:
        """Return Apache Kafka's known failures for a target that looks like Kafka, and none for other targets."""
        path = KNOWN / f"{target.kind}.txt"
        return cls(_listed(path, read_text(path)) if target.name == "kafka" and exists(path) else {})

    @classmethod
    def of_file(cls, path: Path, *, rewrite: bool = False, warn: bool = True) -> Self:
        """Read a file, which need not exist for a `rewrite`. Raises UserFileError, FormatVersionError."""
        content = "" if rewrite and not exists(path) else read_text(path)
        ran = {id_ for line in content.splitlines() if line.startswith(RAN) for id_ in line.removeprefix(RAN).split()}
        return cls(_listed(path, content, warn=warn), reports_passes=not rewrite, accepts_new_failures=rewrite, ran=ran)

    def apply(self, result: Result, wider_ids: Collection[str] = (), *, strict: bool = False) -> None:
        """Mark a listed failure as KNOWN. A listed case that passes gets a warning, and fails if the run is `strict`.

        A case also counts as listed if one of `wider_ids` is. A case that once ran fails if it now lacks an API.
        """
        notes = [self.listed[id_] for id_ in (result.id, *wider_ids) if id_ in self.listed]
        is_listed = bool(notes)
        if result.verdict is Verdict.FAIL and (is_listed or self.accepts_new_failures):
            result.verdict, result.reason = Verdict.KNOWN, next(filter(None, notes), None)
        elif _lacks_api(result) and result.id in self.ran and not self.accepts_new_failures:
            result.verdict, result.expected, result.got = Verdict.FAIL, listed(result.missing), "not listed"
            result.rows = rows_of("ApiVersions", result.expected, result.got)
            result.reason = "the case ran when the known failures were written: to drop it, use --rewrite-known"
        elif result.verdict is Verdict.PASS and is_listed and self.reports_passes:
            result.verdict = Verdict.FAIL if strict else Verdict.WARN
            result.passed_but_listed = True
            result.reason = "the case passes, but is a known failure: remove it from the list, or use --rewrite-known"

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
        unbegun = {result.id for result in results if result.step == START}  # Nobody knows whether they lack an API.
        ran = self.ran - {result.id for result in results if _lacks_api(result)} | tested - unbegun
        for _, ids in groupby(sorted(ran), key=lambda id_: id_.rpartition("-")[0]):
            lines += (f"{RAN} {line}" for line in textwrap.wrap(" ".join(ids), 100, break_on_hyphens=False))
        path.write_text("\n".join([f"{HEADER} {FORMAT}", *lines, ""]), "utf-8")


def _lacks_api(result: Result) -> bool:
    return result.verdict is Verdict.SKIP and bool(result.missing)


def _listed(path: Path, content: str, *, warn: bool = True) -> dict[str, str]:
    """Return the note of each case id in a file, and `warn` of patterns. Raises UserFileError, FormatVersionError."""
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
