"""Compares chaos verdicts with the log that each test application keeps of its own work."""

import shutil
import sys
from collections import Counter

import pytest

from pykraft.chaos import faults as f
from pykraft.chaos import remedies
from pykraft.chaos.findings import merged
from pykraft.chaos.schedule import Schedule, Step
from pykraft.chaos.signal_trap import AIM_S
from tests.chaos.accounts.generated import FLAWS, Case, events_in, outcomes, possible_harm, run
from tests.chaos.wire import PATIENT
from tests.support.profile import seeds

pytestmark = [pytest.mark.integration, pytest.mark.expiry]
GIVES_UP_IN_KAFKA_GO = 271227419
NEED_A_RESTART = ("commits-first", "commits-by-timer", "begins-at-end", "repeats")
PROVOCATIONS = [
    (shape, flaw, restarts)
    for shape, flaws in FLAWS.items()
    for flaw in flaws
    for restarts in (0, 2)
    if restarts or flaw not in NEED_A_RESTART
]


@pytest.mark.sample("aiokafka-*")
@pytest.mark.parametrize(
    "case",
    [
        Case(0, "confluent", "producer", "no-idempotence", "heartbeats"),
        Case(0, "aiokafka", "transform", "none", "new-producers"),
        Case(0, "confluent", "consumer", "commits-first", "slow"),
    ],
    ids=lambda case: "-".join(case[1:5]),
)
def test_chaos_findings_match_the_events_logged_by_the_application(tmp_path, monkeypatch, case):
    monkeypatch.setattr("pykraft.testing.clusters.chaos.run.OUTPUT_QUIET_S", 3)
    monkeypatch.setattr("pykraft.testing.clusters.chaos.input_writer.WRITE_S", 60)
    faults = f.MoveLeader(), f.On(rule={"api": "Produce", "lose_response": True, "nth": 3})
    schedule = Schedule("short", "", 3, tuple(Step(0, each) for each in faults))
    options = {"seed": None, "schedule": schedule, "exactly_once": False, "catch_up_s": 120}
    outcome = run(case, tmp_path / "run", [case.library], PATIENT, **options)
    assert outcome.mistakes == [], str(outcome.report)
    restarts = [each.took_effect for each in outcome.report.faults if each.name == "restart_application"]
    assert restarts == [True] * (case.shape != "producer")


@pytest.mark.parametrize(("failing", "possible"), [([], set()), ([0], set()), ([0, 1], {"stalled"})])
def test_a_stall_is_considered_possible_if_aiokafka_failed_to_get_offsets_for_an_unread_partition(
    tmp_path, failing, possible
):
    error = "Failed fetch offsets from 3: [Error 6] NotLeaderForPartitionError: TopicPartition(topic='orders', "
    (tmp_path / "errors.log").write_text("".join(f"{error}partition={partition})\n" for partition in failing))
    (tmp_path / "account.log").write_text("received 10\n")
    case = Case(0, "aiokafka", "consumer", "none", "none")
    assert possible_harm(case, tmp_path, Counter(), {0: "10", 1: "11"}) == possible


def service(directory, case, duration_s, *steps, settings=PATIENT):
    schedule = Schedule("own", "", duration_s, (Step(0, f.Slow(broker=1, delay_s=0.01, for_s=1)), *steps))
    options = {"seed": None, "schedule": schedule, "duration_s": None, "restarts": 0}
    outcome = run(case, directory / "run", [case.library], settings, **options)
    assert (outcome.mistakes, outcome.report.no_verdict) == ([], None), str(outcome.report)
    return outcome


def test_a_service_that_pauses_its_changelog_topic_is_not_reported_as_stalled(tmp_path):
    assert service(tmp_path, Case(0, "confluent", "changelog", "none", "none"), 4).found == set()


def test_a_service_that_hangs_until_sigterm_does_not_pass_the_stall_check(tmp_path):
    schedule = Schedule("own", "", 3, (Step(0, f.Slow(broker=1, delay_s=0.01, for_s=1)),))
    options = {"seed": None, "schedule": schedule, "duration_s": None, "catch_up_s": 3}
    outcome = run(Case(0, "confluent", "flushes", "hangs-late", "none"), tmp_path / "run", [], PATIENT, **options)
    figures, results = outcome.report.figures, {check.kind: check.result for check in outcome.report.checks}
    assert results["stalled"] != "passed", str(outcome.report)  # On a loaded machine its commits may be too rare.
    assert (results["missing"], figures.inputs_found) == ("passed", figures.inputs)
    assert figures.further_inputs > 0


def test_the_report_includes_output_committed_after_a_crashed_instance_left_a_transaction_open(tmp_path):
    outcome = service(tmp_path, Case(0, "confluent", "transactions", "crashes", "none", instances=2), 120)
    committed = [value for event, value in events_in(tmp_path / "run") if event == "acknowledged"]
    assert outcome.found == {"crashed"}
    assert outcome.report.figures.inputs_found >= len(committed) > 0


