"""A real Kafka broker passes a sample of each kind of broker conformance case. Running all would take minutes."""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import pytest

from pykraft.cli import main
from pykraft.lab.cluster import Lab
from pykraft.lab.jvm import jvm_command
from tests.conformance.broker_runs import OTHER_TOPIC_DEFAULTS

VERSION: Final = "3.9.1"
CASES: Final = (
    "B-REG-05",
    "B-HB-03",
    "B-FET-04",
    "B-APP",
    "B-ISR-02",
    "B-FWD-01",
    "B-PID",
    "B-SHD-03",
)
ZK_CASES: Final = ("Z-REG", "Z-UMR", "Z-LSR", "Z-STP")


@pytest.fixture
def command(tmp_path: Path, kafka_class_path: str) -> list[str]:
    """The command line that starts a Kafka broker, with a placeholder for its properties file."""
    return jvm_command(VERSION, tmp_path, "kafka.Kafka", ["{properties}"], class_path=kafka_class_path)


def passes(
    cases: Sequence[str], options: Sequence[str], command: Sequence[str], output: pytest.CaptureFixture[str]
) -> None:
    """Run `pykraft conformance broker` on the broker that `command` starts, and assert that `cases` pass."""
    chosen = [word for case in cases for word in ("--case", case)]
    # A loaded machine may need more than the default timeout.
    base_arguments = "conformance", "broker", "--strict", "--timeout", "60", "--json"
    code = main.main([*base_arguments, *chosen, *options, "--", *command])
    found = json.loads(output.readouterr().out)["cases"]
    assert [(each["id"], each["expected"], each["got"]) for each in found if each["verdict"] != "pass"] == []
    assert code == 0
    assert len(found) > len(cases)


@pytest.mark.nightly
def test_kafkas_kraft_broker_passes_the_conformance_cases(
    command: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    passes(CASES, ["--release", VERSION], command, capsys)


def test_kafkas_zookeeper_mode_broker_passes_the_conformance_cases(
    lab: Lab, command: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    passes(ZK_CASES, ["--release", VERSION, "--mode", "zk", "--zookeeper", lab.zookeeper().address], command, capsys)


@pytest.mark.nightly
def test_the_conformance_suite_detects_the_release_of_a_zookeeper_mode_broker(lab, command, capsys):
    options = "--mode", "zk", "--zookeeper", lab.zookeeper().address, "--case", "Z-REG-01", "--json"
    assert main.main(["conformance", "broker", *options, "--", *command]) == 0
    assert json.loads(capsys.readouterr().out)["target"]["version"] == "3.9"


@pytest.mark.nightly
def test_kafkas_zookeeper_mode_broker_passes_with_other_topic_defaults(lab, command, capsys):
    overrides = [word for setting in OTHER_TOPIC_DEFAULTS for word in ("--override", setting)]
    options = ["--release", VERSION, "--mode", "zk", "--zookeeper", lab.zookeeper().address]
    passes(ZK_CASES, options, [*command, *overrides], capsys)
