"""`pykraft faults inject` starts named faults through the HTTP control interface."""

import json

import pytest

from pykraft.chaos.faults import FAULTS
from pykraft.cli.main import main
from pykraft.client.control import ControlRequestError, send
from pykraft.common.address import HostPort
from tests.support.command import started


def test_the_help_of_faults_inject_lists_every_fault(capsys):
    with pytest.raises(SystemExit):
        main(["faults", "inject", "--help"])
    text = capsys.readouterr().out
    assert [name for name in FAULTS if f"\n{name} (" not in text] == []


@pytest.mark.integration
def test_a_fault_can_be_injected_and_ended_from_the_command_line(capsys):
    words = ["cluster", "--brokers", "1", "--port", "0", "--control", "127.0.0.1:0", "--topic", "7", "--json"]
    with started(*words) as cluster:
        control = cluster.ready["control"]

        def faults(*words):
            code = main(["faults", *words, "--control", control, "--json"])
            return code, [json.loads(each) for each in capsys.readouterr().out.splitlines()]

        code, [slow] = faults("inject", "slow", "broker=leader", "topic=7", "delay_s=1")
        assert (code, slow["fault"], slow["brokers"], slow["ended_ms"]) == (0, 1, [1], None)
        assert faults("inject", "hold_fetches", "broker=1")[0] == faults("end", "1")[0] == 0
        assert [each["ended_ms"] is None for each in faults("injected")[1]] == [False, True]
        assert faults("end") == (0, [])
        assert all(each["ended_ms"] for each in faults("injected")[1])
        assert [faults(*each.split())[0] for each in ("inject slo", "inject slow broker=9", "end 9")] == [2, 2, 2]
        with pytest.raises(ControlRequestError, match="did you mean 'delay_s'"):
            send(HostPort.parse(control), "POST", "/inject/slow", {"broker": 1, "delay": 1})
        paths = send(HostPort.parse(control), "GET", "/openapi.json")["paths"]
        assert {f"/inject/{each}" for each in FAULTS} <= paths.keys()
