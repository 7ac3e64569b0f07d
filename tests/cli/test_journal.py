"""Tests the output and exit codes of `pykraft journal` and `pykraft record`."""

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import pytest

import pykraft.testing
from pykraft.broker.broker import SimulatedBroker, running
from pykraft.cli.main import main
from tests.support.command import started
from tests.support.waiting import until
from tests.toolkit.log.samples import DATA

TIMEOUT_S: Final = 30


@contextmanager
def process(*words: str) -> Iterator[dict[str, Any]]:
    """Run a pykraft command for the duration of the block, and yield its `ready` event."""
    with started(*words) as command:
        yield command.ready


def live(controller: pykraft.testing.Controller, address: str) -> None:
    """Run a simulated broker that reaches the controller through `address`, from its start to its shutdown.

    The controlled shutdown ends with a response. A broker that is only cancelled may leave a heartbeat without one.
    """
    host, _, port = address.rpartition(":")
    broker = SimulatedBroker(2, controller.cluster_id, (host, int(port)), fetches=False)
    with running([broker]):
        broker.wait_unfenced(TIMEOUT_S)
        broker.shut_down(TIMEOUT_S)


@pytest.fixture(scope="module")
def journal(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A journal of a broker's startup and shutdown, written by `pykraft record`."""
    path = tmp_path_factory.mktemp("record") / "journal"
    with (
        pykraft.testing.controller() as controller,
        process(
            "record", "--json", "--listen", "127.0.0.1:0", "--to", controller.address, "--journal", str(path)
        ) as ready,
    ):
        [route] = ready["routes"]
        assert route["to"] == controller.address
        live(controller, route["listen"])
    return path


def lines(capsys: pytest.CaptureFixture[str], *words: str, code: int = 0) -> list[str]:
    """Run a command, check its exit code, and return the lines of its stdout."""
    assert main(list(words)) == code
    return capsys.readouterr().out.splitlines()


@pytest.mark.integration
def test_a_controller_writes_requests_to_its_journal(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = tmp_path / "journal"
    with process("controller", "--listen", "127.0.0.1:0", "--data", str(tmp_path), "--journal", str(path)) as ready:
        host, _, port = ready["listener"].rpartition(":")
        broker = SimulatedBroker(2, ready["cluster_id"], (host, int(port)), fetches=False)
        with running([broker]):
            until(lambda: broker.epoch >= 0, "the broker is registered", deadline_s=TIMEOUT_S)
    [line] = lines(capsys, "journal", "show", "--api", "BrokerRegistration", str(path))
    assert " broker 2   → BrokerRegistration v4: ok, " in line
    assert f", records {broker.epoch}" in line


@pytest.mark.integration
def test_record_applies_fault_rules_to_proxied_requests(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    plan, path = tmp_path / "plan.toml", tmp_path / "journal"
    plan.write_text("[[on]]\napi = 'BrokerRegistration'\nerror = 'NOT_CONTROLLER'\n")
    with pykraft.testing.controller() as controller:
        words = ("--json", "--faults", str(plan), "--journal", str(path))
        with process("record", "--listen", "127.0.0.1:0", "--to", controller.address, *words) as ready:
            live(controller, ready["routes"][0]["listen"])
    refused, accepted = lines(capsys, "journal", "show", "--api", "BrokerRegistration", str(path))
    assert ": NOT_CONTROLLER, " in refused
    assert refused.endswith("on('BrokerRegistration', error='NOT_CONTROLLER')")
    assert ": ok, " in accepted


@pytest.mark.integration
def test_show_prints_and_filters_requests(journal: Path, capsys: pytest.CaptureFixture[str]) -> None:
    everything = lines(capsys, "journal", "show", str(journal))
    assert [line.split()[4] for line in everything[:3]] == ["ApiVersions", "BrokerRegistration", "BrokerHeartbeat"]
    some = lines(capsys, "journal", "show", "--json", "--api", "brokerregistration", "--broker", "2", str(journal))
    [found] = [json.loads(line) for line in some]
    assert (found["direction"], found["errors"]) == ("in", [])
    assert found["request"]["brokerId"] == 2
    assert found["response"]["brokerEpoch"] > 0
    assert not lines(capsys, "journal", "show", "--error", "any", "--broker", "2", str(journal))
    assert not lines(capsys, "journal", "show", "--until", found["time"], "--from", found["time"], str(journal), code=2)


def test_stats_counts_requests_by_broker_and_api(journal: Path, capsys: pytest.CaptureFixture[str]) -> None:
    _, *rows = lines(capsys, "journal", "stats", str(journal))
    assert rows[0].split()[:4] == ["broker", "2", "→", "ApiVersions"]
    counted = [json.loads(line) for line in lines(capsys, "journal", "stats", "--json", str(journal))]
    assert {each["api"]: each["requests"] for each in counted}["BrokerRegistration"] == 1


def test_diff_exits_1_only_if_the_journals_differ(journal: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert not lines(capsys, "journal", "diff", str(journal), str(journal))
    empty = journal.with_name("empty")
    empty.write_bytes(journal.read_bytes().splitlines(keepends=True)[0])
    found = lines(capsys, "journal", "diff", str(journal), str(empty), code=1)
    assert found[1] == f"  only in {journal}"


@pytest.mark.integration
def test_replay_changes_a_cluster_with_brokers_only_on_request(journal: Path) -> None:
    with pykraft.testing.cluster(1) as c:
        command = ["journal", "replay", "--to", c.leader.address, str(journal)]
        before = len(c.requests("BrokerRegistration"))
        assert (main(command), len(c.requests("BrokerRegistration"))) == (2, before)
        assert main([*command, "--allow-brokers"]) != 2
        assert len(c.requests("BrokerRegistration")) > before


def test_replay_reports_responses_that_differ_from_the_journal(
    journal: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with pykraft.testing.controller() as controller:
        *_, last = lines(capsys, "journal", "replay", "--to", controller.address, str(journal))
        assert last.endswith(" requests sent, 0 responses differ")
    with pykraft.testing.controller(release="3.7", node_id=3) as controller:
        printed = lines(capsys, "journal", "replay", "--json", "--to", controller.address, str(journal), code=1)
        *found, summary = map(json.loads, printed)
        assert summary["different"] >= len(found) > 0
        assert found[0]["api"] == "ApiVersions"


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("journal show --api BrokerHartbeat x", "there is no API BrokerHartbeat: did you mean BrokerHeartbeat?"),
        ("journal show --error NOT_CONTROLER x", "there is no error NOT_CONTROLER: did you mean NOT_CONTROLLER?"),
        ("journal show --from noon x", "'noon' is not a time such as 2024-05-01T12:00:00Z"),
        ("journal show --until 1200 x", "a journal has no offsets of its own"),
        ("record --listen 127.0.0.1:0 --to nowhere", "'nowhere' is not HOST:PORT, such as 127.0.0.1:9093"),
        ("record --listen :0 --listen :0 --to a:1", "2 --listen for 1 --to: give one for each controller"),
        ("journal show /dev/null", "/dev/null is empty: a journal has at least one line"),
        ("journal replay --to 127.0.0.1:1 /dev/null", "/dev/null is empty"),
        ("journal replay --to 127.0.0.1:1 JOURNAL", "127.0.0.1"),
    ],
)
def test_invalid_arguments_exit_2_with_the_reason(words: str, message: str, capsys: pytest.CaptureFixture[str]) -> None:
    try:
        journal = Path(__file__).parents[1] / "data/stored/journal/1/controller.journal"
        code: object = main([str(journal) if word == "JOURNAL" else word for word in words.split()])
    except SystemExit as ended:
        code = ended.code
    assert code == 2
    assert message in capsys.readouterr().err


def test_journal_show_prints_errors_in_red_on_a_terminal_unless_no_color_is_set(capsys, monkeypatch):
    monkeypatch.setattr("pykraft.common.terminal.GuardedBytes.isatty", lambda _: True)
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.delenv("NO_COLOR", raising=False)
    command = ["journal", "show", "--api", "CreateTopics", str(DATA / "journal/kafka-3.9.1.journal")]
    assert main(command) == 0
    coloured = capsys.readouterr().out
    assert "\x1b[32mok\x1b[0m" in coloured
    assert "\x1b[31mTOPIC_ALREADY_EXISTS\x1b[0m" in coloured
    monkeypatch.setenv("NO_COLOR", "1")
    assert main(command) == 0
    assert capsys.readouterr().out == re.sub("\x1b\\[\\d+m", "", coloured)


def test_record_lends_a_login_only_at_a_named_host(tmp_path, capsys):
    (login := tmp_path / "client.properties").write_text("security.protocol=PLAINTEXT\n")
    assert main(["record", "--listen", ":0", "--to", "127.0.0.1:1", "--command-config", str(login)]) == 2
    assert "--listen without a host" in capsys.readouterr().err
