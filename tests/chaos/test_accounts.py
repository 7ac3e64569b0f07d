"""The oracle of the verdict: the account that an application keeps of its own work."""

import shutil
import sys

import pytest

from pykraft.chaos import faults as f
from pykraft.chaos.schedule import Schedule, Step
from tests.chaos.accounts.generated import HERE, Case, outcomes, run
from tests.chaos.runs import findings, kinds
from tests.profile import seeds

pytestmark = [pytest.mark.integration, pytest.mark.expiry]
PATIENT = {"broker_session_timeout_ms": 600_000, "replica_lag_time_max_ms": 600_000}
DUMP = 'import sqlite3; print(*sqlite3.connect("orders.db", timeout=60).iterdump(), sep="\\n")'
QUERY = f"{sys.executable} -c '{DUMP}'"


@pytest.mark.parametrize(
    "case",
    [
        Case(0, "confluent", "producer", "no-idempotence", "heartbeats"),
        Case(0, "aiokafka", "transform", "none", "new-producers"),
        Case(0, "confluent", "consumer", "commits-first", "slow"),
    ],
    ids=lambda case: "-".join(case[1:]),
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
    assert sum(bool(each.found) for each in harmed) >= 0.95 * len(harmed) > 0


@pytest.mark.nightly
@pytest.mark.timeout(900)
@pytest.mark.parametrize(("flaw", "kind"), [("commits-first", "missing"), ("repeats", "repeated")])
@pytest.mark.parametrize("shape", ["transform", "consumer"])
def test_three_seeds_find_the_flaw_of_a_service(tmp_path, shape, flaw, kind):
    output = ("--output-topic", "invoices") if shape == "transform" else ("--output-command", QUERY)
    options = ("--topic", "invoices:3", "--input", "orders", *output, "--restarts", 2, "--duration", 10)
    options += ("--exactly-once",) * (kind == "repeated")
    application = [sys.executable, HERE / "application.py", shape, flaw, "none", "confluent"]
    assert any(kind in kinds(findings(tmp_path, application, *options, "--seed", seed)) for seed in (1, 2, 3))
