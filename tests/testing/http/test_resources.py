"""The control interface of a running controller, as a program in another process uses it."""

from pathlib import Path
from typing import Any

import pytest
import trio

from pykraft.broker.broker import SimulatedBroker
from pykraft.client.control import ControlRequestError, send
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.server.http import HttpServer
from pykraft.server.settings import NodeSettings
from pykraft.testing.controllers.controller_handle import Controller
from pykraft.testing.http.serve import ControlSettings, serve_handle
from pykraft.zookeeper.fake.server import FakeZooKeeper
from tests.faults.migrating_cluster import fake_zookeeper

HOST = "127.0.0.1"
TIMEOUT_S = 20.0


class Controlled:
    """A controller with its control interface."""

    def __init__(self, folder: Path, zookeeper: FakeZooKeeper | None = None) -> None:
        self.settings = NodeSettings(folder, port=0, zookeeper=None if zookeeper is None else zookeeper.client)
        self.events: list[dict[str, Any]] = []
        self.ready = trio.Event()
        self.token = trio.lowlevel.current_trio_token()

    def emit(self, event: str, **fields: object) -> None:
        self.events.append({"event": event, **fields})
        if event == "leader":
            self.token.run_sync_soon(self.ready.set)

    async def run(self, control: ControlSettings, *, task_status: trio.TaskStatus[None]) -> None:
        properties = {"node.id": "1"}
        if self.settings.zookeeper is not None:
            properties |= {"zookeeper.connect": "in-memory", "zookeeper.metadata.migration.enable": "true"}
        config = ControllerConfig.from_properties(properties, None)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(
                serve_handle, lambda emit: Controller(self.settings, config, emit=emit), control, self.emit
            )
            await self.ready.wait()
            task_status.started()

    @property
    def reported(self) -> dict[str, Any]:
        """The controller's `ready` event. During a migration it may not be the first event."""
        return next(each for each in self.events if each["event"] == "ready")

    @property
    def address(self) -> tuple[str, int]:
        host, _, port = self.reported["control"].rpartition(":")
        return host, int(port)

    async def ask(self, method: str, path: str, body: object = None, token: str | None = None) -> Any:
        return await trio.to_thread.run_sync(send, self.address, method, path, body, token, abandon_on_cancel=True)

    def broker(self, number: int) -> SimulatedBroker:
        host, _, port = self.reported["listener"].rpartition(":")
        return SimulatedBroker(number, self.reported["cluster_id"], (host, int(port)))


@pytest.fixture
async def c(nursery: trio.Nursery, tmp_path: Path) -> Controlled:
    controlled = Controlled(tmp_path)
    await nursery.start(controlled.run, ControlSettings(HOST, 0))
    return controlled


@pytest.mark.integration
async def test_a_rule_added_over_http_is_applied_and_listed(c: Controlled, nursery: trio.Nursery) -> None:
    rule = await c.ask("POST", "/on", {"api": "BrokerHeartbeat", "broker": 2, "error": "NOT_CONTROLLER"})
    assert rule == {
        "rule": 1,
        "description": "on('BrokerHeartbeat', broker=2, error='NOT_CONTROLLER')",
        "matched": 0,
        "applied": 0,
        "done": False,
        "held": 0,
        "failure": None,
    }
    await nursery.start(c.broker(2).serve)
    [done] = await c.ask("GET", "/rules?rule=1&done=true&wait_s=10")
    assert done["applied"] == 1
    refused, *_ = await c.ask("GET", "/requests?api=BrokerHeartbeat&broker=2&wait_s=10")
    assert (refused["errors"], refused["response"]["errorCode"]) == (["NOT_CONTROLLER"], 41)
    assert (refused["request"]["brokerId"], refused["faults"]) == (2, [rule["description"]])
    [broker] = await c.ask("GET", "/brokers?id=2&fenced=false&rack=null&wait_s=10")
    assert broker["rack"] is None


@pytest.mark.integration
async def test_held_requests_can_be_released_and_fault_rules_deleted_over_http(
    c: Controlled, nursery: trio.Nursery
) -> None:
    for options in ({"hold": True}, {"drop": True, "broker": 9}, {"drop": True, "broker": 8}):
        await c.ask("POST", "/on", {"api": "BrokerRegistration", **options})
    await nursery.start(c.broker(2).serve)
    await c.ask("GET", "/rules?held=1&wait_s=10")
    assert await c.ask("GET", "/brokers") == []
    await c.ask("POST", "/rules/1/release")
    await c.ask("GET", "/brokers?id=2&wait_s=10")
    await c.ask("DELETE", "/rules/2")
    assert [rule["rule"] for rule in await c.ask("GET", "/rules")] == [1, 3]
    await c.ask("DELETE", "/rules")
    assert await c.ask("GET", "/rules") == []
    with pytest.raises(ControlRequestError, match="there is no rule 3"):
        await c.ask("DELETE", "/rules/3")
    with pytest.raises(ControlRequestError, match="wait_s"):
        await c.ask("GET", "/?wait_s=5")


