"""Findings of the checks before and during a migration, their ids, and the ids that an operator has accepted. Pure."""

import hashlib
from collections.abc import Iterable, Sequence
from enum import StrEnum
from typing import Final
from urllib.parse import quote

import msgspec

from pykraft.common.wording import NAMED_MAX, counted, some
from pykraft.toolkit.migration.codes import Code

ID_NAMES_MAX: Final = 3
"""The most names that a finding's id lists. Beyond that, it has the first name, a count and a hash."""
_ID_HASH_CHARS: Final = 8
_UNESCAPED: Final = "/:@="


class Severity(StrEnum):
    BLOCKER = "blocker"
    WARNING = "warning"
    ACCEPTED = "accepted"


class Finding(msgspec.Struct, frozen=True):
    """A failed migration check. `code` identifies the check, and `subject` the znode, file or broker.

    `id` is stable across runs. The operator adds it to the plan's `accept` list to ignore the finding.
    """

    code: Code
    severity: Severity
    subject: str
    problem: str
    remedy: str
    id: str

    def __str__(self) -> str:
        head = f"{self.severity.upper()} {self.code}: {self.subject} {self.problem}"
        return f"{head}\n    {self.remedy}\n    id: {self.id}"


def finding_id(code: str, *names: str) -> str:
    """Return `code:name,name`. The id needs no quoting in TOML or a shell, and changes with the set of names, so an
    accepted id never covers a topic or znode that the operator has not seen."""
    words = [quote(name.replace(" ", "-"), safe=_UNESCAPED, errors="backslashreplace") for name in sorted(set(names))]
    if len(words) > ID_NAMES_MAX:
        digest = hashlib.sha256(",".join(words).encode()).hexdigest()[:_ID_HASH_CHARS]
        return f"{code}:{words[0]}+{len(words) - 1}.{digest}"
    return f"{code}:{','.join(words)}" if words else code


def blocker(code: Code, subject: str | Sequence[str], problem: str, remedy: str, *, about: str = "") -> Finding:
    """Return a finding that prevents a migration. `subject` is one name or several. `about`, such as the key of a
    setting, tells apart the ids of findings with the same code and subject."""
    return _finding(Severity.BLOCKER, code, subject, problem, remedy, about)


def warning(code: Code, subject: str | Sequence[str], problem: str, remedy: str, *, about: str = "") -> Finding:
    """Return a finding that the operator should check. The arguments are those of `blocker`."""
    return _finding(Severity.WARNING, code, subject, problem, remedy, about)


def _finding(
    severity: Severity, code: Code, subject: str | Sequence[str], problem: str, remedy: str, about: str
) -> Finding:
    names = [subject] if isinstance(subject, str) else list(subject)
    id_ = finding_id(code, *names)
    return Finding(code, severity, some(names), problem, remedy, finding_id(id_, about) if about else id_)


def blockers(findings: Iterable[Finding]) -> list[Finding]:
    """Return the findings that prevent a migration."""
    return [finding for finding in findings if finding.severity is Severity.BLOCKER]


def shortened(findings: Iterable[Finding]) -> list[str]:
    """Return the texts of at most NAMED_MAX findings of each code and severity, and lines that count the others."""
    groups: dict[tuple[Severity, Code], list[str]] = {}
    for finding in findings:
        groups.setdefault((finding.severity, finding.code), []).append(str(finding))
    texts = []
    for (severity, code), group in groups.items():
        texts += group[:NAMED_MAX]
        if len(group) > NAMED_MAX:
            count = counted(len(group) - NAMED_MAX, "further finding")
            settled = "repaired" if severity is Severity.ACCEPTED else "repaired or accepted"
            texts.append(f"{severity.upper()} {code}: {count}, to be listed once those above are {settled}")
    return texts


class Acceptances:
    """The finding ids in a plan's `accept` list or in `--accept`. Tracks which of them have matched a finding."""

    def __init__(self, ids: Iterable[str] = ()) -> None:
        self._has_matched = dict.fromkeys(ids, False)

    def accepts(self, id_: str) -> bool:
        """Return whether the operator has accepted this finding id or a prefix of it: `a:b` also accepts `a:b:c`."""
        parts = id_.split(":")
        matches = self._has_matched.keys() & {":".join(parts[:end]) for end in range(1, len(parts) + 1)}
        self._has_matched.update(dict.fromkeys(matches, True))
        return bool(matches)

    def accepted_names(self, code: Code, names: Iterable[str]) -> set[str]:
        """Return the subset of `names` for which the operator has accepted the finding `code`.

        A name is accepted by its own finding id or by a combined id. A combined id must list either all of `names`, or
        exactly the names that are not accepted individually.
        """
        found = {*names}
        left = {name for name in found if not self.accepts(finding_id(code, name))}
        is_rest_accepted = left and any(self.accepts(finding_id(code, *each)) for each in (found, left))
        return found if is_rest_accepted else found - left

    def apply(self, findings: Iterable[Finding]) -> list[Finding]:
        """Return the findings, the accepted ones with the severity ACCEPTED."""
        return [
            msgspec.structs.replace(finding, severity=Severity.ACCEPTED) if self.accepts(finding.id) else finding
            for finding in findings
        ]

    def unmatched(self) -> list[Finding]:
        """Return a warning for each accepted id that has matched nothing so far."""
        return [
            warning(
                Code.UNMATCHED_ACCEPT,
                id_,
                "is accepted, but no finding has this id",
                "check its spelling, or remove it if the cause is gone",
            )
            for id_, has_matched in self._has_matched.items()
            if not has_matched
        ]
