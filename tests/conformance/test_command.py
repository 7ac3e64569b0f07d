"""Tests of the command `pykraft conformance`, run against pykraft's own controller and simulated broker."""

import json
import logging
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio

import pykraft.testing
from pykraft.cli import main
from pykraft.conformance.broker.process import CommandProcess
from pykraft.conformance.case import FailedError
from pykraft.conformance.controller.target import Controller
from pykraft.conformance.runner import UNREACHABLE
from pykraft.conformance.wire import WireConnection
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.broker_registration_response import BrokerRegistrationResponseData


@pytest.fixture(scope="module")
def controller() -> Iterator[pykraft.testing.Controller]:
    with pykraft.testing.controller() as c:
        yield c


def conformance(*arguments: str) -> int:
    return main.main(["conformance", *arguments])


def accept(_: object, response: BrokerRegistrationResponseData) -> None:
    response.error_code = ErrorCode.NONE


@pytest.mark.integration
def test_the_command_exits_0_for_a_pass_1_for_a_failure_and_2_for_an_error(
    controller: pykraft.testing.Controller, capsys: pytest.CaptureFixture[str]
) -> None:
    command_line = "controller", "--bootstrap-controller", controller.address, "--case"
    assert conformance(*command_line, "C-REG") == 0
    rule = controller.on("BrokerRegistration", times=None, change=accept)
    assert conformance(*command_line, "C-REG-07") == 1
    rule.remove()
    assert conformance(*command_line, "C-RGE-07") == 2
    assert "did you mean C-REG-07?" in capsys.readouterr().err
    assert conformance("controller", "--bootstrap-controller", "127.0.0.1:1") == 2
    assert conformance(*command_line, "C-REG", "--rewrite-known") == 2


@pytest.mark.integration
def test_the_controller_suite_refuses_a_broker_address_before_running_any_case(controller, capsys):
    with pykraft.testing.cluster(brokers=1) as cluster:
        broker = cluster.bootstrap_servers
        for addresses in broker, f"{controller.address},{broker}":
            assert conformance("controller", "--bootstrap-controller", addresses) == 2
            out, err = capsys.readouterr()
            assert f"pykraft conformance endpoint --bootstrap-server {broker}" in err
            assert "C-FRM" not in out + err


@pytest.mark.integration
def test_failover_is_reported_as_undecided_if_no_election_could_be_forced(controller, capsys):
    words = "--bootstrap-controller", controller.address, "--disruptive", "--case", "C-TIM-05", "--json"
    assert conformance("controller", *words) == 2
    [ability] = json.loads(capsys.readouterr().out)["abilities"]
    assert ability["works"] is None
    assert "--restart-command" in ability["reason"]


