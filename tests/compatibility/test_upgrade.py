"""Tests that `tools/test upgrade` detects a known breaking change, and that every release has its tests in frozen/."""

import re
import subprocess
import sys

import pytest

from tests.compatibility.skip_listed import LEFT_OUT_PREFIX
from tests.compatibility.upgrade import FROZEN, LEFT_OUT, verdict
from tools.release_history.commits import ROOT
from tools.release_history.releases import RELEASES


def test_every_release_has_frozen_tests():
    assert {path.stem for path in (ROOT / FROZEN).glob("test_*")} == {f"test_{release.commit}" for release in RELEASES}


@pytest.mark.parametrize(
    ("cases", "exit_code", "expected"),
    [
        ("", 0, "FAILED"),
        ("<testcase><skipped/></testcase>", 0, "FAILED"),
        ("<testcase/><testcase><failure/></testcase>", 1, "FAILED"),
        ("<testcase/><testcase><skipped/></testcase>", 0, "PASSED"),
    ],
)
def test_the_upgrade_check_passes_only_if_a_test_has_run_and_none_has_failed(tmp_path, cases, exit_code, expected):
    report = tmp_path / "junit.xml"
    report.write_text(f"<testsuites><testsuite>{cases}</testsuite></testsuites>")
    assert verdict("tests", exit_code, report).startswith(expected)


def test_the_summary_counts_excluded_tests_separately_from_skipped_ones(tmp_path):
    left_out = f'<testcase><skipped message="{LEFT_OUT_PREFIX}wording"/></testcase>'
    report = tmp_path / "junit.xml"
    report.write_text(f"<testsuite><testcase/><testcase><skipped/></testcase>{left_out * 2}</testsuite>")
    assert "1 passed, 1 skipped, 2 left out" in verdict("tests", 0, report)


def test_each_test_exclusion_has_a_test_id_and_a_reason_and_is_outside_the_frozen_directory():
    lines = [line for path in (ROOT / LEFT_OUT).iterdir() for line in path.read_text().splitlines()]
    entry = re.compile(rf"(?!{FROZEN})[\w/]+\.py::\w+(\[.+\])? : (internals|wording|a corrected result): .+")
    assert [line for line in lines if line and not line.startswith("#") and not entry.fullmatch(line)] == []


@pytest.mark.nightly  # It needs the history, which the clone of a push lacks.
@pytest.mark.integration
@pytest.mark.parametrize(("against", "code"), [(["--against", "41ff6d33"], 1), ([], 0)], ids=["0.5.0", "today"])
def test_the_upgrade_check_detects_the_rollback_regression_in_release_0_5_0(against, code):
    test = f"{FROZEN}/test_a22be249.py::test_a_rollback_needs_no_running_controller"
    command = [sys.executable, "-m", "tests.compatibility.upgrade", "--from", "0.4.0", *against, test]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert (result.returncode, "log-unreadable" in result.stdout) == (code, bool(code)), result.stdout
