"""The summary of `tools/test` counts every test, and lists each failure with a command that reruns it."""

import sys
from pathlib import Path

import pytest

from tests.support import results, verdict

CONFTEST = """
from tests.conftest import pytest_addoption, pytest_configure
"""
TESTS = """
import os, pytest
from tests.support.recording import NIGHTLY_REASON

@pytest.fixture
def bad_teardown():
    yield
    raise OSError

def test_good(): pass
def test_bad(): assert False
def test_teardown(bad_teardown): pass
def test_crash(): os._exit(1)
def test_skipped(): pytest.skip("no kcat")
def test_at_night(): pytest.skip(NIGHTLY_REASON)
"""


@pytest.fixture
def record(tmp_path):
    (tmp_path / "results").touch()
    return tmp_path / "results"


@pytest.mark.integration
def test_each_kind_of_result_is_counted_once(record, tmp_path, monkeypatch, capsys):
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_some.py").write_text(TESTS)
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parents[2]))
    monkeypatch.chdir(tmp_path)
    verdict.main(record, "pytest", sys.executable, "-m", "pytest", "-n1", f"--record={record}")
    assert verdict.main(record) == 1
    output = capsys.readouterr().out
    assert output.endswith("\n1 passed, 3 failed, 1 skipped\n")
    assert "has 1 more tests" in output
    assert "test_some.py:11: assert False\n" in output.partition("FAILED test_some.py::test_bad\n")[2]
    assert all(f".venv/bin/pytest test_some.py::test_{each}\n" in output for each in ("bad", "teardown", "crash"))


@pytest.mark.parametrize(
    ("steps", "code", "last_line"),
    [
        ([("lint", 0), ("pytest", 5)], 0, "1 passed, 0 failed, 0 skipped"),
        ([("lint", 1), ("lint", 0)], 1, "1 passed, 1 failed, 0 skipped"),
        ([("lint", 0), ("pytest", 3), ("suite", 2)], 1, "1 passed, 2 failed, 0 skipped"),
        ([("pytest", 5)], 1, "0 passed, 0 failed, 0 skipped"),
    ],
)
def test_a_run_fails_if_a_step_fails_without_a_result_or_nothing_has_run(record, capsys, steps, code, last_line):
    for tier, step_code in steps:
        verdict.main(record, tier, "sh", "-c", f"exit {step_code}")
    assert (verdict.main(record), capsys.readouterr().out.splitlines()[-1]) == (code, last_line)


@pytest.mark.parametrize(("tier", "code"), [("lint", 1), ("pytest", 3)])
def test_a_failed_linter_or_a_crash_counts_if_a_concurrent_step_fails_too(record, tmp_path, capsys, tier, code):
    other = tmp_path / "other"
    other.touch()
    verdict.main(other, "suite", "false")
    verdict.main(record, tier, "sh", "-c", f"cat {other} >> {record}; exit {code}")
    assert (verdict.main(record), capsys.readouterr().out.splitlines()[-1]) == (1, "0 passed, 2 failed, 0 skipped")


def test_the_summary_lists_the_files_by_the_sum_of_their_tests_durations(record, capsys):
    for name, duration_s in ("one.py::a", 5), ("many.py::a", 3), ("many.py::b[1]", 4):
        results.append(record, results.Result("fast", name, results.PASSED, 100, 100 + duration_s))
    verdict.main(record)
    rows = [line.split() for line in capsys.readouterr().out.splitlines() if line.endswith(".py")]
    assert rows == [["7.0", "s", "fast", "many.py"], ["5.0", "s", "fast", "one.py"]]
