"""The steps `advance` and `rollback` in schedules, and what a run records of the stages."""

from typing import get_args

import pytest
from msgspec.structs import replace

from pykraft.chaos import faults as f
from pykraft.chaos.history import History
from pykraft.chaos.ledger import Ledger
from pykraft.chaos.report import FaultRow, headline
from pykraft.chaos.schedule import load_schedule
from pykraft.chaos.seeded import seeded_schedule
from pykraft.chaos.stages import StageLog, Wait, Work
from pykraft.chaos.verdict import verdict
from pykraft.testing import FaultError
from pykraft.toolkit.migration.orchestrator.decisions.steps import STAGES


@pytest.fixture
def load(tmp_path):
    def load(*goals, more=""):
        faults = ('"rollback"' if each == "rollback" else f'"advance"\nstage = "{each}"' for each in goals)
        text = "".join(f"[[step]]\nat_s = {n}\nfault = {fault}\n" for n, fault in enumerate(faults, 1))
        (path := tmp_path / "schedule.toml").write_text(text + more)
        return load_schedule(path)

    return load


def test_the_shipped_schedules_go_through_the_orchestrators_stages():
    assert tuple(load_schedule("migration").stages) == get_args(f.Stage) == STAGES
    assert load_schedule("migration-rollback").stages == [*STAGES[:3], "rollback"]


def test_an_advance_stops_in_each_stage_on_its_way(load):
    assert load("dual-write", "rollback", "finalized").stages == [*STAGES[:2], "rollback", *STAGES]


@pytest.mark.parametrize(
    ("goals", "message"),
    [
        (["dual_write"], "did you mean 'dual-write'"),
        (["dual-write", "quorum"], "at 2 s comes after the stage dual-write"),
        (["quorum", "quorum"], "give a later stage"),
        (["rollback"], "needs a migration that has begun"),
        (["finalized", "rollback"], "is not finalized"),
    ],
)
def test_a_schedule_with_impossible_stages_is_refused(load, goals, message):
    with pytest.raises(FaultError, match=message):
        load(*goals)


def test_a_stage_cannot_depend_on_transactions_or_be_cut_off(load):
    with pytest.raises(FaultError, match="leave out with_transactions"):
        load("quorum", more='with_transactions = { fault = "move_leader" }')
    with pytest.raises(FaultError, match="give at least 2 s"):
        load("quorum", "finalized").lasting(1.5)


def test_four_restarts_give_each_stage_of_a_shipped_schedule_one():
    for name in "migration", "migration-rollback":
        kinds = [isinstance(each, f.OfMigration) for each in load_schedule(name).with_restarts(4).faults]
        assert kinds == [True, False] * 4


@pytest.mark.parametrize("duration_s", [2, 10, 30])
def test_a_seed_mixes_its_faults_with_a_migration_that_ends_finalized(tmp_path, duration_s):
    courses = set()
    for seed in range(40):
        options = {"controllers": 3, "log_dirs": 2, "recreate_topics": True}
        schedule = seeded_schedule(seed, duration_s, migrates=True, **options)
        courses.add(tuple(schedule.stages))
        (path := tmp_path / "saved.toml").write_text(schedule.to_toml())
        assert load_schedule(path)[1:] == schedule[1:]
        plain = seeded_schedule(seed, duration_s, **options).faults
        assert all(each in plain for each in schedule.faults if not isinstance(each, f.OfMigration))
        assert any(isinstance(each, f.RecreateTopic) for each in schedule.faults)
        stage, busy_until_s = f.FIRST_STAGE, -1
        for step in schedule.steps:
            if isinstance(step.fault, f.OfMigration):
                stage = step.fault.goal
                assert step.at_s > busy_until_s
            elif isinstance(step.fault, f.Outage | f.Freeze | f.Isolate | f.CutOff | f.KillController):
                busy_until_s = max(busy_until_s, step.end_s)
            assert stage in STAGES[1:] or not isinstance(step.fault, f.AT_THE_KRAFT_CONTROLLER)
    assert courses == {STAGES, (*STAGES[:2], "rollback", *STAGES), (*STAGES[:3], "rollback", *STAGES)}