@pytest.mark.nightly
def test_a_worker_pool_that_commits_on_a_timer_and_is_killed_gets_advice_to_commit_after_processing(tmp_path):
    case = Case(0, "confluent", "pool", "commits-by-timer", "none")
    report = service(tmp_path, case, 7, Step(5, f.RestartApplication())).report
    [flaw] = merged(report.findings)
    assert (flaw.kind, flaw.advice) == ("missing", remedies.COMMIT_LAST)
    assert report.faults[-1].description in dict(flaw.context).values()


@pytest.mark.nightly
def test_an_application_kill_is_postponed_while_the_group_coordinator_is_frozen(tmp_path):
    case = Case(0, "confluent", "pool", "commits-by-timer", "none")
    steps = Step(4, f.Freeze(broker="coordinator", for_s=3)), Step(5, f.RestartApplication())
    outcome = service(tmp_path, case, 9, *steps)
    freeze, restart = outcome.report.faults[-2:]
    assert (outcome.found, restart.at_s >= freeze.until_s) == ({"missing"}, True)


@pytest.mark.nightly
@pytest.mark.oracle
@pytest.mark.timeout(7200)
@pytest.mark.skipif(not all(map(shutil.which, ("go", "node", "npm"))), reason="needs go, node and npm")
def test_chaos_findings_match_the_events_logged_by_randomly_generated_applications(tmp_path, capsys):
    """No report may have a false finding or remedy, or pass the check for a real harm.

    Whether the requests prove a harm depends on timing, so the share of harmed runs with a finding is only printed.
    """
    results = list(outcomes(tmp_path, {*seeds(24, nightly=100), GIVES_UP_IN_KAFKA_GO}))
    harmed = [outcome for outcome in results if outcome.harm]
    unexplained = sorted(str(outcome) for outcome in harmed if not outcome.found or outcome.lacks_remedy)
    share = f"{len(harmed) - len(unexplained)} of {len(harmed)} harmed applications got a finding with its remedy"
    with capsys.disabled():
        sys.stdout.write("\n".join(["", share, *unexplained, ""]))
    mistaken = sorted(str(outcome) for outcome in results if outcome.mistakes)
    assert not mistaken, "\n".join([f"{len(mistaken)} of {len(results)} runs in {tmp_path} have mistakes:", *mistaken])
    assert harmed


REJECTED_WRITES = f.On(rule={"api": "Produce", "error": "NOT_ENOUGH_REPLICAS", "every": 4, "times": 6})
CERTAIN_HARMS = {
    "lost": ("producer", "acks-1", [Step(2, f.Isolate(broker="leader", for_s=10))]),
    "duplicated": ("producer", "no-idempotence", [Step(2, f.On(rule={"api": "Produce", "lose_response": True}))]),
    "reordered": ("producer", "pipelines", [Step(2, REJECTED_WRITES)]),
    "abandoned": ("producer", "gives-up", [Step(2, f.On(rule={"api": "Produce", "error": "NOT_ENOUGH_REPLICAS"}))]),
    "stalled": ("consumer", "dies", []),
    "missing": ("consumer", "drops", []),
    "skipped": ("consumer", "begins-at-end", [Step(4, f.RestartApplication())]),
    # Only every other kill provokes a repeated record, and chance decides which one.
    "repeated": ("consumer", "repeats", [Step(4, f.RestartApplication()), Step(16, f.RestartApplication())]),
    "crashed": ("transactions", "crashes", []),
}
"""For each kind of harm that an application's log can prove: its shape, its flaw, and faults that cause the harm."""


@pytest.mark.sample("duplicated", "abandoned")
@pytest.mark.parametrize("kind", CERTAIN_HARMS)
def test_each_kind_of_harm_is_found_with_its_remedy_in_a_fixed_application(tmp_path, kind):
    shape, flaw, steps = CERTAIN_HARMS[kind]
    instances, duration_s = (2, 120) if kind == "crashed" else (1, 14)  # The crash ends its run early.
    if kind in ("skipped", "repeated"):  # Input has to go on arriving after the last kill, which can come late.
        duration_s += 2 * AIM_S
    settings = {} if kind == "lost" else PATIENT  # The isolated leader's session has to expire.
    case = Case(0, "confluent", shape, flaw, "none", instances)
    outcome = service(tmp_path, case, duration_s, *steps, settings=settings)
    assert kind in outcome.harm
    assert kind in outcome.found, str(outcome.report)
    assert not outcome.lacks_remedy, str(outcome.report)


@pytest.mark.nightly
@pytest.mark.parametrize(("shape", "flaw", "restarts"), PROVOCATIONS)
def test_each_application_flaw_is_detected_by_at_least_one_of_three_seeds(tmp_path, shape, flaw, restarts):
    def is_found(seed):
        case = Case(seed, "confluent", shape, flaw, "none")
        options = {"restarts": restarts, "duration_s": None, "exactly_once": flaw == "repeats"}
        outcome = run(case, tmp_path / str(seed), [case.library], **options)
        assert outcome.mistakes == [], str(outcome.report)
        return outcome.found and not outcome.lacks_remedy

    assert any(map(is_found, (1, 2, 3)))
