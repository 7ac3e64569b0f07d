"""Commands exit without a traceback when they are interrupted, have no stdout, or run in an unusable environment."""

import os
import signal
import socket
import subprocess
import sys
from typing import Final

import pytest

from tests.support.command import PYKRAFT
from tests.toolkit.log.samples import CONTROLLER_DATA

pytestmark = pytest.mark.integration

TIMEOUT_S: Final = 60


def heed_interrupts() -> None:
    """Restore the default action of SIGINT, which is ignored if a shell started the tests in the background."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)


@pytest.mark.sample(every=3)
@pytest.mark.parametrize(
    "words",
    [
        "zk dump --zookeeper ADDRESS",
        "zk diff --zookeeper ADDRESS --bootstrap-controller ADDRESS",
        "migration preflight --zookeeper ADDRESS",
        "migration status --bootstrap-controller ADDRESS",
        "migration wait --until copy --bootstrap-controller ADDRESS",
    ],
)
def test_sigint_ends_a_command_with_exit_code_2_and_no_output(words: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(TIMEOUT_S)
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        command = [*PYKRAFT, *words.replace("ADDRESS", address).split()]
        with subprocess.Popen(
            command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, preexec_fn=heed_interrupts
        ) as process:
            connection, _ = silent.accept()
            with connection:
                process.send_signal(signal.SIGINT)
                assert process.communicate(timeout=TIMEOUT_S) == (b"", b"")
                assert process.returncode == 2


@pytest.mark.parametrize("closed", [">&-", "<&- >&- 2>&-"])
def test_a_command_succeeds_with_stdout_closed(closed: str) -> None:
    command = ["bash", "-c", f'"$@" {closed}', "bash", *PYKRAFT, "log", "image", str(CONTROLLER_DATA)]
    done = subprocess.run(command, capture_output=True, timeout=TIMEOUT_S, check=False)
    assert (done.returncode, done.stderr) == (0, b"")


@pytest.mark.parametrize("command", [["controller"], ["log", "serve", str(CONTROLLER_DATA)]])
def test_an_unknown_log_level_is_refused_with_the_valid_levels(command: list[str]) -> None:
    done = subprocess.run(
        [*PYKRAFT, *command],
        env={**os.environ, "PYKRAFT_LOG": "loud"},
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    expected = f"pykraft {command[0]}: PYKRAFT_LOG=loud: use one of DEBUG, INFO, WARNING, ERROR\n"
    assert (done.returncode, done.stderr) == (2, expected)


def test_an_unreachable_zookeeper_gives_a_one_line_error() -> None:
    """The error is printed once, not for each connection attempt."""
    code = (
        "import sys; from pykraft.client import zk_connection;"
        "from pykraft.cli.main import main;"
        "zk_connection.ZOOKEEPER_TIMEOUT_MS = 500; sys.exit(main(['zk', 'dump', '--zookeeper', '127.0.0.1:1']))"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert done.returncode == 2
    assert done.stderr.startswith("pykraft zk: no ZooKeeper at 127.0.0.1:1 within 500 ms")
    assert done.stderr.count("\n") == 1


def test_a_wait_for_zookeeper_is_announced_and_can_be_interrupted() -> None:
    command = [*PYKRAFT, "zk", "dump", "--zookeeper", "127.0.0.1:1"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True, preexec_fn=heed_interrupts) as process:
        assert process.stderr is not None
        assert process.stderr.readline() == "Waiting for ZooKeeper at 127.0.0.1:1, for 15 s at most\n"
        process.send_signal(signal.SIGINT)
        assert process.communicate(timeout=TIMEOUT_S)[1] == ""
        assert process.returncode == 2
