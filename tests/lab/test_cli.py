"""`pykraft lab`: starting and stopping clusters, refusing invalid arguments, and finding jars."""

import json
import os
import sys
from pathlib import Path

import pytest

from pykraft.cli.main import main
from pykraft.lab import jars, releases, state
from pykraft.lab.cluster import Lab, Node
from pykraft.lab.errors import LabError
from pykraft.lab.guard import start_time
from pykraft.lab.process import Process
from pykraft.rehearsal.lab_migrate.lab_migration import Settings
from tests.lab.helpers import fake_release


def run(*arguments: str) -> int:
    return main(["lab", *arguments])


def runs(pid: int) -> bool:
    return start_time(pid) is not None


def start_sleepers(lab: Lab, *_: object) -> None:
    """Start sleeping processes that stand in for ZooKeeper, two brokers and a controller."""
    for name in ("zookeeper", "broker-0", "controller-3000", "broker-1"):
        sleeper = Process(name, [sys.executable, "-c", "import time; time.sleep(600)"], lab.folder / name)
        lab.nodes[name] = Node(sleeper.start(), 1, lab.folder / name)


@pytest.mark.integration
def test_up_prints_how_to_connect(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pykraft.cli.lab.prepare_all", lambda *_, **__: None)
    monkeypatch.setattr("pykraft.lab.up.start_kraft_cluster", start_sleepers)
    assert run("up", "--data", str(tmp_path / "json"), "--json") == 0
    printed = json.loads(capsys.readouterr().out)
    assert run("down", "--data", printed["folder"]) == 0
    assert printed["bootstrap.servers"] == "127.0.0.1:1,127.0.0.1:1"
    assert [node["name"] for node in printed["nodes"]] == ["zookeeper", "broker-0", "controller-3000", "broker-1"]
    assert not any(runs(node["pid"]) for node in printed["nodes"])
    capsys.readouterr()
    assert run("up", "--data", str(tmp_path / "text")) == 0
    first, *nodes, last = capsys.readouterr().out.splitlines()
    assert run("down", "--data", str(tmp_path / "text")) == 0
    assert first == "bootstrap.servers=127.0.0.1:1,127.0.0.1:1"
    assert nodes[1].split()[:2] == ["broker-0", "pid"]
    assert last == f"to stop the cluster: pykraft lab down --data {tmp_path / 'text'}"


@pytest.mark.integration
@pytest.mark.parametrize("end", ["stop", "kill", None])
def test_one_node_can_be_ended_and_restarted_with_its_data(tmp_path, capsys, end):
    def pids():
        return {each["name"]: each["pid"] for each in json.loads((tmp_path / "lab.json").read_text())["processes"]}

    with Lab(tmp_path) as lab:
        node = lab.pykraft(3001)
        name, address, cluster_id = node.name, node.address, node.cluster_id
        start_sleepers(lab)
        state.leave_running(lab)
    before, data = pids(), ("--data", str(tmp_path))
    try:
        if end is not None:
            assert run(end, name, *data) == 0
            assert [each for each, pid in before.items() if not runs(pid)] == [name]
        capsys.readouterr()
        assert run("restart", name, *data, "--json") == 0
        assert json.loads(capsys.readouterr().out) == {"started": name, "address": address}
        after = pids()
        assert (runs(before[name]), all(map(runs, after.values()))) == (False, True)
        assert (tmp_path / name / f"{name}.events").read_text().count(f'"{cluster_id}"') >= 2
        assert run("kill", "broker-7", *data) == 2
        assert "broker-0" in capsys.readouterr().err
    finally:
        assert run("down", *data) == 0
    assert not any(map(runs, after.values()))


@pytest.mark.integration
def test_up_passes_the_fault_plan_to_the_controller(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def start_no_broker(lab: Lab, broker: int, *_: object, **__: object) -> Node:
        return Node(Process(f"broker-{broker}", ["true"], lab.folder), 1, lab.folder)

    monkeypatch.setattr("pykraft.cli.lab.prepare_all", lambda *_, **__: None)
    monkeypatch.setattr(Lab, "kraft_broker", start_no_broker)
    monkeypatch.setattr(Process, "wait_port", lambda *_: None)
    monkeypatch.chdir(tmp_path)
    Path("plan.toml").write_text("[[on]]\napi = 'Fetch'\ndrop = true")
    options = ("up", "--data", str(tmp_path / "lab"), "--faults", "plan.toml", "--control", "127.0.0.1:0")
    assert run(*options, "--json") == 0
    printed = json.loads(capsys.readouterr().out)
    try:
        assert main(["faults", "list", "--control", printed["control"]]) == 0
        assert capsys.readouterr().out == "1    on('Fetch', drop=True): applied to 0 of 0, holds 0\n"
    finally:
        assert run("down", "--data", printed["folder"]) == 0
    assert run(*options, "--controllers", "kafka") == 2
    assert "--faults and --control need a single pykraft controller" in capsys.readouterr().err


@pytest.mark.integration
def test_lab_down_stops_all_processes_of_a_running_lab(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with Lab(tmp_path) as lab:
        start_sleepers(lab)
        pids = [node.process.pid for node in lab.nodes.values()]
        state.leave_running(lab)
    assert all(runs(pid) for pid in pids)
    assert run("down", "--data", str(tmp_path)) == 0
    assert capsys.readouterr().out == "stopped: broker-0, broker-1, controller-3000, zookeeper\n"
    assert not any(runs(pid) for pid in pids)
    assert run("down", "--data", str(tmp_path)) == 2


def test_a_data_directory_that_is_not_empty_is_refused(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pykraft.cli.lab.prepare_all", lambda *_, **__: None)
    (tmp_path / "something").touch()
    assert run("migrate", "--data", str(tmp_path)) == 2
    assert "is not empty" in capsys.readouterr().err


def test_releases_that_cannot_be_migrated_are_refused(capsys: pytest.CaptureFixture[str]) -> None:
    assert run("migrate", "--release", "3.9.1,4.0.2") == 2
    known = "3.4, 3.5, 3.6, 3.7, 3.8, 3.9"
    assert f"Kafka 4.0.2 cannot be migrated: use one of {known}" in capsys.readouterr().err
    assert run("migrate", "--release", "3.5.2", "--controllers", "kafka") == 2
    assert "cannot migrate to Apache Kafka 3.5.2 controllers: use 3.6" in capsys.readouterr().err
    assert run("migrate", "--release", "3.6.2,3.8.1,3.9.1", "--brokers", "2") == 2
    assert "3 releases need at least 3 brokers, not 2" in capsys.readouterr().err
    for command, text in (("migrate", "3.6.2;3.8.1"), ("migrate", "3.3.2"), ("up", "3.3"), ("up", "4.5.0")):
        with pytest.raises(SystemExit):
            run(command, "--release", text)
        assert f"unknown release {text!r}: use one of 3.4, 3.5" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("text", "version"),
    [("4.4", "4.4.0"), ("4.4.0", "4.4.0"), ("4.4-IV2", "4.4.0"), ("3.9", "3.9.1"), ("3.9.2", "3.9.2")],
)
def test_a_release_name_resolves_to_a_patch_release(text: str, version: str) -> None:
    assert jars.patch_release(text) == version


def test_a_mixed_cluster_gets_the_metadata_version_of_its_oldest_release() -> None:
    settings = Settings(("3.9.1", "3.6.2", "3.8.1"), brokers=4)
    assert [settings.version_of(broker) for broker in range(4)] == ["3.9.1", "3.6.2", "3.8.1", "3.9.1"]
    assert (settings.metadata_version, settings.newest) == ("3.6-IV2", "3.9.1")
    assert settings.has_tokens


def test_features_that_a_release_cannot_migrate_are_listed_as_left_out() -> None:
    assert not Settings(("3.5.2",)).has_tokens
    assert Settings(("3.6.2",)).has_tokens
    assert releases.left_out(["3.9.1", "3.4.1"]).keys() == {"ACLs", "SCRAM users", "delegation tokens"}
    assert releases.left_out(["3.5.2"]).keys() == {"delegation tokens"}
    assert releases.left_out(["3.6.2"]) == {}


def test_lab_down_stops_the_remaining_processes_if_one_has_already_exited(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Lab(tmp_path, "3.9.1") as lab:
        start_sleepers(lab)
        pids = {name: node.process.pid for name, node in lab.nodes.items()}
        state.leave_running(lab)
    kill = os.kill

    def kill_late(pid: int, number: int) -> None:
        kill(pid, number)
        if pid == pids["broker-0"]:
            raise ProcessLookupError

    monkeypatch.setattr("os.kill", kill_late)
    assert len(state.end(tmp_path)) == len(pids)
    assert not any(runs(pid) for name, pid in pids.items() if name != "broker-0")


@pytest.mark.parametrize("number", ["0", "x"])
def test_a_broker_count_must_be_a_positive_integer(number: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as caught:
        run("migrate", "--brokers", number)
    assert caught.value.code == 2
    assert f"'{number}' is not a positive integer" in capsys.readouterr().err


def test_the_error_for_missing_jars_says_how_to_fetch_them(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYKRAFT_JARS", str(tmp_path))
    with pytest.raises(LabError, match=r"the jars of Kafka 3\.6\.2 are not in .*: fetch them with"):
        jars.class_path("3.6.2")
    fake_release(tmp_path / "3.6.2")
    assert jars.class_path("3.6.2") == f"{tmp_path}/3.6.2/libs/*"


@pytest.mark.parametrize(("command", "missing"), [("up", "java, mvn"), ("migrate", "java, javac, mvn")])
def test_one_error_lists_all_programs_that_are_missing_from_the_path(
    command, missing, tmp_path, monkeypatch, capsys
) -> None:
    monkeypatch.setenv("PYKRAFT_JARS", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.delenv("JAVA_HOME", raising=False)
    assert run(command) == 2
    assert capsys.readouterr().err == (
        f"pykraft lab: not found on the PATH: {missing}. Install JDK 17 and Maven, for example:"
        " apt-get install openjdk-17-jdk-headless maven."
        " Maven is not needed if PYKRAFT_KAFKA_HOME names the directory of an unpacked Kafka download\n"
    )
    assert not list(tmp_path.iterdir())


def test_lab_up_rejects_zookeeper_mode_for_kafka_4(capsys) -> None:
    assert run("up", "--mode", "zookeeper", "--release", "4.0") == 2
    assert "has no ZooKeeper mode" in capsys.readouterr().err


def test_lab_json_has_a_format_version(tmp_path: Path, capsys) -> None:
    path = state.leave_running(Lab(tmp_path, "3.9.1"))
    assert json.loads(path.read_text()) == {"format": 1, "version": "3.9.1", "processes": []}
    path.write_text('{"version": "3.9.1", "processes": []}')
    assert run("down", "--data", str(tmp_path), "--json") == 0
    assert json.loads(capsys.readouterr().out) == {"stopped": []}


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ('{"format": 2, "nodes": {}}', "has format version 2, and this pykraft reads up to version 1"),
        ('{"processes": [{"name": "broker-0", "pid": "x", "began": null}]}', "is corrupt"),
        ('{"processes": [', "is corrupt"),
        ("[]", "is corrupt"),
    ],
)
def test_an_unreadable_lab_json_is_rejected_and_kept(content: str, message: str, tmp_path: Path, capsys) -> None:
    (tmp_path / "lab.json").write_text(content)
    assert run("down", "--data", str(tmp_path)) == 2
    assert message in capsys.readouterr().err
    assert (tmp_path / "lab.json").read_text() == content


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("--topic orders", "add --mode zookeeper and --control"),
        ("--mode zk --no-like-kafka", "add --mode zookeeper and --control"),
        ("--mode zk --control 127.0.0.1:0 --controllers pykraft,kafka", "the controllers of a migration are alike"),
        ("--mode zk --control 127.0.0.1:0 --controllers kafka --like-kafka", "are for pykraft's controllers"),
        ("--mode zk --control 127.0.0.1:0 --controllers 4.0", "has no ZooKeeper support"),
    ],
)
def test_lab_up_refuses_what_a_migration_cannot_have_before_it_starts_anything(words, message, capsys) -> None:
    assert run("up", *words.split()) == 2
    assert message in capsys.readouterr().err
