"""The run of all tests for a release: what it selects, where it goes on, and what it reports."""

import os
import subprocess
import sys

import pytest

from tests.support import release_run, results
from tests.support.nightly.catalog import HOME, Entry
from tests.support.profile import nightly_environment
from tests.support.results import FAILED, PASSED, SKIPPED, Result

ENTRIES = [
    *(Entry("fast", f"a.py::{name}") for name in ("passes", "skips", "fails", "is_fixed", "is_new")),
    *(Entry("kafka", f"b.py::{name}", "b.py") for name in ("first", "second")),
]


@pytest.fixture
def parts(tmp_path):
    """Two recorded parts, of which the second has ended between two tests that share a cluster."""
    first = {"a.py::passes": PASSED, "a.py::skips": SKIPPED, "a.py::fails": FAILED, "a.py::is_fixed": FAILED}
    for file, outcomes in {"01_abc": first, "02_def": {"a.py::is_fixed": PASSED, "b.py::first": PASSED}}.items():
        for name, outcome in outcomes.items():
            results.append(tmp_path / f"{file}.jsonl", Result("fast", name, outcome, 0, 120, "detail"))
    return release_run.recorded(tmp_path)


def test_the_next_part_has_the_failed_and_the_missing_tests_and_all_that_share_their_cluster(parts):
    due = [each.name for each in release_run.still_due(ENTRIES, parts)]
    assert due == ["a.py::fails", "a.py::is_new", "b.py::first", "b.py::second"]


def test_a_test_that_is_to_run_again_stays_due_until_it_has_passed_again(parts, tmp_path):
    release_run.make_due(ENTRIES[:1], tmp_path)
    assert ENTRIES[0] not in release_run.still_due(ENTRIES, parts)
    assert ENTRIES[0] in release_run.still_due(ENTRIES, release_run.recorded(tmp_path))


def test_the_status_cannot_be_combined_with_again_which_discards_results(monkeypatch, capsys):
    monkeypatch.setattr("sys.argv", ["release", "--status", "--again"])
    monkeypatch.setattr(release_run.catalog, "collected", lambda _: pytest.fail("the options were accepted"))
    monkeypatch.setattr(release_run.signal, "signal", lambda *_: None)
    with pytest.raises(SystemExit, match="2"):
        release_run.main()
    assert "--again" in capsys.readouterr().err.splitlines()[-1]


def test_the_status_still_names_a_test_that_has_failed_before_it_passed(parts):
    lines = list(release_run.status(ENTRIES, parts))
    assert "fast         2 passed, 1 failed, 1 skipped, 1 not run" in lines
    assert lines[-2:] == ["FAILED at abc: a.py::fails\n    detail", "FAILED at abc: a.py::is_fixed; now: passed"]


@pytest.mark.integration
def test_a_release_has_all_kafka_releases_and_the_seeds_of_ci_with_a_few_new_ones():
    code = "from tests.support.profile import *; print(chosen(1, nightly=[2]), seeds(5, nightly=900), MANY_EXAMPLES)"
    environment = os.environ | nightly_environment(100, "release")
    printed = subprocess.check_output([sys.executable, "-c", code], cwd=HOME, env=environment, text=True)
    assert printed == "(1, 2) [0, 1, 2, 3, 4, 100, 101] False\n"
