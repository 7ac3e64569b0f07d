"""The nightly run covers every test, begins with failures and old results, and keeps to its time budget."""

import os
import re
import select
import subprocess
import sys
import time
import tomllib
from contextlib import ExitStack
from itertools import chain

import pytest

from tests.support import environments
from tests.support.nightly import catalog, processes
from tests.support.nightly.__main__ import run, status
from tests.support.nightly.catalog import HOME, Entry, selected
from tests.support.nightly.history import History, LastRun
from tests.support.nightly.jobs import TIERS, plan
from tests.support.nightly.passed import note_passed
from tests.support.profile import nightly_environment
from tests.support.results import Result

PROPERTY_TEST = """
from hypothesis import given, strategies

@given(strategies.uuids())
def test_property(value): print("drawn", value)
"""
CATCHES_THE_INTERRUPT = """#!/bin/sh
for word; do case $word in --record=*) record=${word#*=};; esac; done
fail() { echo '["fast", "a::x", "failed", 1, 2, "", 1]' >"$record"; exit 1; }
trap fail INT
while :; do sleep 1; done
"""
STARTS_AN_APPLICATION = """
import signal, subprocess, sys
signal.signal(signal.SIGINT, signal.SIG_IGN)
with open(sys.argv[1], "w") as pipe:
    restarts = "echo started; while :; do env -i sleep 100; done"
    subprocess.Popen(["sh", "-c", restarts], stdout=pipe, start_new_session=True)
if sys.argv[2] == "hangs":
    signal.pause()
"""


@pytest.fixture
def history(tmp_path):
    return History(tmp_path / "results")


def names(jobs):
    return [[each.name for each in job.entries] for job in jobs]


def program(name, code):
    return Entry("fast", name, command=("-c", code))


@pytest.mark.integration
@pytest.mark.parametrize(
    "paths", ["tests/client_libraries tests/simulator", pytest.param("tests", marks=pytest.mark.nightly)]
)
def test_nightly_jobs_include_every_collected_test_exactly_once_for_any_seed(history, paths, monkeypatch):
    monkeypatch.setenv("PYTEST_ADDOPTS", f"--override-ini 'testpaths={paths}'", prepend=" ")
    command, environment = [sys.executable, "-m", "pytest", "-q", "--collect-only"], nightly_environment(7_000_000)
    output = subprocess.check_output(command, cwd=HOME, env=os.environ | environment, text=True)
    collected = [line for line in output.splitlines() if "::" in line]
    planned = [each.name for job in plan(catalog.entries(), history) for each in job.entries if not each.command]
    assert (set(planned) ^ set(collected), len(planned)) == (set(), len(collected))
    assert any("on_kafka" in each for each in planned), "only the nightly profile collects these"

    alone = [*command, "tests/client_libraries/test_records.py"]
    output = subprocess.check_output(alone, cwd=HOME, env=os.environ | environment, text=True)
    assert set() < {line for line in output.splitlines() if "::" in line} <= set(planned), "a job names its files"


def test_the_scheduled_workflow_runs_every_tier():
    [listed] = re.findall(r"tiers: \[(.*)]", (HOME / ".github/workflows/nightly.yml").read_text())
    assert sorted(re.findall(r"\w+", listed)) == sorted(TIERS)


def test_jobs_are_ordered_failed_then_new_tests_then_new_parameters_then_least_recently_run(history):
    entries = [Entry("kafka", each) for each in ("a::new", "b::old", "c::x[1]", "c::x[2]", "d::y", "e::failed")]
    history.save({"a::new": LastRun("passed", 20), "b::old": LastRun("passed", 10), "e::failed": LastRun("failed", 30)})
    assert names(plan(entries, history)) == [["e::failed"], ["c::x[1]"], ["d::y"], ["c::x[2]"], ["b::old"], ["a::new"]]


def test_a_long_file_is_split_into_jobs_unless_its_tests_share_a_cluster(history):
    entries = [Entry("kafka", f"{file}::{test}", file * (file == "b")) for file in "ab" for test in "xyz"]
    history.save({each.name: LastRun("passed", 1, duration_s=80) for each in entries})
    assert names(plan(entries, history)) == [["a::x", "a::y"], ["a::z"], ["b::x", "b::y", "b::z"]]
    assert [each.name for each in selected(entries, ["::y"], TIERS)] == ["a::y", "b::x", "b::y", "b::z"]


def test_the_next_nightly_run_retries_a_failed_test_first_with_the_same_seed(history, tmp_path):
    entries = [program("good", ""), program("bad", "import os; assert os.environ['PYKRAFT_SEED'] != '7'")]
    run(plan(entries, history), history, 7, time.monotonic() + 60)
    later = History(tmp_path / "results")
    found = run(plan(entries, later), later, 8, time.monotonic() + 60)
    assert [(each.name, each.outcome, later[each.name].seed) for each in found] == [
        ("bad", "failed", 7),
        ("good", "passed", 8),
    ]
    assert "PYKRAFT_SEED=7" in list(status(entries, later))[-1]


