"""The runner of Kafka's system tests counts only real passes, and refuses to run without isolation."""

import json
import subprocess
import sys

import pytest

from pykraft.lab.errors import LabError
from tests.support.results import FAILED, PASSED, Result
from tests.with_kafka.system import __main__ as command
from tests.with_kafka.system import evidence, isolation, runner, selection
from tests.with_kafka.system.hosts import CONTROLLER_LOGS, DRIVER

PYKRAFT, KAFKA = evidence.CONTROLLER_MARKS.values()


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


@pytest.mark.parametrize(
    ("statuses", "logs", "passes"),
    [
        (["PASS"], [PYKRAFT, PYKRAFT], True),
        (["PASS"], [PYKRAFT, KAFKA], False),
        (["PASS"], [PYKRAFT + KAFKA], False),
        (["PASS"], [""], False),
        (["PASS"], [], False),
        (["FAIL"], [PYKRAFT], False),
        (["IGNORE"], [PYKRAFT], False),
        ([], [PYKRAFT], False),
    ],
)
def test_a_test_passes_only_if_ducktape_passes_it_and_every_controller_ran_pykraft(tmp_path, statuses, logs, passes):
    report = {"results": [{"test_status": status, "summary": ""} for status in statuses]}
    write(tmp_path / DRIVER / "mnt/2024-01-01--001/report.json", json.dumps(report))
    write(tmp_path / "sandbox.log", "")
    for number, text in enumerate(logs):
        write(tmp_path / f"worker{number}" / CONTROLLER_LOGS / "1.log", text)
    assert (evidence.failure(tmp_path, "pykraft") is None) is passes


def test_the_reason_for_a_failed_system_test_has_the_exception_but_no_stack_trace(tmp_path):
    summary = "RuntimeError('no qdisc')\nTraceback (most recent call last):\n\tat java.lang.Thread.run\n"
    report = {"results": [{"test_status": "FAIL", "summary": summary}]}
    write(tmp_path / DRIVER / "mnt/2024-01-01--001/report.json", json.dumps(report))
    assert evidence.failure(tmp_path, "pykraft") == "FAIL: RuntimeError('no qdisc')"


@pytest.fixture
def outcomes(tmp_path, monkeypatch):
    """The outcomes that the tests "a", "b" and "c" will have. A test that is missing here is interrupted."""
    planned = {}

    def run(name, controller, progress):
        if name not in planned:
            raise KeyboardInterrupt
        return Result(controller, name, planned.pop(name), 0, 1)

    write(tmp_path / "tests/kafkatest/__init__.py", "__version__ = '3.9.0.dev0'")
    monkeypatch.delenv("PYKRAFT_OPTS", raising=False)
    monkeypatch.setattr(sys, "argv", ["system", str(tmp_path)])
    monkeypatch.setattr(command.signal, "signal", lambda *_: None)
    monkeypatch.setattr(command, "RESULTS", tmp_path / "results")
    monkeypatch.setattr(selection, "rows", lambda: dict.fromkeys("abc"))
    monkeypatch.setattr(runner, "WORK", tmp_path)
    monkeypatch.setattr(runner, "install", lambda *_: None)
    monkeypatch.setattr(runner, "run", run)
    return planned


def test_an_interrupted_run_continues_with_the_tests_that_have_not_passed(outcomes, monkeypatch):
    monkeypatch.setattr(runner, "check_machine", lambda: None)
    outcomes.update(a=PASSED, b=FAILED)
    assert command.main() == 130
    outcomes.update(b=PASSED, c=FAILED)
    assert command.main() == 1
    outcomes.update(c=PASSED)
    assert command.main() == 0
    assert outcomes == {}


def test_the_runner_exits_2_without_running_tests_if_namespaces_are_unavailable(outcomes, monkeypatch):
    monkeypatch.setattr(isolation, "DEBIAN_PACKAGES", {})
    monkeypatch.setattr(isolation, "READ_ONLY", ["false"])
    outcomes.update(a=PASSED)
    assert command.main() == 2
    assert outcomes == {"a": PASSED}


@pytest.mark.nightly
def test_a_sandboxed_host_has_no_routes_sees_no_outside_processes_and_cannot_write_the_checkout(tmp_path):
    try:
        runner.check_machine()
    except LabError as error:
        pytest.skip(str(error))
    write(tmp_path / "passwd", "")
    (tmp_path / "opt").mkdir()
    script = f"hostname; ip route; ps -e -o comm=; test -w '{runner.CHECKOUT}' || echo read-only; touch /mnt/own"
    imports = "import subprocess, tests.with_kafka.system.isolation as i"
    inside = f"{imports}; subprocess.run([*i.host('a'), 'sh', '-c', {script!r}])"
    sandbox = [*isolation.sandbox(tmp_path, tmp_path / "opt"), sys.executable, "-c", inside]
    printed = subprocess.check_output(sandbox, cwd=runner.CHECKOUT, text=True)
    assert printed.split() == ["a", "bwrap", "sh", "ps", "read-only"]
    assert (tmp_path / "a/mnt/own").exists()
