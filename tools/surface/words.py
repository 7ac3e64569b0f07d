"""The values that programs look up: abilities, kinds of findings, problems, preflight checks and schedules."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

from tools.surface import Listing
from tools.surface.members import find
from tools.surface.samples import run


def listing() -> Listing:
    words = {
        "ability": _abilities(),
        "diagnosis kind": find("pykraft.log_tools.diagnosis.problems:KINDS") or (),
        "chaos finding": find("pykraft.chaos.evidence:KINDS") or (),
        "schedule": (find("pykraft.chaos.schedule:shipped_names") or list)(),
        "avoided problem": _avoided_problems(),
        "preflight code": _preflight_codes(),
    }
    return {f"{kind} {word}": "" for kind, each in words.items() for word in each}


def _abilities() -> list[str]:
    """Return the names in a conformance report whose cases have all passed."""
    if (abilities := find("pykraft.conformance.abilities:abilities")) is None:
        return []
    passed = find("pykraft.conformance.report:Verdict").PASS
    cases = run("conformance", "list", "--json").documents()
    results = [SimpleNamespace(id=each["id"], verdict=passed, missing=(), cause="") for each in cases]
    return [each.name for each in abilities(results)]


def _avoided_problems() -> list[str]:
    """Return the names that the event `kafka_problem_avoided` can have."""
    differences = (
        find("pykraft.controller.migration_differences:Difference")
        or find("pykraft.migration.differences:Difference")
        or ()
    )
    return [difference.label for difference in differences if difference.value.consequence]


def _preflight_codes() -> Iterator[str]:
    """Yield the codes with which the ids of findings begin. No sample has them all, so this reads the source."""
    package = find("pykraft.migration_tools")
    for path in Path(package.__file__).parent.rglob("*.py") if package else ():
        for node in ast.walk(ast.parse(path.read_text())):
            match node:
                case ast.Call(function, [ast.Constant(str(code)), _, *_]) if " " not in code:
                    if any(each in ast.unparse(function) for each in ("blocker", "warning")) and "%" not in code:
                        yield code
