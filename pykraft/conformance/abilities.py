"""Summarizes the results of cases as abilities of the target, such as registering a broker."""

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from pykraft.conformance.report import Ability, Result, Verdict, reason


def _cases(group: str, *numbers: int) -> str:
    """Return the ids of these cases of a group, each followed by a space so that the results can be added."""
    return "".join(f"{group}-{number:02} " for number in numbers)


def _generated(*first_numbers: int) -> str:
    """Return the ids of the three MUST cases that C-GEN has for each kind of request, given the first of each three."""
    return _cases("C-GEN", *(first + offset for first in first_numbers for offset in range(3)))


ABILITIES: Final[Mapping[str, tuple[str, str]]] = {
    "negotiate API versions": ("C-FRM-01 C-AV-01 C-AV-05", _cases("C-AV", 2, 9, 13, 14) + "C-COD-17"),
    "serve the metadata log": (
        "C-LOG-01",
        _cases("C-FET", 1, 2, 4, 6, 7, 9, 10, 12, 13, 14, 15, 17, 19, 20)
        + _cases("C-LOG", 4, 5, 6, 8, 9, 10, 12, 13)
        + _cases("C-FRM", 10, 11),
    ),
    "serve snapshots": ("C-SNP-05", _cases("C-SNP", 1, 7, 8, 9)),
    "register a broker": (
        "C-REG-01 C-REG-16 C-REG-20",
        _cases("C-REG", 2, 3, 6, 7, 10, 12, 13, 14, 17, 19, 21) + _generated(101, 111, 121) + "C-TIM-01",
    ),
    "unfence a broker": ("C-HB-05 C-HB-08", _cases("C-HB", 1, 2, 3, 4) + _generated(131)),
    "fence a broker": ("C-HB-07 C-TIM-07", _generated(141) + "C-TIM-02"),
    "create a topic": (
        "C-TOP-01 C-TOP-10 C-TOP-16 C-LOG-07",
        _cases("C-TOP", 3, 4, 5, 6, 8, 9, 11, 17, 20, 24) + _generated(281),
    ),
    "delete a topic": ("C-TOP-13 C-TOP-18", _generated(301)),
    "handle forwarded requests": ("C-ENV-01 C-ENV-06", "C-FOL-06"),
    "change an ISR": (
        "C-ISR-11 C-ISR-17",
        _cases("C-ISR", 1, 2, 3, 4, 5, 8, 9, 12, 14, 15, 18) + _cases("C-GEN", 6, 7, 13) + _generated(201, 211, 221),
    ),
    "elect partition leaders": (
        "C-HB-09",
        _cases("C-HB", 10, 11, 15, 16)
        + _cases("C-ELE", 1, 2, 8, 13, 14)
        + _cases("C-GEN", 1, 2, 3, 4, 5, 11, 12, 13)
        + _generated(231, 241),
    ),
    "reassign partitions": (
        "C-ELE-09 C-ELE-10",
        _cases("C-ELE", 5, 6, 11) + _cases("C-GEN", 6, 8, 9, 271, 272) + _generated(211, 251, 261) + "C-ISR-13",
    ),
    "change configs": ("C-CFG-01 C-CFG-06", _cases("C-CFG", 5, 10, 12) + _generated(311, 321, 331, 341)),
    "allocate producer ids": ("C-PID-01", _cases("C-PID", 2, 3) + _generated(191)),
    "shut a broker down": ("C-SHD-01 C-SHD-02", _cases("C-SHD", 8, 9, 10) + _generated(151)),
    "survive a failover": (
        "C-TIM-05",
        _cases("C-VOT", 1, 3, 4, 5, 7, 8, 9, 10, 13) + _cases("C-FOL", 1, 2, 3, 4) + "C-GEN-14",
    ),
    "survive a crash": ("C-TIM-06", ""),
    "migrate from ZooKeeper": (
        _cases("C-MIG", 6, 7, 14, 17, 27, 35, 37, 40, 53),
        _cases("C-MIG", 1, 3, 4, *range(8, 13), 15, 16, *range(18, 26), *range(28, 34))
        + _cases("C-MIG", 36, 38, 39, *range(41, 50), 52, *range(54, 60)),
    ),
    "migrate ACLs": ("C-MIG-21 C-MIG-45", "C-MIG-46"),
    "register": ("B-REG-01 B-REG-05 Z-REG-01", _cases("B-REG", 2, 3, 4, 6, 9) + _cases("B-CON", 1, 7)),
    "send heartbeats": ("B-HB-03 B-HB-05", _cases("B-HB", 1, 2, 6, 9)),
    "follow the metadata log": (
        "B-FET-03",
        _cases("B-FET", 1, 4, 5, 8, 9, 13, 16) + _cases("B-BAT", 7, 8) + _cases("B-APP", 6, 9),
    ),
    "load a snapshot": ("B-SNP-02", _cases("B-SNP", 3, 4)),
    "lead a partition": (
        "B-APP-01 Z-LSR-01",
        _cases("Z-LSR", 3, 5, 7, 8, 9, 12) + _cases("B-APP", 3, 12, 13) + "Z-REG-02 Z-STP-11 Z-STP-12",
    ),
    "follow a partition leader": ("B-APP-02 Z-LSR-02", "Z-LSR-11"),
    "shrink an ISR": ("B-ISR-02", _cases("B-ISR", 3, 6)),
    "expand an ISR": ("B-ISR-01", _cases("B-ISR", 4, 6, 8)),
    "send AlterPartition": ("Z-STP-06", ""),
    "forward requests": ("B-FWD-01 Z-UMR-01", "B-FWD-03 Z-REG-03"),
    "give out producer ids": ("B-PID-02 Z-STP-08", _cases("B-PID", 1, 3)),
    "survive a controller failover": ("B-LDR-01", _cases("B-LDR", 2, 3, 4, 5)),
    "shut down cleanly": ("B-SHD-03 Z-STP-09", "B-SHD-01 B-SHD-05 B-SHD-07 Z-STP-07 Z-STP-15"),
}
"""Maps each ability in a report, such as "serve snapshots", to the ids of its main and its secondary cases.

An ability works if one main case passes, or all of them if it is in NEEDS_ALL. Controller abilities come before broker
abilities, each in the order in which they are usually implemented. Every MUST case is here, unless
`tests/conformance/test_abilities.py` lists its subject as one about which the summary claims nothing.
"""
NEEDS_ALL: Final = frozenset({"migrate from ZooKeeper", "migrate ACLs"})
"""The abilities in a report that count as working only if all their main cases pass, not just one.

Each of these cases tests one part of the ability, such as the dual writes of a migration.
"""
COMBINED: Final[Mapping[str, Sequence[str]]] = {
    "unfence and fence brokers": ("unfence a broker", "fence a broker"),
    "create and delete topics": ("create a topic", "delete a topic"),
    "shrink and expand an ISR": ("shrink an ISR", "expand an ISR", "send AlterPartition"),
}
"""Maps each summary ability, such as "create and delete topics", to the abilities that it consists of.

Summary abilities appear in the JSON report, for programs that look them up, but are not displayed.
"""
_NOT_SELECTED: Final = "not all of its cases were selected"
_NOT_PASSED: Final = (Verdict.FAIL, Verdict.WARN, Verdict.KNOWN)


