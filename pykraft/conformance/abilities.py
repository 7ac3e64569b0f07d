"""What an implementation can do so far, each ability judged by a few cases of its main path."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from pykraft.conformance.report import Ability, Result, Verdict, reason

ABILITIES: Final[Mapping[str, Sequence[str]]] = {
    "negotiate API versions": ("C-FRM-01", "C-AV-01", "C-AV-02"),
    "serve the metadata log": ("C-FET-01", "C-FET-12", "C-LOG-01", "C-LOG-04", "C-LOG-13"),
    "serve snapshots": ("C-SNP-05", "C-SNP-07"),
    "register a broker": ("C-REG-01", "C-REG-10"),
    "unfence and fence brokers": ("C-HB-05", "C-HB-07", "C-TIM-07"),
    "create and delete topics": ("C-TOP-01", "C-TOP-13"),
    "handle forwarded requests": ("C-ENV-01",),
    "change an ISR": ("C-ISR-11",),
    "elect partition leaders": ("C-HB-09", "C-HB-11"),
    "reassign partitions": ("C-ELE-09",),
    "change configs": ("C-CFG-01",),
    "allocate producer ids": ("C-PID-01",),
    "shut a broker down": ("C-SHD-01", "C-SHD-02"),
    "survive a failover": ("C-VOT-09", "C-TIM-05"),
    "survive a crash": ("C-TIM-06",),
    "migrate from ZooKeeper": ("C-MIG-01", "C-MIG-06", "C-MIG-07"),
    "register": ("B-REG-01", "B-REG-05", "Z-REG-01"),
    "send heartbeats": ("B-HB-03", "B-HB-05"),
    "follow the metadata log": ("B-FET-01", "B-FET-03", "B-FET-04"),
    "load a snapshot": ("B-SNP-02",),
    "lead a partition": ("B-APP-01", "Z-LSR-01"),
    "follow a partition leader": ("B-APP-02", "Z-LSR-02"),
    "shrink and expand an ISR": ("B-ISR-01", "B-ISR-02", "Z-STP-06"),
    "forward requests": ("B-FWD-01", "Z-UMR-01"),
    "give out producer ids": ("B-PID-01", "B-PID-02", "Z-STP-08"),
    "survive a controller failover": ("B-LDR-01", "B-LDR-03"),
    "shut down cleanly": ("B-SHD-01", "B-SHD-03", "Z-STP-07", "Z-STP-09"),
}
"""The cases of each ability, for controllers and then for brokers, in the order in which most are implemented."""


def abilities(results: Sequence[Result]) -> list[Ability]:
    """Judge each ability that has a case among the results. Only an ability whose cases all passed is confirmed."""
    by_id, found = {each.id: each for each in results}, []
    for name, ids in ABILITIES.items():
        if cases := [by_id[id_] for id_ in ids if id_ in by_id]:
            is_complete = all(id_ in by_id for id_ in ids if id_[0] == cases[0].id[0])
            found.append(Ability(name, *_judged(cases, is_complete=is_complete), [each.id for each in cases]))
    return found


def _judged(cases: Sequence[Result], *, is_complete: bool) -> tuple[bool | None, str]:
    if failed := [each.id for each in cases if each.verdict in (Verdict.FAIL, Verdict.WARN, Verdict.KNOWN)]:
        return False, f"fails {', '.join(failed)}"
    if blocked := [each for each in cases if each.missing or each.cause]:
        return False, reason(blocked[0])
    if others := [each for each in cases if each.verdict is not Verdict.PASS]:
        return None, reason(others[0]) if others[0].verdict is Verdict.SKIP else "error in the suite"
    return (True, "") if is_complete else (None, "not all of its cases were selected")
