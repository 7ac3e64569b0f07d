"""A command that is terminated or loses its terminal leaves no file and no process behind."""

import os
import signal
import subprocess
import sys

import pytest

from tests.support.command import DEADLINE_S, PYKRAFT, send, started
from tests.support.waiting import until


@pytest.mark.integration
@pytest.mark.parametrize("name", ["SIGTERM", "SIGHUP"])
def test_the_temporary_copy_of_stdin_is_removed_on_a_signal(name, tmp_path):
    # The signal is reset first, since the tests may run under nohup.
    program = (
        f"import signal, sys; signal.signal(signal.{name}, signal.SIG_DFL); from pykraft.cli.main import main;"
        " sys.exit(main(['log', 'history', '-']))"
    )
    environment = os.environ | {"TMPDIR": str(tmp_path)}
    with subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE, env=environment) as process:
        until(lambda: [*tmp_path.glob("*/stdin")], "the copy is begun", deadline_s=60)
        process.send_signal(signal.Signals[name])
    assert (process.returncode, [*tmp_path.iterdir()]) == (2, [])


def with_hangup(handler):
    return lambda: signal.signal(signal.SIGHUP, handler)


@pytest.mark.integration
def test_a_chaos_run_ends_its_application_when_its_terminal_closes(tmp_path):
    pid_file = tmp_path / "pid"
    application = ["sh", "-c", 'echo $$ > "$0.new"; mv "$0.new" "$0"; exec sleep 600', pid_file]
    window, terminal = os.openpty()
    output = {"stdout": terminal, "stderr": terminal}
    command = [*PYKRAFT, "chaos", "--seed", "1", "--", *application]
    with subprocess.Popen(command, **output, preexec_fn=with_hangup(signal.SIG_DFL)) as process:
        os.close(terminal)
        until(pid_file.exists, "the application runs", deadline_s=DEADLINE_S)
        os.close(window)
        process.send_signal(signal.SIGHUP)
    with pytest.raises(ProcessLookupError):
        os.kill(int(pid_file.read_text()), signal.SIGKILL)
    assert process.returncode == 2


@pytest.mark.integration
def test_a_controller_started_under_nohup_survives_sighup(tmp_path):
    addresses = ("--listen", "127.0.0.1:0", "--control", "127.0.0.1:0")
    with started("controller", *addresses, "--data", tmp_path, preexec_fn=with_hangup(signal.SIG_IGN)) as running:
        ready = running.ready
        running.process.send_signal(signal.SIGHUP)
        assert send(ready, "GET", "/check")[0] == 200
    assert "SIGHUP" not in running.stderr
