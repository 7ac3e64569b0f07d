"""The oracle of the verdict: the account that an application keeps of its own work."""

import shutil

import pytest

from pykraft.chaos import faults as f
from pykraft.chaos.schedule import Schedule, Step
from tests.chaos.accounts.generated import FLAWS, Case, outcomes, run
from tests.chaos.wire import PATIENT
from tests.profile import seeds

pytestmark = [pytest.mark.integration, pytest.mark.expiry]
NEED_A_RESTART = ("commits-first", "commits-by-timer", "begins-at-end", "repeats")
PROVOCATIONS = [
    (shape, flaw, restarts)
    for shape, flaws in FLAWS.items()
    for flaw in flaws
    for restarts in (0, 2)
    if restarts or flaw not in NEED_A_RESTART
]


@pytest.mark.parametrize(
    "case",
    [
        Case(0, "confluent", "producer", "no-idempotence", "heartbeats"),
        Case(0, "aiokafka", "transform", "none", "new-producers"),
        Case(0, "confluent", "consumer", "commits-first", "slow"),
    ],
    ids=lambda case: "-".join(case[1:5]),
)
def test_the_verdict_agrees_with_the_account(tmp_path, monkeypatch, case):
    monkeypatch.setattr("pykraft.testing.chaos.run.OUTPUT_QUIET_S", 3)
    monkeypatch.setattr("pykraft.testing.chaos.input_writer.WRITE_S", 60)
    faults = f.MoveLeader(), f.On(rule={"api": "Produce", "lose_response": True, "nth": 3})
    schedule = Schedule("short", "", 3, tuple(Step(0, each) for each in faults))
    options = {"seed": None, "schedule": schedule, "exactly_once": False, "catch_up_s": 120}
    outcome = run(case, tmp_path / "run", [case.library], PATIENT, **options)
    assert outcome.mistakes == [], str(outcome.report)
    restarts = [each.took_effect for each in outcome.report.faults if each.name == "restart_application"]
    assert restarts == [True] * (case.shape != "producer")


@pytest.mark.nightly
@pytest.mark.oracle
@pytest.mark.timeout(3600)
@pytest.mark.skipif(not all(map(shutil.which, ("go", "node", "npm"))), reason="needs go, node and npm")
def test_generated_applications_get_the_verdict_of_their_accounts(tmp_path):
    results = list(outcomes(tmp_path, seeds(100, nightly=100)))
    assert [str(each) for each in results if each.mistakes] == []
    harmed = [each for each in results if each.harm]
    assert sum(bool(each.found) and not each.lacks_remedy for each in harmed) >= 0.95 * len(harmed) > 0


@pytest.mark.nightly
@pytest.mark.timeout(900)
@pytest.mark.parametrize(("shape", "flaw", "restarts"), PROVOCATIONS)
def test_three_seeds_provoke_each_flaw(tmp_path, shape, flaw, restarts):
    def is_found(seed):
        case = Case(seed, "confluent", shape, flaw, "none")
        options = {"restarts": restarts, "duration_s": None, "exactly_once": flaw == "repeats"}
        outcome = run(case, tmp_path / str(seed), [case.library], **options)
        assert outcome.mistakes == [], str(outcome.report)
        return outcome.found and not outcome.lacks_remedy

    assert any(map(is_found, (1, 2, 3)))
