"""A `pykraft log` command that is terminated leaves no copy of a log behind."""

import os
import signal
import subprocess
import sys

import pytest

from tests.waiting import until


@pytest.mark.integration
@pytest.mark.parametrize("name", ["SIGTERM", "SIGHUP"])
def test_the_private_copy_is_removed(name, tmp_path):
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
