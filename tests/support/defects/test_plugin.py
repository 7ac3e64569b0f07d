"""An internal error (a defect) fails the running test even if pykraft catches it."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

SAMPLES = '''
import logging, subprocess, sys, threading
import pytest

PROVOKE = """
import logging
from pykraft.server.diagnostics import diagnostic
logging.disable()
diagnostic("a gauge", lambda: 1 / 0)()
"""
WARN = """
try:
    raise error
except Exception as caught:
    logging.getLogger(__name__).warning("failed: %s", caught)
"""

@pytest.fixture
def broken_at_the_end():
    yield
    exec(PROVOKE, {})

def test_thread():
    thread = threading.Thread(target=exec, args=(PROVOKE, {}))
    thread.start()
    thread.join()

def test_subprocess():
    subprocess.run([sys.executable, "-c", PROVOKE])

def test_teardown(broken_at_the_end): ...

def test_programming_error():
    exec(WARN, {"__name__": "pykraft.server", "logging": logging, "error": KeyError(1)})

def test_full_disk():
    exec(WARN, {"__name__": "pykraft.server", "logging": logging, "error": OSError(28)})

@pytest.mark.defect("ZeroDivisionError")
def test_expected():
    exec(PROVOKE, {})

@pytest.mark.defect("KeyError")
def test_another_is_expected():
    exec(PROVOKE, {})

@pytest.mark.defect("ZeroDivisionError")
def test_expected_in_vain(): ...
'''


@pytest.mark.integration
def test_a_test_passes_only_if_pykraft_logs_exactly_the_internal_errors_that_it_expects(tmp_path):
    (tmp_path / "conftest.py").write_text("from tests.conftest import pytest_addoption, pytest_configure\n")
    (tmp_path / "test_samples.py").write_text(SAMPLES)
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[3]), "COLUMNS": "200"}
    command = [sys.executable, "-m", "pytest", "-rfE"]
    output = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True).stdout

    assert "collected 8 items" in output
    failed = set(re.findall(r"(?m)^(?:FAILED|ERROR) \S+::test_(\w+)", output))
    assert failed == {
        "thread",
        "subprocess",
        "teardown",
        "programming_error",
        "another_is_expected",
        "expected_in_vain",
    }
    assert "Unexpected error in a gauge" in output
