"""`tools/test fast` waits for the type check that runs beside the tests."""

import os
import subprocess
import sys

import pytest

from tools.benchmarks.commits import ROOT

STAND_INS = {
    "tools/setup": "",
    "tools/generate": "",
    ".venv/bin/ruff": "",
    ".venv/bin/lint-imports": "",
    ".venv/bin/mypy": "until [ -f tested ]; do sleep 0.1; done; sleep 2; exit 1",
    ".venv/bin/python": f"""case $2$3 in
        pytest--collect-only) ;;
        pytest*) touch tested ;;
        *) exec {sys.executable} "$@" ;;
    esac""",
}


@pytest.mark.integration
def test_a_type_error_that_is_found_after_the_last_test_fails_the_run(tmp_path):
    scripts = {name: f"#!/bin/sh\n{text}\n" for name, text in STAND_INS.items()}
    for name, text in {**scripts, "tools/test": (ROOT / "tools/test").read_text()}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    run = subprocess.run([tmp_path / "tools/test", "fast"], env=environment, capture_output=True, text=True)
    assert (run.returncode, run.stdout.splitlines()[-1]) == (1, "4 passed, 1 failed, 0 skipped")
