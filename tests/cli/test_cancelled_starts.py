"""A controller, a cluster and a log replay stop on SIGTERM at any point of their startup."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.command import PYKRAFT
from tests.support.waiting import until

pytestmark = pytest.mark.integration

HOME = Path(__file__).parents[2]
COMMANDS = {
    "controller": "controller --listen 127.0.0.1:0 --data DATA",
    "quorum": "controller --listen 127.0.0.1:0 --data DATA --controllers 3",
    "cluster": "cluster --port 0 --brokers 1 --topic orders --json",
    "replay": "log serve tests/data/incident/follower --listen 127.0.0.1:0 --cluster-id MkU3OEVBNTcwNTJENDM2Qg",
}


@pytest.mark.sample("controller", "cluster")
@pytest.mark.parametrize("name", COMMANDS)
def test_a_signal_during_startup_ends_the_command_and_leaves_no_node_running(name, tmp_path):
    command = [sys.executable, "-m", "tests.cli.cancelled_starts", tmp_path, *COMMANDS[name].split()]
    done = subprocess.run(command, cwd=HOME, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr[-5000:]
    assert "/server/" in done.stdout, "no signal arrived inside the node"


def test_sigterm_stops_a_starting_cluster_whose_brokers_cannot_register(tmp_path):
    plan, journal = tmp_path / "plan.toml", tmp_path / "journal"
    plan.write_text('[[on]]\napi = "BrokerRegistration"\nhold = true\ntimes = inf\n')
    command = [*PYKRAFT, *COMMANDS["cluster"].split(), "--faults", plan, "--journal", journal]
    with subprocess.Popen(command) as process:
        try:
            until(
                lambda: journal.exists() and b"ApiVersions" in journal.read_bytes(), "a broker connects", deadline_s=60
            )
            process.terminate()
            assert process.wait(60) == 0, "the start has run into its timeout"
        finally:
            process.kill()
