"""Tests of commands whose output pipe is closed.

A failing command keeps its exit code. A command that only prints stops early, while others finish their work.
"""

import os
import subprocess
import sys
from xml.etree import ElementTree as ET

import pytest

from pykraft.testing import controller
from tests.support.command import DEADLINE_S, PYKRAFT
from tests.support.waiting import until
from tests.toolkit.log.samples import CONTROLLER_DATA

pytestmark = pytest.mark.integration


def without_reader(*words, with_stderr=False):
    """Return the exit code and the stderr of a command whose stdout is a pipe without a reader."""
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb") as pipe:
        stderr = pipe if with_stderr else subprocess.PIPE
        done = subprocess.run([*PYKRAFT, *map(str, words)], stdout=pipe, stderr=stderr, timeout=DEADLINE_S, check=False)
    return done.returncode, done.stderr


def test_log_diff_keeps_its_exit_code_if_the_final_flush_of_stdout_hits_a_closed_pipe():
    assert without_reader("log", "diff", f"{CONTROLLER_DATA}@60", f"{CONTROLLER_DATA}@120") == (1, b"")


def test_a_failing_command_still_exits_2_if_its_stderr_pipe_is_closed(tmp_path):
    assert without_reader("log", "dump", tmp_path / "missing", with_stderr=True) == (2, None)


def test_a_failed_conformance_run_writes_its_junit_report_despite_a_closed_pipe(tmp_path):
    with controller() as c:
        c.on("BrokerRegistration", error="UNKNOWN_SERVER_ERROR", times=None)
        target = ("--bootstrap-controller", c.address, "--case", "C-REG-01", "--junit", tmp_path / "junit.xml")
        assert without_reader("conformance", "controller", *target, with_stderr=True) == (1, None)
    assert ET.parse(tmp_path / "junit.xml").findall(".//failure")


def test_a_chaos_runs_application_can_still_print_after_the_output_pipe_is_closed(tmp_path):
    application = f"import os; os.write(1, b'out'); os.write(2, b'err'); open({str(tmp_path / 'done')!r}, 'w')"
    without_reader("chaos", "--seed", 1, "--", sys.executable, "-c", application, with_stderr=True)
    assert (tmp_path / "done").exists()


@pytest.mark.parametrize("command", ["history", "follow"])
def test_a_command_that_only_prints_exits_with_0_if_its_pipe_is_closed(command):
    assert without_reader("log", command, CONTROLLER_DATA)[0] == 0


def test_following_an_idle_journal_ends_when_the_output_pipe_is_closed(tmp_path):
    path = tmp_path / "idle.journal"
    path.write_text('{"type": "journal", "format": 1, "time_ms": 0, "writer": "test"}\n')
    assert without_reader("journal", "follow", path) == (0, b"")


def test_log_view_export_to_a_closed_pipe_exits_0_silently():
    assert without_reader("log", "view", CONTROLLER_DATA, "--export", "/dev/stdout") == (0, b"")


def test_pykraft_chaos_loses_no_output_when_stdout_is_a_non_blocking_pipe(tmp_path):
    done = tmp_path / "done"
    application = f"import os; [os.write(1, b'%099d\\n' % n) for n in range(1000)]; open({str(done)!r}, 'w')"
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    command = [*PYKRAFT, "chaos", "--brokers", "1", "--", sys.executable, "-c", application]
    with subprocess.Popen(command, stdout=writer), open(reader, "rb") as pipe:
        os.close(writer)
        until(done.exists, "the application has written more than a pipe holds", deadline_s=DEADLINE_S)
        lines = pipe.read().splitlines()
    assert sum(len(line) == 99 and line.isdigit() for line in lines) == 1000