def test_a_stage_expects_the_work_that_was_usual_before_and_counts_none_from_its_restarts():
    stages = StageLog()
    stages.begin("zookeeper", 0).reached_s = 0
    for kind in Work.READING, Work.READING, Work.WRITING, Work.WRITING:
        stages.on_work(kind, 1)
    stage = stages.begin("quorum", 2)
    stages.on_work(Work.WRITING, 3)
    stage.reached_s = 4
    stages.on_work(Work.WRITING, 3.9)
    stages.on_work(Work.READING, 5)
    assert (stage.has_worked, stage.lacking) == (False, [Work.WRITING])
    stages.on_work(Work.WRITING, 6)
    assert stage.has_worked
    assert stages.begin("dual-write", 7).expected == set()


def history_of(*names, worked=True, **fields):
    """Return the history of a run that was to reach dual write, and has spent 10 s in each of the stages."""
    ledger = Ledger()
    ledger.first_use_s, ledger.acknowledged[0] = 0.0, 1
    for number, name in enumerate(names):
        stage = ledger.stages.begin(name, 10 * number)
        stage.steps += [(10 * number + broker, f"broker {broker} restarts") for broker in (1, 2) if number]
        stage.reached_s = None if "migration_failure" in fields and name == names[-1] else 10 * number + 3
        ledger.stages.on_wait(Wait(number, "shop"))
        if worked or name != names[-1]:
            ledger.stages.on_work(Work.WRITING, 10 * number + 4)
    return History(ledger=ledger, schedule="s", begun_s=0, ended_s=30, planned_stages=STAGES[:2], **fields)


@pytest.mark.parametrize(
    ("history", "reason"),
    [
        (history_of("zookeeper", "quorum"), "the run ended in the stage quorum"),
        (history_of("zookeeper", "quorum", migration_failure="late"), "did not reach the stage quorum: late"),
        (history_of("zookeeper", *STAGES[:2], worked=False, is_complete=True), "no record in the stage dual-write"),
        (history_of("zookeeper", *STAGES[:2], spared=["topic-without-id"]), "add --like-kafka"),
    ],
)
def test_a_run_without_work_in_all_stages_has_no_verdict(history, reason):
    assert reason in verdict(history).no_verdict
    assert verdict(history_of("zookeeper", *STAGES[:2])).no_verdict is None


@pytest.mark.parametrize(
    ("exited_s", "stage", "step"),
    [(5, "zookeeper", None), (11.5, "quorum", "broker 1 restarts"), (29, "dual-write", "broker 2 restarts")],
)
def test_the_report_names_the_stage_and_the_step_of_a_finding(exited_s, stage, step):
    report = verdict(history_of("zookeeper", *STAGES[:2], crash="it exited", exited_s=exited_s))
    [finding] = report.findings
    assert (finding.stage, finding.step) == (stage, step)
    assert f"stage: {stage}" in finding.message
    assert f"  stage    {stage}" in str(report)
    assert "Stage dual-write, from 20.0 s:    clients waited up to 2.0 s ('shop')." in str(report)


@pytest.mark.parametrize(
    ("others", "run"), [([], "2 changes of stage"), ([f.MoveLeader()], "2 changes of stage and 1 fault")]
)
def test_the_headline_counts_changes_of_stage_apart_from_faults(others, run):
    steps = [f.Advance(stage="quorum"), *others, f.Rollback()]
    rows = [FaultRow(number, each.name, "", [], number, number, None, None) for number, each in enumerate(steps, 1)]
    report = replace(verdict(history_of("zookeeper", "quorum", "rollback")), faults=rows)
    assert headline(report).endswith(f" (s, {run} in 30 s)")
