"""Lists the identifiers that users' programs match on, such as finding kinds, `accept` codes and schedule names."""

from __future__ import annotations

import runpy
from collections.abc import Iterable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from tools.public_api import Listing
from tools.public_api.members import find
from tools.public_api.samples import run


def listing() -> Listing:
    words = {
        "ability": _abilities(),
        "diagnosis kind": find("pykraft.log_tools.diagnosis.problems:KINDS") or (),
        "chaos finding": find("pykraft.chaos.evidence:KINDS") or (),
        "schedule": (find("pykraft.chaos.schedule:shipped_names") or list)(),
        "avoided problem": _avoided_problems(),
        "preflight code": _accept_codes(),
        "compared aspect": find("pykraft.migration_tools.behaviour.observation:Aspect") or (),
        "zk diff type": find("pykraft.migration.operations:ZkOperationType") or (),
        "connection case": [case.id for case in _fixed_endpoint_cases()],
    }
    return {f"{kind} {word}": "" for kind, each in words.items() for word in each}


def _abilities() -> list[str]:
    """Return the names of the features, such as "register a broker", in a conformance report without failures."""
    if (abilities := find("pykraft.conformance.abilities:abilities")) is None:
        return []
    passed = find("pykraft.conformance.report:Verdict").PASS
    cases = run("conformance", "list", "--json").documents()
    results = [
        SimpleNamespace(id=each["id"], verdict=passed, missing=(), cause="", passed_but_listed=False) for each in cases
    ]
    return [each.name for each in abilities(results)]


def _avoided_problems() -> list[str]:
    """Return the labels of the Kafka problems that a `kafka_problem_avoided` event can report."""
    differences = (
        find("pykraft.controller.migration_differences:Difference")
        or find("pykraft.migration.differences:Difference")
        or ()
    )
    return [difference.label for difference in differences if difference.value.consequence]


def _fixed_endpoint_cases() -> Iterable[Any]:
    package = "pykraft.conformance.endpoint"
    return find(f"{package}.fixed_cases:CASES") or find(f"{package}.connection_cases:CASES") or ()


def _accept_codes() -> list[str]:
    """Return the finding codes that a migration plan's `accept` list can name in this checkout."""
    if (table := find("pykraft.migration_tools.codes:Code")) is not None:
        return list(table)
    # If the checkout has no table, its codes are those of the current table that occur in its source.
    table = runpy.run_path(str(Path(__file__).parents[2] / "pykraft" / "migration_tools" / "codes.py"))["Code"]
    packages = filter(None, map(find, ("pykraft.migration_tools", "pykraft.rehearsal")))
    source = "".join(path.read_text() for package in packages for path in Path(package.__file__).parent.rglob("*.py"))
    return [code for code in table if f'"{code}"' in source]