def abilities(results: Sequence[Result]) -> list[Ability]:
    """Summarize case results as what the target can and cannot do, such as "register a broker".

    An ability is left out if none of its main cases has a result.
    """
    by_id = {
        each.id: replace(each, verdict=Verdict.PASS) if each.passed_but_listed is True else each for each in results
    }
    found = []
    for name, ids in ABILITIES.items():
        proofs, details = ([by_id[id_] for id_ in each.split() if id_ in by_id] for each in ids)
        cases = [each.id for each in (*proofs, *details)]
        lacking = [each for each in proofs if each.verdict not in (Verdict.PASS, Verdict.WARN)]
        departures = [id_ for id_ in cases if by_id[id_].verdict in _NOT_PASSED]
        if len(proofs) - len(lacking) >= (len(ids[0].split()) if name in NEEDS_ALL else 1):
            found.append(Ability(name, True, ", ".join(departures), cases, departures))
        elif proofs:
            works, why = _why_not(lacking) if lacking else (None, _NOT_SELECTED)
            if works is None and departures:
                why += f"; fails {', '.join(departures)}"
            found.append(Ability(name, works, why, cases))
    for name, names in COMBINED.items():
        if parts := [each for each in found if each.name in names]:
            found.append(_combined(name, parts))
    return found


def heading_of(ability: Ability) -> str:
    """Return the report heading for an ability of the target, such as `Can` or `Cannot yet`."""
    if ability.works is None:
        return "Not tested"
    if ability.works:
        return "With faults" if ability.departures else "Can"
    return "Some clients" if ability.works_for_some else "Cannot yet"


def without_combined(found: Sequence[Ability]) -> list[Ability]:
    """Return the abilities to display in a report, omitting those that merely summarize other abilities."""
    return [each for each in found if each.name not in COMBINED]


def _combined(name: str, parts: Sequence[Ability]) -> Ability:
    """Build a summary ability, which works only if all of its component abilities for this kind of target work."""
    cases = list(dict.fromkeys(id_ for each in parts for id_ in each.cases))
    if lacking := [each for works in (False, None) for each in parts if each.works is works]:
        return Ability(name, lacking[0].works, lacking[0].reason, cases)
    target = cases[0].partition("-")[0]
    if len(parts) < sum(ABILITIES[each][0].startswith(target) for each in COMBINED[name]):
        return Ability(name, None, _NOT_SELECTED, cases)
    departures = list(dict.fromkeys(id_ for each in parts for id_ in each.departures))
    return Ability(name, True, ", ".join(departures), cases, departures)


def _why_not(cases: Sequence[Result]) -> tuple[bool | None, str]:
    if failed := [each for each in cases if each.verdict in _NOT_PASSED]:
        first = failed[0]
        shared = first.cause or (first.step and f"{first.step} fails")
        return False, shared or f"fails {', '.join(each.id for each in failed)}"
    if blocked := [each for each in cases if each.missing or each.cause]:
        return False, reason(min(blocked, key=lambda each: len(each.missing)))
    return None, reason(cases[0]) if cases[0].verdict is Verdict.SKIP else "error in the suite"