@pytest.mark.integration
async def test_a_broker_fenced_with_hold_stays_fenced_until_it_is_explicitly_unfenced(
    c: Controlled, nursery: trio.Nursery
) -> None:
    await nursery.start(c.broker(2).serve)
    await c.ask("GET", "/brokers?id=2&fenced=false&wait_s=10")
    await c.ask("POST", "/fence", {"broker": 2, "hold": True})
    await c.ask("GET", "/events?event=broker_fenced&broker_id=2&wait_s=10")
    assert [broker["fenced"] for broker in await c.ask("GET", "/brokers")] == [True]
    await c.ask("POST", "/unfence", {"broker": 2})
    await c.ask("GET", "/brokers?id=2&fenced=false&wait_s=10")
    with pytest.raises(ControlRequestError, match=r"broker 3 is not registered; \[2\] are"):
        await c.ask("POST", "/fence", {"broker": 3})


@pytest.mark.integration
async def test_a_rule_with_an_unencodable_response_closes_the_connection_and_reports_the_failure(
    c: Controlled, nursery: trio.Nursery
) -> None:
    await c.ask("POST", "/on", {"api": "ApiVersions", "respond": {"api_keys": None}})
    await nursery.start(c.broker(2).serve)
    [first, *_] = await c.ask("GET", "/requests?api=ApiVersions&wait_s=10")
    assert first["unanswered"] == "the connection closes"
    [rule] = await c.ask("GET", "/rules")
    assert rule["failure"] == "apiKeys: null, which version 4 cannot say"


@pytest.mark.integration
async def test_a_migration_can_be_paused_and_stepped_over_http(nursery: trio.Nursery, tmp_path: Path) -> None:
    """This covers only the HTTP routes. What the migration does in each state is tested through the Python API."""
    c = Controlled(tmp_path, fake_zookeeper())

    async def reach(state: str) -> None:
        assert await c.ask("GET", f"/migration?state={state}&wait_s={TIMEOUT_S}") == {"state": state}

    await nursery.start(c.run, ControlSettings(HOST, 0))
    await reach("WAIT_FOR_BROKERS")
    with pytest.raises(ControlRequestError, match="the migration is not held: it is in WAIT_FOR_BROKERS"):
        await c.ask("POST", "/migration/step")
    with pytest.raises(ControlRequestError, match="did you mean 'DUAL_WRITE'"):
        await c.ask("POST", "/migration/hold", {"before": "DUAL_WRITES"})
    await c.ask("POST", "/migration/hold", {"before": "WAIT_FOR_CONTROLLER_QUORUM"})
    await c.ask("POST", "/restart")
    await reach("WAIT_FOR_CONTROLLER_QUORUM")
    assert await c.ask("POST", "/migration/step", {"wait_s": TIMEOUT_S}) == {"state": "WAIT_FOR_BROKERS"}
    await c.ask("POST", "/migration/step")
    with pytest.raises(ControlRequestError, match="the migration is not held"):
        await c.ask("POST", "/migration/step")


@pytest.mark.integration
async def test_a_restarted_controller_leads_in_the_next_epoch(c: Controlled) -> None:
    before = await c.ask("GET", "/")
    assert await c.ask("POST", "/restart") == before
    await c.ask("GET", "/events?event=leader&epoch=2&wait_s=10")


@pytest.mark.integration
async def test_a_topic_can_be_waited_for(c: Controlled) -> None:
    assert await c.ask("GET", "/topics") == []
    with pytest.raises(ControlRequestError, match=r"no match within 0\.01 s; there is \[\]"):
        await c.ask("GET", "/topics?name=orders&wait_s=0.01")


@pytest.mark.integration
async def test_a_wait_that_times_out_lists_the_requests_received(c: Controlled, nursery: trio.Nursery) -> None:
    await nursery.start(c.broker(2).serve)
    await c.ask("GET", "/brokers?id=2&wait_s=10")
    with pytest.raises(ControlRequestError, match=r'there is \{.*"BrokerRegistration of broker 2": 1'):
        await c.ask("GET", "/requests?api=BrokerRegistration&broker=3&wait_s=0")