def test_conformance_replay_resends_a_cases_recorded_requests_and_reports_changed_responses(
    controller: pykraft.testing.Controller, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = str(tmp_path / "report.json")
    command_line = "controller", "--bootstrap-controller", controller.address, "--report", path, "--case"
    assert conformance(*command_line, "C-REG-07") == 0
    capsys.readouterr()
    assert conformance("replay", path, "--case", "C-REG-07") == 0
    (case,) = json.loads(Path(path).read_text())["cases"]
    assert capsys.readouterr().out.count("as before") == sum(frame["to"] == "target" for frame in case["wire"]) > 5
    controller.on("BrokerHeartbeat", nth=2, error="NOT_CONTROLLER")
    assert conformance("replay", path, "--case", "C-REG-07", "--json") == 1
    responses = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert [each["request"] for each in responses if each["differences"]] == ["BrokerHeartbeat v1"]
    assert conformance("replay", path, "--case", "C-REG-99") == 2


@pytest.mark.integration
@pytest.mark.expiry
def test_replaying_a_session_expiry_case_reproduces_the_recorded_responses(tmp_path: Path) -> None:
    path = str(tmp_path / "report.json")
    with pykraft.testing.controller(broker_session_timeout_ms=3000) as controller:
        command_line = "controller", "--bootstrap-controller", controller.address, "--report", path
        assert conformance(*command_line, "--case", "C-TIM-01") == 0
        (case,) = json.loads(Path(path).read_text())["cases"]
        assert conformance("replay", path, "--case", "C-TIM-01") == (2 if case.get("wire_is_cut") else 0)


def test_replaying_a_truncated_recording_removes_the_topics_and_brokers_that_it_created(
    controller: pykraft.testing.Controller, tmp_path: Path
) -> None:
    path = tmp_path / "report.json"
    command_line = "controller", "--bootstrap-controller", controller.address, "--report", str(path)
    assert conformance(*command_line, "--case", "C-TOP-14") == 0
    report = json.loads(path.read_text())
    wire = report["cases"][0]["wire"]
    del wire[[frame.get("api") for frame in wire].index("DeleteTopics") :]
    path.write_text(json.dumps(report))
    before = controller.read(lambda image: {*image.brokers, *image.topics_by_name})
    conformance("replay", str(path), "--case", "C-TOP-14")
    assert controller.read(lambda image: {*image.brokers, *image.topics_by_name}) == before


def test_the_matrix_command_renders_reports_as_a_table_html_or_json(
    controller: pykraft.testing.Controller, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = str(tmp_path / "mine.json")
    command_line = "controller", "--bootstrap-controller", controller.address
    assert conformance(*command_line, "--report", path, "--case", "C-REG-01") == 0
    capsys.readouterr()
    assert conformance("matrix", path) == 0
    assert capsys.readouterr().out.startswith("| | mine |\n")
    assert conformance("matrix", path, "--html", str(tmp_path / "pages")) == 0
    assert (tmp_path / "pages" / "C-REG-01.html").exists()
    capsys.readouterr()
    assert conformance("matrix", path, "--json") == 0
    assert json.loads(capsys.readouterr().out)["verdicts"] == {"mine": "pass"}
    assert conformance("matrix", path, path) == 2


@pytest.mark.integration
def test_the_broker_suite_starts_the_given_command_and_runs_its_cases_against_that_process(
    capsys: pytest.CaptureFixture[str],
) -> None:
    program = str(Path(__file__).with_name("broker_process.py"))
    command = "--", sys.executable, program, "{properties}"
    cases = "--case", "B-REG-01", "--case", "B-SHD-03", "--case", "B-FET-01"
    assert conformance("broker", *cases, "--release", "3.9", "--json", *command) == 0
    report = json.loads(capsys.readouterr().out)
    assert report["target"] | {"address": "", "cluster_id": ""} == {
        "kind": "broker",
        "node_id": 101,
        "address": "",
        "cluster_id": "",
        "name": "kafka",
        "version": "3.9",
        "metadata_version": 21,
        "api_versions": {},
    }
    assert [each["id"] for each in report["cases"]] == ["B-REG-01", "B-FET-01", "B-SHD-03"]
    assert "BrokerRegistration" in {each.get("api") for each in report["cases"][0]["wire"]}


@pytest.mark.integration
def test_a_simulated_broker_that_tries_another_controller_keeps_the_leader_epoch() -> None:
    program = str(Path(__file__).with_name("broker_process.py"))
    assert conformance("broker", "--case", "B-LDR-02", "--", sys.executable, program, "{properties}") == 0


@pytest.mark.integration
def test_a_broker_that_does_not_start_exits_2_with_the_end_of_its_log(capsys: pytest.CaptureFixture[str]) -> None:
    assert conformance("broker", "--", sys.executable, "-c", "raise SystemExit('no {properties}')") == 2
    message = capsys.readouterr().err
    assert "expected BrokerRegistration" in message
    assert "server.properties" in message.partition("expected")[2], "the end of its log"
    assert conformance("broker", "--", "false") == 2
    assert "{properties}" in capsys.readouterr().err
    assert conformance("broker", "--attach", "--", "{properties}") == 2


def test_a_broker_command_without_a_placeholder_is_told_apart_from_a_missing_command(capsys):
    assert conformance("broker", "--", "./start-broker", "broker.toml") == 2
    message = capsys.readouterr().err
    assert all(each in message for each in ("./start-broker", "{properties}", "{voters}", "{cluster_id}"))
    assert conformance("broker") == 2
    assert "{voters}" not in capsys.readouterr().err


@pytest.mark.integration
def test_a_broker_command_that_cannot_be_executed_exits_2_with_the_os_error(tmp_path, capsys):
    assert conformance("broker", "--", str(tmp_path / "mybroker"), "{properties}") == 2
    assert "No such file or directory" in capsys.readouterr().err
    (tmp_path / "mybroker").touch()
    assert conformance("broker", "--", str(tmp_path / "mybroker"), "{properties}") == 2
    assert "Permission denied" in capsys.readouterr().err


def test_output_is_coloured_only_on_a_terminal(controller, capsys, monkeypatch):
    command_line = "controller", "--bootstrap-controller", controller.address, "--case", "C-REG-01"
    conformance(*command_line)
    assert "\x1b" not in capsys.readouterr().out
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.delenv("NO_COLOR", raising=False)
    monkeypatch.setattr(sys.stdout.buffer, "isatty", lambda: True)
    conformance(*command_line)
    assert "\x1b[32m1 passed" in capsys.readouterr().out


@pytest.mark.parametrize("value", ["-1", "nan", "inf", "soon"])
def test_the_timeout_flag_rejects_negative_infinite_and_non_numeric_values(value, capsys):
    with pytest.raises(SystemExit, match="2"):
        main.parse(["conformance", "broker", f"--timeout={value}"])
    assert "argument --timeout" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("cases", "code"),
    [
        (["C-MIG"], 2),
        (["C-TIM-05", "C-MIG-53"], 2),
        (["C-TIM-05", "C-REG-01"], 2),
        (["C-MIG", "C-REG-01"], 2),
        (["C-REG", "C-REG-01"], 0),
    ],
)
def test_a_run_does_not_pass_if_it_skips_all_that_one_case_option_selects(controller, capsys, cases, code):
    chosen = [word for each in cases for word in ("--case", each)]
    assert conformance("controller", "--bootstrap-controller", controller.address, "--json", *chosen) == code
    assert json.loads(capsys.readouterr().out)["summary"]["skip"]


@pytest.mark.integration
def test_a_controller_crash_in_the_last_case_fails_the_run_even_if_that_case_is_a_known_failure(
    tmp_path, monkeypatch, capsys
):
    (known := tmp_path / "known.txt").write_text("C-REG-01  # a wrong epoch\n")
    send = Controller.send

    async def end_and_send(self, request, *arguments, **options):
        if request.API_KEY == ApiKey.BROKER_REGISTRATION:
            await self.connect()
            await trio.to_thread.run_sync(target.stop)
            raise FailedError("a response", "a closed connection", "connection")
        return await send(self, request, *arguments, **options)

    monkeypatch.setattr(Controller, "send", end_and_send)
    with pykraft.testing.controller() as target:
        words = "--bootstrap-controller", target.address, "--case", "C-REG-01", "--timeout", "1", "--json"
        assert conformance("controller", *words, "--known-failures", str(known), "--rewrite-known") == 1
    assert json.loads(capsys.readouterr().out)["causes"][0]["title"].startswith(UNREACHABLE)
    assert "C-REG-01  # a wrong epoch" in known.read_text()


@pytest.mark.integration
@pytest.mark.parametrize("api", [ApiKey.FETCH, ApiKey.CREATE_TOPICS], ids=api_name)
def test_a_crash_before_the_first_case_is_blamed_on_its_request_and_not_on_that_case(api, monkeypatch, capsys):
    send = WireConnection.send

    async def end_and_send(self, request, *arguments, **options):
        if api == request.API_KEY:
            await trio.to_thread.run_sync(target.stop)
        return await send(self, request, *arguments, **options)

    monkeypatch.setattr(WireConnection, "send", end_and_send)
    with pykraft.testing.controller() as target:
        words = "--bootstrap-controller", target.address, "--case", "C-AV-01", "--case", "C-TOP-01", "--timeout", "2"
        assert conformance("controller", *words, "--json") == 1
    report = json.loads(capsys.readouterr().out)
    (cause,) = report["causes"]
    assert cause["title"].startswith(UNREACHABLE)
    assert (api_name(api) in cause["title"], "C-AV-01" in cause["title"]) == (True, False)
    assert not any("UnregisterBroker" in note for note in report["notes"])


def test_conformance_list_shows_every_flag_that_a_case_requires(capsys):
    assert conformance("list", "--json") == 0
    cases = {each["id"]: each for each in map(json.loads, capsys.readouterr().out.splitlines())}
    assert (cases["C-MIG-53"]["option"], cases["C-MIG-53"]["options"]) == (
        "--zookeeper",
        ["--zookeeper", "--disruptive"],
    )
    assert cases["C-REG-01"]["options"] == []


def test_conformance_replay_of_truncated_traffic_finds_no_difference_and_does_not_pass(controller, tmp_path, capsys):
    path = tmp_path / "report.json"
    command_line = "controller", "--bootstrap-controller", controller.address, "--report", str(path)
    assert conformance(*command_line, "--case", "C-TOP-08") == 0
    report = json.loads(path.read_text())
    (case,) = report["cases"]
    assert case["wire_is_cut"]
    del case["wire"][[frame.get("api") for frame in case["wire"]].index("CreateTopics") + 1 :]
    path.write_text(json.dumps(report))
    assert conformance("replay", str(path), "--case", "C-TOP-08") == 2
    assert "as before" in capsys.readouterr().out


@pytest.mark.parametrize("flag", ["--bootstrap-controller", "--bootstrap-server"])
@pytest.mark.parametrize("prefix", ["CONTROLLER://", "1@"])
def test_an_address_prefixed_with_a_listener_name_or_node_id_is_refused_with_advice(flag, prefix, capsys):
    with pytest.raises(SystemExit, match="2"):
        main.parse(["conformance", "controller", flag, f"{prefix}127.0.0.1:9093"])
    assert f"leave out {prefix}" in capsys.readouterr().err


@pytest.mark.integration
def test_the_broker_suite_prints_its_own_warnings_but_not_those_of_its_controller(tmp_path, monkeypatch, caplog):
    async def warn_and_start(process, values, start=CommandProcess.start):
        logging.getLogger("pykraft.server.refusals").warning("Broker 101 cannot join")
        await start(process, values)

    monkeypatch.setattr(CommandProcess, "start", warn_and_start)
    (known := tmp_path / "known.txt").write_text("B-HB\n")
    broker = sys.executable, str(Path(__file__).with_name("broker_process.py")), "{properties}"
    options = "--case", "B-REG-02", "--release", "3.9", "--known-failures", str(known)
    assert conformance("broker", *options, "--", *broker) == 0
    assert [each.name for each in caplog.records if each.levelno == logging.WARNING] == ["pykraft.conformance.known"]


@pytest.mark.integration
def test_a_case_option_that_does_not_apply_to_the_release_may_stand_beside_another():
    with pykraft.testing.controller(release="3.4") as c:
        words = "--bootstrap-controller", c.address, "--cluster-id", c.cluster_id, "--case", "C-DIR"
        assert conformance("controller", *words) == 2
        assert conformance("controller", *words, "--case", "C-REG-01") == 0
