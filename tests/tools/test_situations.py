"""A randomized test passes only if its examples reach every situation listed in its `reaches` mark."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

SAMPLES = """
from pathlib import Path
import pytest
from hypothesis import given, strategies as st
from tests.support.situations import CORE, reached

CORE.add(Path(__file__).parent)

@pytest.mark.reaches("true")
@given(st.booleans())
def test_reached(value):
    reached("true", value)

@pytest.mark.reaches("false", "true")
@given(st.just(False))
def test_missed(value):
    reached("true", value)
    reached("false", not value)

@given(st.booleans())
def test_without_mark(value): ...
"""


@pytest.mark.integration
def test_a_test_fails_if_it_never_reaches_a_declared_situation_or_lacks_the_pytest_mark(tmp_path):
    (tmp_path / "test_samples.py").write_text(SAMPLES)
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[2]), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-p", "tests.support.situations"]
    output = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True).stdout
    assert re.findall(r"(?m)^FAILED \S+::test_(\w+)", output) == ["missed", "without_mark"]
    assert "no example has reached ['true']" in output
