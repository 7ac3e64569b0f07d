"""SIGTERM to `tools/test` ends every process that it has started."""

import subprocess
import sys

import pytest

from tools.benchmarks.commits import ROOT

PYTHON = f"""#!{sys.executable}
import os, subprocess, sys
if "tests.support.workers" in sys.argv:
    print(1, 1, 1)
elif "tests.support.leftovers" in sys.argv:
    os.chdir({str(ROOT)!r})
    os.execv(sys.executable, [sys.executable, *sys.argv[1:]])
else:
    subprocess.run("sleep 100 &", shell=True)
    with subprocess.Popen(["sleep", "100"], start_new_session=True):
        print("started", flush=True)
"""
"""Stands in for a test run that starts a JVM, and an application whose parent has exited."""


@pytest.mark.integration
def test_sigterm_also_ends_a_grandchild_in_a_session_of_its_own(tmp_path):
    scripts = {"tools/test": (ROOT / "tools/test").read_text(), "tools/setup": "", ".venv/bin/python": PYTHON}
    for name, text in scripts.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    with subprocess.Popen([tmp_path / "tools/test", "kafka"], stdout=subprocess.PIPE, text=True) as run:
        assert run.stdout.readline() == "started\n"
        run.terminate()
        run.communicate(timeout=50)  # The pipe stays open for as long as any of the processes runs.
    assert run.returncode != 0
