"""The controller suite registers no broker in a cluster that others use, unless the user allows it."""

import json

import pytest
import trio

import pykraft.testing
from pykraft.cli import main
from pykraft.conformance.controller.target import BROKER_IDS, Controller, Settings

pytestmark = pytest.mark.integration


def run(c, *options):
    return main.main(["conformance", "controller", "--bootstrap-controller", c.address, "--case", "C-REG-01", *options])


def registered_by_the_suite(c):
    return [each for each in c.requests("BrokerRegistration") if each.message.broker_id in BROKER_IDS]


def leave_broker(c, *, is_fenced=False, **fields):
    """Register a broker and leave it behind, as a killed run does. `fields` replace attributes of the broker."""

    async def register():
        target = await Controller.find(Settings([c.address]))
        async with target.case():
            broker = await target.broker()
            for name, value in fields.items():
                setattr(broker, name, value)
            await (broker.register() if is_fenced else broker.serve())
            broker.epoch = -1  # The clean-up passes over a broker that has not registered.

    trio.run(register)
    assert [each.fenced for each in c.read(lambda image: list(image.brokers.values()))] == [is_fenced]


def test_a_cluster_with_running_brokers_is_refused_until_the_user_allows_it(capsys):
    with pykraft.testing.cluster() as c:
        assert run(c) == 2
        assert "--allow-brokers" in capsys.readouterr().err
        assert not registered_by_the_suite(c)
        assert run(c, "--allow-brokers", "--json") == 0
        assert "--allow-brokers" in json.loads(capsys.readouterr().out)["command"]
        assert registered_by_the_suite(c)
        assert run(c, "--bootstrap-server", c.bootstrap_servers) == 0


def test_running_brokers_are_noticed_although_the_suite_cannot_read_the_log(capsys):
    with pykraft.testing.cluster() as c:
        c.leader.on("Fetch", client_id="pykraft-conformance", close=True, times=None)
        assert run(c) == 2
        assert "--allow-brokers" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("broker", "exit_code"),
    [({}, 0), ({"id": 7, "is_fenced": True}, 0), ({"id": 7}, 2), ({"address": ("kafka-1", 9092)}, 2)],
    ids=["of a killed run", "fenced", "with a small id", "with a large id"],
)
def test_only_an_unfenced_broker_of_others_needs_the_flag(kraft_controller, broker, exit_code):
    leave_broker(kraft_controller, **broker)
    assert run(kraft_controller) == exit_code


def test_a_replay_registers_brokers_in_a_cluster_with_running_brokers_only_if_the_user_allows_it(tmp_path, capsys):
    path = str(tmp_path / "report.json")
    with pykraft.testing.cluster() as c:
        assert run(c, "--case", "C-AV-01", "--allow-brokers", "--report", path) == 0
        before = len(registered_by_the_suite(c))
        replay = ["conformance", "replay", path, "--case"]
        assert main.main([*replay, "C-REG-01"]) == 2
        assert "--allow-brokers" in capsys.readouterr().err
        assert main.main([*replay, "C-AV-01"]) != 2
        assert len(registered_by_the_suite(c)) == before
        assert main.main([*replay, "C-REG-01", "--allow-brokers"]) != 2
        assert len(registered_by_the_suite(c)) > before
