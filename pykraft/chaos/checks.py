"""Gives each kind of finding one of three results: passed, failed, or not checked; no IO."""

from collections.abc import Iterable, Sequence
from typing import Literal

import msgspec

from pykraft.chaos.evidence import KINDS, Doubt, Kind
from pykraft.chaos.findings import Finding


class Check(msgspec.Struct, frozen=True):
    """The result for one kind of finding. `reason` says why the kind was not checked."""

    kind: Kind
    result: Literal["passed", "failed", "not_checked"]
    reason: str | None = None


def checks_of(findings: Iterable[Finding], allowed: Iterable[Finding], doubts: Sequence[Doubt]) -> list[Check]:
    """Return a result for each kind of finding: passed, failed or not checked.

    A kind fails if it has a finding. Otherwise it is not checked if a `Doubt` (a reason why the check is inconclusive)
    or an `allowed` finding applies to it. The most serious reason is reported.
    """
    checks = {kind: Check(kind, "passed") for kind in KINDS}
    accepted = Doubt(tuple({each.kind for each in allowed}), "allowed")
    ranked = sorted([accepted, *doubts], key=lambda each: not each.voids_run)
    checks |= {kind: Check(kind, "not_checked", each.reason) for each in reversed(ranked) for kind in each.kinds}
    checks |= {each.kind: Check(each.kind, "failed") for each in findings}
    return list(checks.values())
