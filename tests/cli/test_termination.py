"""A command that is terminated or loses its terminal leaves no file and no process behind."""

import os
import shutil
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


AS_PID_1 = ("unshare", "--map-root-user", "--pid", "--kill-child")


def run_as_pid_1(trigger, *words, **options):
    """Run a command as a container's first process, which gets SIGTERM at the first audit event of a condition."""
    if not shutil.which("unshare") or subprocess.run([*AS_PID_1, "true"], capture_output=True).returncode:
        pytest.skip("needs the right to create a PID namespace")
    program = f"""
import os, signal, sys
from pykraft.cli.main import main
pending = [signal.SIGTERM]
sys.addaudithook(lambda event, details: pending and {trigger} and os.kill(1, pending.pop()))
sys.exit(main())
"""
    command = [*AS_PID_1, sys.executable, "-c", program, *map(str, words)]
    return subprocess.run(command, input=b"", capture_output=True, timeout=DEADLINE_S, **options)


@pytest.mark.integration
def test_a_controller_that_is_pid_1_ends_on_a_sigterm_during_its_imports(tmp_path):
    trigger = "event == 'import' and details[0] == 'trio'"
    done = run_as_pid_1(trigger, "controller", "--listen", "127.0.0.1:0", "--data", tmp_path)
    assert (done.returncode, done.stdout) == (128 + signal.SIGTERM, b""), done.stderr


@pytest.mark.integration
def test_a_log_command_that_is_pid_1_still_removes_its_copy_of_stdin_on_sigterm(tmp_path):
    trigger = "event == 'open' and str(details[0]).endswith('/stdin')"
    done = run_as_pid_1(trigger, "log", "history", "-", env=os.environ | {"TMPDIR": str(tmp_path)})
    assert (done.returncode, done.stderr, [*tmp_path.iterdir()]) == (2, b"", [])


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