@pytest.mark.integration
def test_a_job_that_exceeds_the_time_budget_counts_as_not_run_and_is_scheduled_last(history, monkeypatch):
    monkeypatch.setattr(processes, "CLEAN_UP_S", 1)
    entries = [program("endless", "import signal; signal.pause()"), program("short", "")]
    assert run(plan(entries, history), history, 1, time.monotonic() + 1) == []
    assert list(status(entries, history))[-2:] == ["    1 in endless", "    1 in short"]
    assert names(plan(entries, history)) == [["short"], ["endless"]]


@pytest.mark.integration
def test_a_test_interrupted_at_the_end_of_the_time_budget_counts_as_not_run_rather_than_failed(
    history, monkeypatch, tmp_path
):
    (instead_of_pytest := tmp_path / "python").write_text(CATCHES_THE_INTERRUPT)
    instead_of_pytest.chmod(0o700)
    monkeypatch.setattr(sys, "executable", str(instead_of_pytest))
    assert run(plan([Entry("fast", "a::x")], history), history, 1, time.monotonic() + 1) == []
    assert history["a::x"].outcome == "not run"


def test_a_command_that_hangs_fails_before_the_budget_is_used_up(history, monkeypatch):
    monkeypatch.setattr("tests.support.nightly.runner.COMMAND_S_MAX", 0.05)
    run(plan([program("hangs", "import time; time.sleep(600)")], history), history, 1, time.monotonic() + 30)
    assert history["hangs"].outcome == "failed"


@pytest.mark.parametrize("behaviour", ["hangs", "exits"])
def test_a_job_leaves_no_process_of_its_own_running_and_ends_no_other(behaviour, monkeypatch, tmp_path):
    monkeypatch.setattr(processes, "CLEAN_UP_S", 0.1)
    os.mkfifo(path := tmp_path / "pipe")
    with ExitStack() as stack:
        with processes.running([sys.executable, "-c", STARTS_AN_APPLICATION, path, behaviour], {}) as job:
            bystander = stack.enter_context(subprocess.Popen(["cat"], stdin=subprocess.PIPE))
            stack.callback(bystander.kill)
            pipe = stack.enter_context(path.open())
            assert pipe.readline() == "started\n"
            if behaviour == "exits":
                job.wait(60)
        has_ended, _, _ = select.select([pipe], [], [], 30)
        assert has_ended, "the pipe stays open for as long as any process of the application runs"
        bystander.communicate(timeout=30)
        assert bystander.returncode == 0


@pytest.mark.integration
def test_pytest_runs_only_the_tests_of_the_job_and_a_missing_result_is_a_failure(history):
    tests = ("test_every_dependency_has_a_lowest_version", "test_that_is_gone")
    entries = [Entry("fast", f"tests/tools/test_nightly.py::{each}") for each in tests]
    found = run(plan(entries, history), history, 1, time.monotonic() + 200)
    assert [each.outcome for each in found] == ["passed", "failed"]


def test_every_dependency_has_a_lowest_version() -> None:
    pinned = {each for each in environments.requirements("lowest") if "==" in each}
    project = tomllib.loads((HOME / "pyproject.toml").read_text())["project"]
    declared = chain(project["dependencies"], *project["optional-dependencies"].values())
    assert {each.replace(">=", "==") for each in declared} < pinned
    assert not any("==" in each for each in environments.requirements("newest"))


def test_a_pass_outside_the_nightly_run_neither_clears_a_failure_nor_counts_as_a_nightly_run(history):
    entries = [Entry("kafka", name) for name in ("old", "ordinary", "skipped", "failing")]
    history.save({"failing": LastRun("failed", 2), "old": LastRun("passed", 1)})
    found = [Result("kafka", each.name, "skipped" if each.name == "skipped" else "passed", 3, 4) for each in entries]
    note_passed(found, history, "abc")
    assert names(plan(entries, history)) == [["failing"], ["skipped"], ["ordinary"], ["old"]]
    assert "not run or skipped: 1 test functions, and 1 parameter sets in all" in status(entries, history)


@pytest.mark.integration
def test_the_same_nightly_seed_gives_a_hypothesis_test_the_same_examples(tmp_path):
    (tmp_path / "conftest.py").write_text("from tests.conftest import pytest_addoption, pytest_configure\n")
    (tmp_path / "test_property.py").write_text(PROPERTY_TEST)

    def examples(seed):
        environment = os.environ | nightly_environment(seed) | {"PYTHONPATH": str(HOME)}
        command = [sys.executable, "-m", "pytest", "-s"]
        return re.findall(r"drawn \S+", subprocess.check_output(command, cwd=tmp_path, env=environment, text=True))

    assert examples(7) == examples(7) != examples(8)


def test_parameter_sets_outside_the_sample_of_ci_run_before_those_that_have_passed_in_ci(history):
    entries = [Entry("kafka", "a::x"), Entry("integration", "b::x[in-ci]"), Entry("integration", "b::x[other]")]
    history.save({"a::x": LastRun("passed"), "b::x[in-ci]": LastRun("passed")})
    assert names(plan(entries, history)) == [["b::x[other]"], ["a::x"], ["b::x[in-ci]"]]
