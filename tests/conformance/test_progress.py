"""All three suites show what they find and what they wait for, and keep their results when they are interrupted."""

import re
import signal
import socket
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from random import Random
from xml.etree import ElementTree as ET

import pytest

from pykraft.cli.main import main
from pykraft.conformance import terminal
from pykraft.conformance.report import INTERRUPTION, Verdict, load
from pykraft.testing import cluster, controller
from tests.conformance.endpoint.mutants import MUTANTS, mutated
from tests.support.command import DEADLINE_S, PYKRAFT
from tests.support.waiting import until

pytestmark = pytest.mark.integration

SIGNALS = [signal.SIGINT, signal.SIGTERM]
BROKER = "--", sys.executable, str(Path(__file__).with_name("small_broker.py")), "{properties}"


@contextmanager
def running(directory, kind, *words):
    """Run a suite with all its files, and yield the process and a function that waits for a text on its stderr."""
    files = ["--report", "report.json", "--junit-xml", "report.xml", "--known-failures", "known.txt", "--rewrite-known"]
    for name in "report.json", "report.xml":
        (directory / name).write_text("of an earlier run")
    with (
        (directory / "stderr").open("w") as log,
        subprocess.Popen(
            [*PYKRAFT, "conformance", kind, *files, *words], cwd=directory, stdout=subprocess.DEVNULL, stderr=log
        ) as process,
    ):

        def says(pattern):
            stderr = (directory / "stderr").read_text
            return until(lambda: re.findall(pattern, stderr()), pattern, stderr, deadline_s=2 * DEADLINE_S)

        try:
            yield process, says
        finally:
            process.kill()


def interrupted(process, number, directory):
    """Send a signal twice, as `timeout` does. Check that no file looks like a pass, and return the finished cases."""
    process.send_signal(number)
    process.send_signal(number)
    assert process.wait(DEADLINE_S) == 2, (directory / "stderr").read_text()
    report, junit = load(directory / "report.json"), ET.parse(directory / "report.xml").getroot()
    assert (report.cases[-1].id, report.summary[Verdict.ERROR], junit.get("errors")) == (INTERRUPTION, 1, "1")
    assert {each.get("name").split()[0] for each in junit.iter("testcase")} == {case.id for case in report.cases}
    assert not (directory / "known.txt").exists()
    assert main(["conformance", "matrix", str(directory / "report.json"), "--html", str(directory / "pages")]) == 0
    return {case.id: case for case in report.cases[:-1]}


@pytest.mark.parametrize("number", SIGNALS)
def test_an_interrupted_controller_run_has_the_finished_cases_of_its_current_group(tmp_path, number):
    with controller() as c:
        c.on("BrokerRegistration", nth=Random(number).randrange(40, 60), hold=True)
        words = "--bootstrap-controller", c.address, "--case", "C-REG", "--timeout", "60"
        with running(tmp_path, "controller", *words) as (process, says):
            *_, (position, id_) = says(r"case (\d+) of \d+: (\S+); waiting \d+ s for a response to BrokerRegistration")
            finished = interrupted(process, number, tmp_path)
    assert len(finished) == int(position) - 1 > 0
    assert f"during {id_}," in load(tmp_path / "report.json").notes[-1]


@pytest.mark.parametrize("number", SIGNALS)
def test_an_interrupted_broker_run_has_its_finished_cases(tmp_path, number):
    words = "--release", "3.9", "--case", "B-REG-01", "--case", "B-REG-04", *BROKER, "wants-fence"
    with running(tmp_path, "broker", *words) as (process, says):
        says("B-REG-04; waiting .* for a heartbeat that unfences the broker")
        assert list(interrupted(process, number, tmp_path)) == ["B-REG-01"]


@pytest.mark.parametrize("number", SIGNALS)
def test_an_interrupted_endpoint_run_has_the_causes_that_it_has_printed(tmp_path, number):
    with mutated(MUTANTS["has no offset out of range"]) as address:
        words = "--bootstrap-server", address, "--case", "E-REC", "--skip", "E-TXN", "--duration", "600"
        with running(tmp_path, "endpoint", *words, "--settle-time", "0.1") as (process, says):
            (id_,) = says(r"(\S+) found: ")
            finished = interrupted(process, number, tmp_path)
    assert finished[id_].rows
    assert "E-REC-Produce" not in finished, "an API is not through before the run is"


@pytest.mark.parametrize("kind", ["controller", "endpoint", "broker"])
def test_a_target_that_is_silent_from_the_start_is_named_and_an_interruption_replaces_the_reports(tmp_path, kind):
    with socket.create_server(("127.0.0.1", 0)) as mute:
        address = f"127.0.0.1:{mute.getsockname()[1]}"
        words, awaited = {
            "controller": (["--bootstrap-controller", address], "a response to ApiVersions"),
            "endpoint": (["--bootstrap-server", address], "a response to ApiVersions"),
            "broker": ([*BROKER, "silent"], "BrokerRegistration"),
        }[kind]
        with running(tmp_path, kind, "--timeout", "100", *words) as (process, says):
            says(f"waiting .* for {awaited}")
            assert interrupted(process, signal.SIGTERM, tmp_path) == {}


def test_a_failure_is_printed_before_the_next_case_begins(capsys, monkeypatch):
    monkeypatch.setattr(terminal, "PROGRESS_INTERVAL_S", -1)
    with controller() as c:
        c.on("AllocateProducerIds", error="UNKNOWN_SERVER_ERROR", times=None)
        assert main(["conformance", "controller", "--bootstrap-controller", c.address, "--case", "C-PID"]) == 1
    printed = capsys.readouterr().err
    assert printed.index("C-PID-01 failed: ") < printed.index("case 2 of")


def test_an_endpoint_that_loses_an_api_fails_under_the_list_that_was_written_before(tmp_path, capsys):
    def without_delete_records(_, response):
        response.api_keys = [each for each in response.api_keys if each.api_key != 21]

    with cluster(1) as target:
        words = ["conformance", "endpoint", "--bootstrap-server", target.bootstrap_servers, "--timeout", "60"]
        words += ["--case", "E-REC", "--skip", "E-TXN", "--duration", "0", "--known-failures", str(tmp_path / "known")]
        assert main([*words, "--rewrite-known"]) == 0
        target.on("ApiVersions", change=without_delete_records, times=None)
        assert main(words) == 1
    assert "DeleteRecords is no longer offered" in capsys.readouterr().out
