"""A lab's processes end when the lab does, with or without Linux's /proc and pidfds."""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from pykraft.lab import guard, process, state
from pykraft.lab.cluster import Lab, Node
from pykraft.lab.process import Process
from tests.support.waiting import until

SLEEP = ["sleep", "600"]
DEADLINE_S = 20.0
PARENT = """
import pathlib, sys
from pykraft.lab import guard, process
guard.__file__, guard.PROC = sys.argv[2], pathlib.Path(sys.argv[3])
def start(name):
    return process.Process(name, ["sleep", "600"], pathlib.Path(sys.argv[1])).start()
first, released = start("first"), start("released")
released_pid = released.pid
released.release()
if sys.argv[4] == "killed":
    process._guard.helper.kill()
    process._guard.helper.wait()
print(first.pid, start("second").pid, released_pid, flush=True)
sys.stdin.read()
"""


@pytest.fixture(params=["as it is", "without /proc"])
def script(request, tmp_path, monkeypatch):
    """The path of the script that kills orphaned processes, either unchanged or with /proc and pidfds disabled."""
    if request.param == "as it is":
        return guard.__file__
    if shutil.which("ps") is None:
        pytest.skip("needs ps")
    monkeypatch.setattr(guard, "PROC", tmp_path / "no-proc")
    source = Path(guard.__file__).read_text()
    hidden = 'PROC = Path("/no-proc"); vars(os).pop("pidfd_open", 0); vars(signal).pop("pidfd_send_signal", 0)'
    assert 'PROC = Path("/proc")' in source
    (tmp_path / "guard.py").write_text(source.replace('PROC = Path("/proc")', hidden))
    return str(tmp_path / "guard.py")


@pytest.mark.integration
@pytest.mark.parametrize("helper", ["alive", "killed"])
def test_killing_the_parent_ends_its_child_processes_except_those_marked_to_keep_running(script, helper, tmp_path):
    command = [sys.executable, "-c", PARENT, tmp_path, script, guard.PROC, helper]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as parent:
        *watched, released = map(int, parent.stdout.readline().split())
        try:
            assert all(map(guard.start_time, watched))
            parent.kill()
            until(lambda: not any(map(guard.start_time, watched)), "the processes are gone", deadline_s=DEADLINE_S)
            assert guard.start_time(released)
        finally:
            os.kill(released, signal.SIGKILL)


def test_the_guard_does_not_kill_an_unrelated_process_that_reuses_a_pid(script):
    with subprocess.Popen(SLEEP) as other:
        subprocess.run([sys.executable, "-I", "-S", script], input=f"{other.pid} earlier\n", text=True, check=True)
        other.terminate()
    assert other.returncode == -signal.SIGTERM


def test_lab_down_stops_the_labs_processes_even_after_a_time_zone_change(script, tmp_path, monkeypatch):
    lab = Lab(tmp_path)
    node = lab.nodes["broker-1"] = Node(Process("broker-1", SLEEP, tmp_path).start(), 1, tmp_path)
    pid = node.process.pid
    state.leave_running(lab)
    monkeypatch.setenv("TZ", "Asia/Tokyo")
    assert state.end(tmp_path) == ["broker-1"]
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == -signal.SIGTERM


def test_processes_still_start_and_stop_if_the_guard_process_cannot_be_launched(tmp_path, monkeypatch, caplog):
    own = guard.Guard()
    monkeypatch.setattr(process, "_guard", own)
    first = Process("first", SLEEP, tmp_path).start()
    own.helper.kill()
    own.helper.wait()
    monkeypatch.setattr(sys, "executable", str(tmp_path / "gone"))
    second = Process("second", SLEEP, tmp_path).start()
    assert f"Process {second.pid} will keep running" in caplog.text
    assert first.stop() == -signal.SIGTERM
    own.close()
    assert second.wait_exit(DEADLINE_S) == -signal.SIGKILL


@pytest.mark.parametrize("error", [BrokenPipeError, KeyboardInterrupt])
def test_closing_a_lab_kills_every_process_even_if_one_kill_raises(error, tmp_path):
    class Failing(Process):
        def kill(self):
            super().kill()
            raise error

    lab = Lab(tmp_path)
    processes = [kind(str(n), SLEEP, tmp_path).start() for n, kind in enumerate((Process, Failing, Process))]
    for each in processes:
        lab.own(each)
    with pytest.raises(error):
        lab.close()
    assert [each.returncode for each in processes] == [-signal.SIGKILL] * 3
