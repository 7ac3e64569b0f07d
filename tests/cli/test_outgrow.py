"""Tests `pykraft outgrow`, which hands a quorum over to new controllers, on running controllers."""

import json
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

from pykraft.cli.main import main
from pykraft.client import handover as outgrow
from pykraft.client.handover import ClusterFacts, Turn, next_step, read_facts
from pykraft.client.quorum import NodeRequestError
from pykraft.core.raft import voter_changes
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.broker_registration_request import Feature
from pykraft.testing import Controller, controller, serve_controller, simulated_brokers
from tests.security.sasl_listeners import ADMIN, sasl
from tests.server.client import connected, register
from tests.support.timeouts import ELECTION
from tests.support.waiting import async_until, until

CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
QUICK: dict[str, Any] = {"cluster_id": CLUSTER_ID, **ELECTION}


def join(node_id: int, known: Controller) -> Any:
    """Return a context manager for a controller that automatically joins the quorum of `known`."""
    servers: dict[str, Any] = {
        "controller_quorum_bootstrap_servers": known.address,
        "controller_quorum_auto_join_enable": True,
    }
    return controller(node_id=node_id, **QUICK, **servers)


@pytest.mark.integration
def test_outgrow_hands_the_quorum_over_to_new_controllers(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    # As Kafka's controllers before 4.2: they wait until somebody makes them voters.
    monkeypatch.setattr(voter_changes, "announcement", lambda *_, **__: None)
    with controller(node_id=1, **QUICK) as first:
        command = ["outgrow", "--bootstrap-controller", first.address, "--leaving", "1", "--controllers", "2"]
        assert main([*command, "--controllers", "0"]) == 2
        assert main([*command, "--execute"]) == 1
        output = capsys.readouterr().out
        assert "Start 2 more of Kafka's controllers" in output
        assert f"--cluster-id={CLUSTER_ID} --no-initial-controllers" in output
        with join(2, first) as second, join(3, first) as third:
            first.wait(lambda image: {2, 3} <= image.controllers.keys())
            assert main(command) == 1
            assert "add-controller" in capsys.readouterr().out
            has_no_leader = iter([False, True])  # as in the election after the leader was removed

            async def look(controllers: list[str], security: None) -> ClusterFacts:
                if next(has_no_leader, False):
                    raise NodeRequestError("no leader of the quorum was found")
                return await read_facts(controllers)

            monkeypatch.setattr(outgrow, "read_facts", look)
            assert main([*command, "--execute", "--json"]) == 0
            assert next(has_no_leader, None) is None
            done = json.loads(capsys.readouterr().out)
            assert (done["turn"], done["voters"], done["observers"]) == ("done", [2, 3], [1])
            (servers,) = done["commands"]
            assert servers == f"controller.quorum.bootstrap.servers={second.address},{third.address}"
            assert done["leader_id"] in (2, 3)
            assert "Keep controller 1 running until every broker has restarted" in done["next"]


@pytest.mark.integration
@pytest.mark.parametrize(
    ("code", "outcome"),
    [(ErrorCode.INVALID_REQUEST, "was rejected"), (ErrorCode.REQUEST_TIMED_OUT, "kept failing for 0.2 s")],
)
def test_outgrow_exits_1_with_the_reason_if_a_voter_cannot_be_added(monkeypatch, capsys, code, outcome) -> None:
    def reject(*_):
        raise voter_changes.VoterChangeError(code, "The reason.")

    monkeypatch.setattr(voter_changes, "announcement", lambda *_, **__: None)
    monkeypatch.setattr(voter_changes, "check_is_new", reject)
    monkeypatch.setattr(outgrow, "RETRY_TIMEOUT_S", 0.2)
    monkeypatch.setattr(outgrow, "POLL_INTERVAL_S", 0.05)
    with controller(node_id=1, **QUICK) as first, join(2, first):
        first.wait(lambda image: 2 in image.controllers)
        assert main(["outgrow", "--bootstrap-controller", first.address, "--leaving", "1", "--execute", "--json"]) == 1
    printed = capsys.readouterr()
    step = json.loads(printed.out)
    assert step["turn"] == "yours"
    assert step["next"].startswith(f"Adding controller 2 {outcome}: {code.name}: The reason. Fix")
    assert ("will be retried" in printed.err) == (code is ErrorCode.REQUEST_TIMED_OUT)


@pytest.mark.integration
@pytest.mark.parametrize(("leaving", "dead"), [({1, 2}, (5, 6)), ({1, 2, 3}, (5, 6))])
def test_outgrow_removes_no_voter_while_those_that_stay_lack_a_live_majority(monkeypatch, leaving, dead):
    monkeypatch.setattr(outgrow, "POLL_INTERVAL_S", 0.05)
    with controller(node_id=1, **QUICK) as first, ExitStack() as stack:
        ids = sorted({*leaving, 4, 5, 6})
        nodes = {each: stack.enter_context(join(each, first)) for each in ids[1:]}
        until(lambda: sorted(trio.run(read_facts, [first.address]).voters) == ids, "all are voters", deadline_s=60)
        for each in dead:
            nodes[each].kill()
        reports = []

        async def hand_over_until(is_over):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(
                    partial(outgrow.hand_over, [first.address], leaving, 3, execute=True, report=reports.append)
                )
                await async_until(is_over, deadline_s=60)
                nursery.cancel_scope.cancel()

        trio.run(hand_over_until, lambda: any(each.startswith("Controller 5, 6 is down") for each in reports))
        assert [each for each in reports if "remove" in each] == []
        nodes[5].start()
        trio.run(hand_over_until, lambda: any("remove" in each for each in reports))


def test_outgrow_asks_the_operator_to_upgrade_a_static_quorum_to_kraft_version_1() -> None:
    with controller(node_id=1, controller_quorum_voters="1@localhost:9093", **QUICK) as first:
        step = next_step(trio.run(read_facts, [first.address]), {1}, 3)
    assert step.turn is Turn.YOURS
    assert step.commands == (
        f"kafka-features.sh --bootstrap-controller {first.address} upgrade --feature kraft.version=1",
    )


def test_a_controller_without_describe_cluster_gets_the_advice_for_a_static_quorum(capsys):
    with controller(release="3.6", **QUICK) as old:
        main(["outgrow", "--bootstrap-controller", old.address, "--leaving", str(old.node_id)])
    assert "The quorum is static" in capsys.readouterr().out


async def test_a_broker_that_does_not_support_kraft_version_1_blocks_the_quorum_handover(nursery: trio.Nursery) -> None:
    node = await serve_controller(nursery)
    async with connected(node) as client:
        await register(client, node, 4)
        await register(client, node, 5, features=[Feature("metadata.version", 1, 21)])
    step = next_step(await read_facts([node.address]), {node.services.config.node_id}, 3)
    assert step.turn is Turn.YOURS
    assert step.text.startswith("Broker 5 does not support kraft.version 1")


def test_suggested_commands_include_command_config_on_a_sasl_cluster(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "client.properties"
    file.write_text("\n".join(f"{key}={value}" for key, value in ADMIN.items()))
    with controller(node_id=1, controller_quorum_voters="1@localhost:9093", **QUICK, **sasl()) as first:
        command = ["outgrow", "--bootstrap-controller", first.address, "--leaving", "1"]
        assert main([*command, "--command-config", str(file)]) == 1
        tool = f"kafka-features.sh --bootstrap-controller {first.address} --command-config {file} upgrade"
        assert tool in capsys.readouterr().out


@pytest.mark.integration
def test_outgrow_waits_for_a_new_controller_to_catch_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(voter_changes, "announcement", lambda *_, **__: None)
    monkeypatch.setattr(outgrow, "LAG_MAX", -1)
    with controller(node_id=1, **QUICK) as first, join(2, first):
        first.wait(lambda image: 2 in image.controllers)
        step = next_step(trio.run(read_facts, [first.address]), {1}, 3)
    assert step.turn is Turn.WAIT
    assert step.text.startswith("Controller 2 is catching up")


def test_outgrow_waits_until_every_broker_fetches_from_the_new_leader() -> None:
    """The old controllers must stay until then, because a broker may need them to discover the new leader."""
    with controller(node_id=1, **QUICK) as first, simulated_brokers(first, 1):
        first.wait(lambda image: any(not broker.fenced for broker in image.brokers.values()))
        facts = trio.run(read_facts, [first.address])
        assert next_step(facts, {9}, 1).turn is Turn.DONE
        facts.quorum.leader_id = 9  # removed, and still leading for a moment
        assert next_step(facts, {9}, 1).turn is Turn.WAIT
        facts.quorum.leader_id = 1
        facts.quorum.observers = []
        step = next_step(facts, {9}, 1)
    assert step.turn is Turn.WAIT
    assert "does not fetch from the new leader yet" in step.text


def test_a_handover_is_not_done_because_the_leaving_id_belongs_to_no_controller(capsys) -> None:
    with controller(node_id=1, **QUICK) as first:
        command = ["outgrow", "--bootstrap-controller", first.address, "--controllers", "1", "--json"]
        assert main([*command, "--leaving", "11"]) == 1
    step = json.loads(capsys.readouterr().out)
    assert (step["turn"], "11" in step["next"]) == ("yours", True)
