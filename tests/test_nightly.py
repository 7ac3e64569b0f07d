"""The list of what runs at night: what passed is not run again."""

from __future__ import annotations

import tomllib
from itertools import chain
from pathlib import Path

from tests import environments, nightly


def test_a_job_that_passed_does_not_run_again(tmp_path: Path) -> None:
    runs = tmp_path / "runs"
    job = ("-c", f"print('7 passed', file=open({str(runs)!r}, 'a')); print('= 7 passed =')")
    assert nightly.run(tmp_path / "job.passed", job).startswith("7 passed, after ")
    assert nightly.run(tmp_path / "job.passed", job).endswith("(before)")
    assert runs.read_text() == "7 passed\n"


def test_a_job_that_failed_runs_again(tmp_path: Path) -> None:
    failing = ("-c", "import sys; print('1 failed'); sys.exit(1)")
    assert nightly.run(tmp_path / "job.passed", failing).startswith("FAILED: 1 failed, after ")
    assert nightly.run(tmp_path / "job.passed", ("-c", "print('8 passed')")).startswith("8 passed, after ")


def test_every_dependency_has_a_lowest_version() -> None:
    pinned = {each for each in environments.requirements("lowest") if "==" in each}
    project = tomllib.loads((nightly.HOME / "pyproject.toml").read_text())["project"]
    declared = chain(project["dependencies"], *project["optional-dependencies"].values())
    assert {each.replace(">=", "==") for each in declared} < pinned
    assert not any("==" in each for each in environments.requirements("newest"))