@pytest.mark.parametrize(
    ("request_", "message"),
    [
        (("GET", "/rles"), "'/rles' is not a known path: did you mean '/rules'?"),
        (("POST", "/rules"), "/rules takes GET and DELETE"),
        (("POST", "/on", {"api": "Fetsh"}), "'Fetsh' is not a known API: did you mean 'Fetch'?"),
        (("POST", "/on", ["Fetch"]), "the body must be an object"),
        (("POST", "/fence"), "missing a required argument: 'broker'"),
        (("POST", "/fence", {"broker": "2"}), "broker='2': Expected `int`, got `str`"),
        (("GET", "/requests?api=Fetch&borker=2"), "did you mean 'broker'"),
        (("GET", "/requests?want_fence=true"), "want_fence: also name the API that has this field"),
        (("GET", "/rules?rule=1&wait_s=soon"), "wait_s='soon': Expected `float | null`"),
        (("GET", "/rules?wait_s=601"), "wait_s='601': Expected `float` <= 600"),
        (("GET", "/events?event=leader&timeout_s=1"), "over HTTP, give wait_s"),
        (("GET", "/brokers?fence=true"), "did you mean 'fenced'"),
        (("GET", "/brokers?fenced=flase"), "fenced='flase': Expected `bool`"),
        (("GET", "/events?event=broker_unfence"), "did you mean 'broker_unfenced'"),
        (("GET", "/requests?error=NOT_CONTROLER"), "did you mean 'NOT_CONTROLLER'"),
        (("GET", "/requests?since=yesterday"), "give the result of mark()"),
        (("POST", "/topics", {"name": "a", "partition": 3}), "did you mean 'partitions'"),
        (("POST", "/fence?broker=2"), "POST /fence takes its arguments in a JSON body"),
        (("DELETE", "/rules?rule=1"), "rule: there are no arguments"),
        (("POST", "/kill_leader"), "start a quorum with --controllers 3"),
        (("POST", "/broker_properties", {"node_id": 2, "log.dirs": "x"}), "'log.dirs' is not a known argument"),
        (("GET", "/topics?partitions=" + "9" * 5_000), "a number has more than 300 digits, the limit"),
    ],
)
async def test_an_invalid_request_is_refused_with_the_reason(
    c: Controlled, request_: tuple[Any, ...], message: str
) -> None:
    with pytest.raises(ControlRequestError) as refused:
        await c.ask(*request_)
    assert message in str(refused.value)


@pytest.mark.integration
async def test_the_metrics_port_stays_after_a_restart(nursery, tmp_path):
    c = Controlled(tmp_path)
    c.settings = NodeSettings(tmp_path, port=0, metrics=(HOST, 0))
    await nursery.start(c.run, ControlSettings(HOST, 0))
    await c.ask("POST", "/restart")
    first, second = (each["metrics"] for each in c.events if each["event"] == "ready")
    assert first == second


@pytest.mark.integration
@pytest.mark.parametrize(("path", "allowed"), [("/rules", b"GET, HEAD, DELETE"), ("/restart", b"POST")])
async def test_a_wrong_http_method_gets_405_with_an_allow_header(c, path, allowed):
    async with await trio.open_tcp_stream(*c.address) as stream:
        await stream.send_all(f"PUT {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        response = await stream.receive_some()
    assert response.startswith(b"HTTP/1.1 405")
    assert b"\r\nAllow: " + allowed + b"\r\n" in response


@pytest.mark.defect("a bug in a diagnostic")
async def test_the_controller_keeps_serving_brokers_after_its_http_server_crashes(
    nursery, tmp_path, monkeypatch, caplog
):
    async def fail_to_accept(self, listeners):
        async with listeners[0]:
            raise RuntimeError("a bug in a diagnostic")

    monkeypatch.setattr(HttpServer, "serve", fail_to_accept)
    c = Controlled(tmp_path)
    await nursery.start(c.run, ControlSettings(HOST, 0))
    broker = c.broker(2)
    await nursery.start(broker.serve)
    await trio.to_thread.run_sync(broker.wait_unfenced, TIMEOUT_S)
    assert "RuntimeError: a bug in a diagnostic" in caplog.text


@pytest.mark.integration
async def test_a_full_journal_lists_the_latest_requests_but_never_claims_that_there_was_none(c, nursery, monkeypatch):
    monkeypatch.setattr("pykraft.journal.journal.BYTES_KEPT_MAX", 1)
    await nursery.start(c.broker(2).serve)
    await c.ask("GET", "/brokers?id=2&fenced=false&wait_s=60")
    with pytest.raises(ControlRequestError, match="has dropped older BrokerRegistration requests"):
        await c.ask("GET", "/requests?api=BrokerRegistration")
    monkeypatch.undo()
    await nursery.start(c.broker(3).serve)
    for query in "&wait_s=10", "":
        [latest] = await c.ask("GET", f"/requests?api=BrokerRegistration{query}")
        assert latest["request"]["brokerId"] == 3
