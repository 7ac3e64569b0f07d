"""The summary of a conformance run agrees with the verdicts of its cases."""

from fnmatch import fnmatchcase
from pathlib import Path

import msgspec
import pytest

from pykraft.conformance.abilities import ABILITIES, abilities, heading_of
from pykraft.conformance.case import Level
from pykraft.conformance.catalog import all_groups
from pykraft.conformance.report import Verdict, load, result
from pykraft.conformance.terminal import report_lines

REQUIRED = {case.id: case for group in all_groups() for case in group if case.level is Level.MUST}
WITHOUT_ABILITY = {
    "the frames and the encoding of any request": "C-FRM-0[23] C-FRM-14 C-COD-0[245] C-COD-16",
    "the list of required APIs, whose gaps the summary names itself": "C-AV-06",
    "describing and changing the set of voters": "C-QRM-*",
    "adding partitions": "C-TOP-15 C-GEN-29?",
    "log directories": "C-DIR-* B-DIR-* C-GEN-10 C-GEN-1[68]?",
    "features": "C-FEA-*",
    "unregistering a broker": "C-CLU-* C-GEN-17?",
    "ACLs, quotas and SCRAM": "C-CFG-11 C-GEN-3[5678]?",
    "a broker's connection to the controller, whatever the request": "B-CON-0[346] B-FLT-*",
    "the metadata cache and the stopped replicas of a ZooKeeper-mode broker": "Z-UMR-0[24579] Z-STP-0[1235] Z-STP-10",
}
"""The MUST cases about whose subject the summary claims nothing."""


def test_each_must_case_has_an_ability_or_is_listed_as_having_none():
    with_ability = {id_ for ids in ABILITIES.values() for id_ in " ".join(ids).split()}
    patterns = " ".join(WITHOUT_ABILITY.values()).split()
    without = {id_ for id_ in REQUIRED if any(fnmatchcase(id_, pattern) for pattern in patterns)}
    assert REQUIRED.keys() - with_ability == without


@pytest.mark.parametrize("failed", ["C-ELE-02", "C-GEN-03", "C-GEN-232"])
def test_a_wrong_election_is_a_fault_of_the_ability_to_elect_and_of_no_other(failed):
    results = [result(case, Verdict.FAIL if id_ == failed else Verdict.PASS) for id_, case in REQUIRED.items()]
    (faulty,) = (ability for ability in abilities(results) if heading_of(ability) != "Can")
    assert (faulty.name, faulty.works, faulty.departures) == ("elect partition leaders", True, [failed])


def test_an_ability_whose_main_case_was_skipped_names_its_failed_cases():
    skipped = result(REQUIRED["C-TIM-05"], Verdict.SKIP, reason="--disruptive")
    (ability,) = abilities([skipped, result(REQUIRED["C-VOT-03"], Verdict.FAIL)])
    assert (ability.works, "C-VOT-03" in ability.reason) == (None, True)


@pytest.mark.parametrize("verbose", [False, True])
def test_a_note_that_several_cases_have_is_printed_once_with_their_ids(verbose):
    notes = {
        "C-HB-09": "ran without an earlier leader (expected 1000007)",
        "C-HB-10": "ran without a topic (no response); an earlier leader (expected 1000008)",
        "C-ISR-04": "ran without an earlier leader (expected 1000009)",
    }
    results = [result(REQUIRED[id_], Verdict.PASS, reason=note) for id_, note in notes.items()]
    stored = load(Path(__file__).parents[1] / "data/stored/conformance-report/1/report.json")
    report = msgspec.structs.replace(stored, groups={"C-HB": "", "C-ISR": ""}, cases=results, causes=[])
    lines = ["".join(text for text, _ in line) for line in report_lines(report, str, verbose=verbose)]
    for part, ids in ("an earlier leader", "C-HB-09, C-HB-10, C-ISR-04"), ("a topic", "C-HB-10"):
        (position,) = (position for position, line in enumerate(lines) if f"without {part}" in line)
        assert lines[position + 1].strip() == ids
