"""A former leader that lets a Fetch wait out its MaxWaitMs gets a warning, which hides no false acknowledgement."""

from functools import partial

import pytest

from pykraft.conformance.case import defect
from pykraft.conformance.report import Verdict, differences, outcome
from tests.conformance.broker_mutants import at_once
from tests.conformance.broker_runs import run_cases

pytestmark = pytest.mark.integration

EXPECTED = {
    "waits_out_fetches": (Verdict.WARN, "end a waiting Fetch", "no response within"),
    "waits_out_fetches_and_acknowledges_waiting_producers": (Verdict.FAIL, "fail a waiting Produce", "acknowledgement"),
    "garbles_responses_to_waiting_fetches": (Verdict.FAIL, "end a waiting Fetch", "cannot be decoded"),
}
"""For each defect, the verdict, and words of the duty and of the actual value in the case's only row."""
REPETITIONS = [pytest.param(id_, marks=pytest.mark.nightly) for id_ in ("B-SHD-07", "Z-STP-12", "Z-STP-15")]


@pytest.mark.parametrize("case_id", ["B-APP-13", *REPETITIONS])
def test_a_late_fetch_response_warns_but_a_garbled_one_or_a_false_acknowledgement_fails(tmp_path, case_id):
    run = partial(run_cases, quiet_s=1.0, attempts=1, strict=False)
    outcomes = at_once(partial(run, tmp_path / name, case_id, defect(name)) for name in EXPECTED)
    for found, (verdict, duty, actual) in zip(outcomes, EXPECTED.values(), strict=True):
        (result,) = found.results
        (row,) = differences(result)
        assert (result.verdict, duty in row.part, actual in row.actual) == (verdict, True, True), outcome(result)
