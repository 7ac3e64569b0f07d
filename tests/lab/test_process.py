"""Tests how the lab monitors and stops its subprocesses, and reads their output."""

import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from pykraft.common.port_blocks import PORTS
from pykraft.lab.errors import LabError
from pykraft.lab.nodes import LOST_THREAD
from pykraft.lab.ports import free_port
from pykraft.lab.process import EventProcess, JsonProcess, LogReader, Process
from tests.support.waiting import until

DEADLINE_S = 20.0


def python(code: str) -> list[str]:
    return [sys.executable, "-I", "-u", "-c", code]


@pytest.fixture
def sleeper(tmp_path: Path) -> Iterator[Process]:
    process = Process("sleeper", python("import time\nprint('up')\ntime.sleep(600)"), tmp_path)
    yield process
    if process.running:
        process.kill()


def state_of(pid: int) -> str:
    """The state letter of a process (T: stopped), or - when it is gone."""
    with suppress(FileNotFoundError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    listed = subprocess.run(["ps", "-o", "stat=", "-p", str(pid)], capture_output=True, text=True).stdout
    return listed.strip()[:1] or "-"


@pytest.mark.parametrize("channel", ["alter-partition", "forwarding"])
def test_has_logged_ignores_lines_from_before_a_restart(tmp_path: Path, channel: str) -> None:
    thread = f"zk-broker-1-to-controller-{channel}-channel-manager"
    line = f"ERROR [{thread}]: Error due to (kafka.server.NodeToControllerRequestThread)"
    first = f"if not os.path.exists('once'): open('once', 'w'); print({line!r})"
    code = f"import os, time\n{first}\nprint('up')\ntime.sleep(600)"
    process = Process("broker", python(code), tmp_path).start()
    try:
        process.wait_log("up", DEADLINE_S)
        assert process.has_logged(LOST_THREAD)
        process.kill()
        process.start()
        process.wait_log("up", DEADLINE_S)
        assert not process.has_logged(LOST_THREAD)
    finally:
        process.kill()


def test_a_process_can_be_paused_resumed_and_stopped(sleeper: Process) -> None:
    sleeper.start()
    assert sleeper.wait_log("up", DEADLINE_S) == "up"
    sleeper.pause()
    until(lambda: state_of(sleeper.pid) == "T", "it is stopped")
    sleeper.resume()
    until(lambda: state_of(sleeper.pid) != "T", "it goes on")
    assert sleeper.stop() == -signal.SIGTERM
    assert not sleeper.running


def test_wait_log_after_a_restart_waits_for_a_new_line(sleeper: Process) -> None:
    sleeper.start()
    sleeper.wait_log("up", DEADLINE_S)
    sleeper.kill()
    sleeper.start()
    sleeper.wait_log("up", DEADLINE_S)
    assert sleeper.log.read_text() == "up\nup\n"


@pytest.mark.integration
def test_a_wait_timeout_names_the_process_its_log_and_the_last_lines(sleeper: Process) -> None:
    sleeper.start()
    sleeper.wait_log("up", DEADLINE_S)
    with pytest.raises(LabError, match="sleeper: has not logged 'down' within 0 s") as caught:
        sleeper.wait_log("down", 0.2)
    assert str(sleeper.log) in str(caught.value)
    assert str(caught.value).endswith("| up")


def test_a_process_that_ends_while_waited_for_is_reported_at_once(tmp_path: Path) -> None:
    process = Process("brief", python("print('reason'); raise SystemExit(3)"), tmp_path).start()
    with pytest.raises(LabError, match="exited with code 3 and has not logged") as caught:
        process.wait_log("never", DEADLINE_S)
    assert str(caught.value).endswith("| reason")
    assert process.wait_exit() == 3


def test_a_missing_program_is_a_lab_error(tmp_path: Path) -> None:
    with pytest.raises(LabError, match="cannot start /no/such/program"):
        Process("missing", ["/no/such/program"], tmp_path).start()


def test_json_lines_on_stdout_become_events_and_other_lines_go_to_the_log(tmp_path: Path) -> None:
    code = 'import time\nprint(\'{"event": "ready"}\')\nprint(\'not json\')\nprint(\'{"event": "more"}\')'
    process = EventProcess("talker", python(code), tmp_path).start()
    process.wait_event(lambda event: event["event"] == "more", "said more", DEADLINE_S)
    process.wait_exit()
    assert [event["event"] for event in process.events] == ["ready", "more"]
    assert process.log.read_text() == "stdout: not json\n"
    with pytest.raises(LabError, match="exited with code 0 and has not said never"):
        process.wait_event(lambda event: event["event"] == "never", "said never", DEADLINE_S)


def test_a_json_process_exchanges_json_lines_until_it_is_stopped(tmp_path: Path) -> None:
    code = "import sys\nfor line in sys.stdin: print(line, end='', flush=True)"
    process = JsonProcess("echo", python(code), tmp_path).start()
    process.send({"number": 7})
    assert process.wait_event(lambda event: "number" in event, "answered", DEADLINE_S) == {"number": 7}
    process.stop()
    with pytest.raises(LabError):
        process.send({"number": 8})


def test_the_log_reader_returns_only_complete_lines(tmp_path: Path) -> None:
    path = tmp_path / "log"
    reader = LogReader(path)
    assert reader.new_lines() == []
    path.write_text("one\ntw")
    assert reader.new_lines() == ["one"]
    path.write_text("one\ntwo\n")
    assert reader.new_lines() == ["two"]


def test_free_port_returns_distinct_ports_below_the_ephemeral_range() -> None:
    ports = [free_port() for _ in range(50)]
    assert len(set(ports)) == 50
    assert all(port in PORTS for port in ports)
