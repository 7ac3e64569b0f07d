"""`pykraft controller --control` and `pykraft faults` as two processes."""

import errno
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from pykraft.cli import main
from tests.support.command import started


@pytest.fixture
def control(tmp_path: Path) -> Iterator[list[str]]:
    """Run a controller whose HTTP control interface requires a token, and yield the options for connecting to it."""
    options = ["--listen", "127.0.0.1:0", "--data", str(tmp_path / "data"), "--control", "0.0.0.0:0"]
    with started("controller", *options) as command:
        ready = command.ready
        (tmp_path / "token").write_text(ready["control_token"] + "\n")
        yield ["--control", ready["control"], "--control-token", str(tmp_path / "token")]


@pytest.mark.integration
def test_rules_are_added_listed_and_cleared_from_the_command_line(
    control: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    def run(words: str) -> str:
        assert main.main(["faults", *words.split(), *control]) == 0
        return capsys.readouterr().out

    first = run("add on BrokerHeartbeat broker=2 client_id=7 error=NOT_CONTROLLER times=inf")
    shown = "on('BrokerHeartbeat', broker=2, client_id='7', error='NOT_CONTROLLER', times=None)"
    assert first == f"1    {shown}: applied to 0 of 0, holds 0\n"
    run("add on Fetch change.error_code=NOT_CONTROLLER change.responses.partitions.high_watermark=3")
    changed = "{'error_code': 'NOT_CONTROLLER', 'responses': {'partitions': {'high_watermark': 3}}}"
    assert run("list") == f"2    on('Fetch', change={changed}): applied to 0 of 0, holds 0\n{first}"
    assert run("remove 2") == ""
    assert [json.loads(line)["rule"] for line in run("list --json").splitlines()] == [1]
    assert run("clear") == run("list") == ""
    assert json.loads(run("events event=leader epoch=1 wait_s=10")) == {"event": "leader", "epoch": 1}
    assert run(f"events event=leader since={run('mark')}") == ""
    run("add on_disk append delay_s=0.001")
    assert "applied to 1 of" in run("wait 3 wait_s=30")
    assert run("check") == run("reset") == run("list") == ""


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("add onn Fetch", "'onn' is not a known kind of rule: did you mean 'on'?"),
        ("add on Fetch drop", "'drop' is not NAME=VALUE"),
        ("add on Fetch change=1 change.error_code=2", "change.error_code: change has a value already"),
        ("list", f"no control interface at 127.0.0.1:1: [Errno {errno.ECONNREFUSED}] Connection refused"),
    ],
)
def test_an_invalid_faults_command_exits_2_with_the_reason(
    words: str, message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.main(["faults", *words.split(), "--control", "127.0.0.1:1"]) == 2
    assert message in capsys.readouterr().err


@pytest.mark.integration
def test_importing_the_controller_loads_neither_the_fault_injection_package_nor_h11() -> None:
    code = (
        "import sys; import pykraft.cli.controller, pykraft.server.node;"
        "print([name for name in sys.modules if name == 'h11' or name.startswith('pykraft.faults')])"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout == "[]\n"
