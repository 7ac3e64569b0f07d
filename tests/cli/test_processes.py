"""Runs every command as a process, where all imports are lazy and so could hide a registration or an extra."""

import re
import subprocess
from pathlib import Path

import pytest

from tests.cli.command_site import LINES, MIGRATION, ON_A_MIGRATION, SERVERS, command_names, running_site
from tests.support.command import DEADLINE_S, PYKRAFT, started

pytestmark = pytest.mark.integration

RECORD = '{"name": "FeatureLevelRecord", "version": 0, '
INPUTS = {
    "protocol decode": RECORD + '"hex": "116d657461646174612e76657273696f6e001300"}',
    "protocol encode": RECORD + '"json": {"name": "metadata.version", "featureLevel": 19}}',
    "protocol frame": '{"direction": "request", "hex": "0012000300000001ffff00026b023100"}',
}
ON_A_CLUSTER = [
    *(
        f"faults {each} --control {{control}}"
        for each in ("inject freeze broker=2", "injected", "end 1", "fence 2 --hold", "unfence 2", "restart", "reset")
    ),
    "conformance endpoint --bootstrap-server {bootstrap_servers} --case E-NET",
]
AT_THE_SITE = [
    *(line for line in LINES if "--json" not in line),
    *INPUTS,
    "faults migration go --control {control}",
    "scenario list",
    "scenario run null-migration-znode",
    "simulate --scenario migration --seeds 1..1",
    "conformance list",
    "conformance controller --bootstrap-controller {listener} --case C-REG-01 --report report.json",
    "conformance matrix report.json --against kafka-3.9.1",
    "conformance replay report.json --case C-REG-01",
]
REFUSED = {
    "conformance broker --case B-REG-01 -- false": "false",
    "migration agent PLAN.toml --node-id 77": "has no node 77",
    **{
        f"lab {each} --data absent": "absent" for each in ("down", "stop broker-1", "kill broker-1", "restart broker-1")
    },
    **{f"lab {each} --release 1.0.0": "1.0.0" for each in ("up", "migrate")},
    "lab launcher absent/pykraft.jar": "absent",
}
"""The commands that need Java or more than the site has, with a word of their refusal."""


@pytest.fixture(scope="module")
def words(tmp_path_factory):
    with running_site(tmp_path_factory) as site:
        plan = Path("PLAN.toml")
        plan.write_text(re.sub('zookeeper = ".*"', f'zookeeper = "{site.zookeeper.address}"', plan.read_text()))
        yield site.words | {"zookeeper": site.zookeeper.address, "new": ""}


def run(line, words):
    command = [*PYKRAFT, *line.format(**words).split()]
    done = subprocess.run(command, input=INPUTS.get(line, ""), capture_output=True, text=True, timeout=DEADLINE_S)
    assert "Traceback" not in done.stderr, (line, done.stderr)
    return done.returncode, done.stdout + done.stderr


def test_each_command_runs_or_gives_its_own_refusal(words):
    Path("plan").mkdir()
    for line in AT_THE_SITE:
        code, output = run(line, words)
        assert code != 2 or line.startswith("chaos"), (line, output)  # Its application is no client.
    for line, word in REFUSED.items():
        code, output = run(line, words)
        assert (code != 0, word in output) == (True, True), (line, output)


@pytest.mark.parametrize(
    ("server", "lines"),
    [("cluster --json --port 0 --control 127.0.0.1:0", ON_A_CLUSTER), (MIGRATION, ON_A_MIGRATION)],
    ids=["kraft", "migration"],
)
def test_the_commands_for_a_cluster_run(server, lines):
    with started(*server.split()) as cluster:
        for line in lines:
            code, output = run(line, cluster.ready)
            assert code == 0, (line, output)


def test_every_command_runs_as_a_process():
    """The test of planted secrets starts the servers."""
    lines = *AT_THE_SITE, *REFUSED, *ON_A_CLUSTER, *ON_A_MIGRATION, *SERVERS, "controller", "record"
    assert {name for name in command_names() if not any(f"{line} ".startswith(f"{name} ") for line in lines)} == set()
