"""`tools/test upgrade` finds a known break, and every release has frozen tests."""

import subprocess
import sys

import pytest

from tests.compatibility.upgrade import FROZEN
from tools.commits import ROOT
from tools.releases import RELEASES


def test_every_release_has_frozen_tests():
    assert {path.stem for path in (ROOT / FROZEN).glob("test_*")} == {f"test_{release.commit}" for release in RELEASES}


@pytest.mark.nightly  # It needs the history, which the clone of a push lacks.
@pytest.mark.integration
@pytest.mark.parametrize(("against", "code"), [(["--against", "41ff6d33"], 1), ([], 0)], ids=["0.5.0", "today"])
def test_the_rollback_that_0_5_0_broke_is_reported(against, code):
    test = f"{FROZEN}/test_a22be249.py::test_a_rollback_needs_no_running_controller"
    command = [sys.executable, "-m", "tests.compatibility.upgrade", "--from", "0.4.0", *against, test]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert (result.returncode, "log-unreadable" in result.stdout) == (code, bool(code)), result.stdout
