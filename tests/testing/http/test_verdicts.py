"""Tests the HTTP control API: waits match only the intended events, and rules, resets and topic changes work."""

import signal
import subprocess
from contextlib import suppress
from http.client import HTTPException

import pytest

from tests.support.command import PYKRAFT
from tests.testing.http.process import TIMEOUT_S, remote

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with remote(tmp_path_factory.mktemp("controller")) as c, c.brokers(2, 3):
        yield c


@pytest.fixture
def c(shared):
    shared.post("/reset")
    shared.wait("/brokers?fenced=false&count=2")
    return shared


def test_a_wait_with_since_ignores_earlier_events(c):
    c.post("/fence", broker=2)
    c.wait("/events?event=broker_unfenced&broker=2")
    c.post("/fence", broker=2, hold=True)
    mark = c.get("/mark")["mark"]
    status, failure = c.send("GET", f"/events?event=broker_unfenced&broker=2&since={mark}&wait_s=0.05")
    assert (status, failure["error"]) == (404, "no match within 0.05 s")
    c.post("/unfence", broker=2)
    assert c.wait(f"/events?event=broker_unfenced&broker=2&since={mark}") == [
        {"event": "broker_unfenced", "broker_id": 2}
    ]


def test_requests_are_counted_and_filtered_by_their_error(c):
    c.post("/on", api="BrokerHeartbeat", broker=3, error="NETWORK_EXCEPTION", times=2)
    rejected = c.wait("/requests?error=NETWORK_EXCEPTION&count=2")
    assert [(each["api"], each["broker"], each["node_id"]) for each in rejected] == [("BrokerHeartbeat", 3, 1)] * 2
    status, failure = c.send("GET", "/requests?error=NETWORK_EXCEPTION&count=3")
    assert (status, failure["error"]) == (404, "only 2 of 3 matches within 0 s")
    assert c.get(f"/requests?error=NETWORK_EXCEPTION&since={c.get('/mark')['mark']}") == []


def test_waiting_for_a_rule_times_out_even_if_another_rule_has_fired(c):
    fires = c.post("/on", api="BrokerHeartbeat", delay_s=0.001)["rule"]
    never = c.post("/on", api="BrokerHeartbeat", broker=9, drop=True)["rule"]
    assert c.wait(f"/rules/{fires}")["applied"] == 1
    status, failure = c.send("GET", f"/rules/{never}?wait_s=0.01")
    assert status == 404
    assert "broker=9, drop=True): applied to 0 of 0" in failure["error"]
    assert c.get(f"/rules/{never}")["done"] is False
    status, failure = c.send("GET", "/check")
    assert (status, "broker=9" in failure["error"]) == (409, True)
    c.succeed("DELETE", f"/rules/{never}")
    assert c.get("/check") == {}


def test_a_reset_clears_rules_and_requests_and_keeps_the_metadata(c):
    c.post("/on", api="BrokerHeartbeat", error="NETWORK_EXCEPTION")
    c.wait("/requests?error=NETWORK_EXCEPTION")
    c.post("/controllers/1/kill")
    assert c.send("GET", "/brokers")[0] == 503
    c.post("/reset")
    assert (c.get("/rules"), c.get("/requests?error=NETWORK_EXCEPTION")) == ([], [])
    assert [each["id"] for each in c.get("/brokers")] == [2, 3]


def test_topics_are_created_altered_and_deleted_over_http(c):
    c.post("/topics", name="orders", assignments=[[2, 3]], configs={"retention.ms": 5, "segment.ms": 60000})
    assert c.send("POST", "/topics", {"name": "orders"})[1]["code"] == "TOPIC_ALREADY_EXISTS"
    c.post("/create_partitions", topic="orders", count=2, assignments=[[3, 2]])
    c.post("/alter_configs", topic="orders", configs={"retention.ms": None, "preallocate": True})
    c.post("/reassign", topic="orders", partition=0, replicas=[3, 2])
    assert c.post("/elect_leader", topic="orders", partition=0) == {"leader": 3}
    [topic] = c.get("/topics?name=orders")
    assert [each["replicas"] for each in topic["partitions"].values()] == [[3, 2], [3, 2]]
    assert topic["configs"] == {"preallocate": "true", "segment.ms": "60000"}
    c.succeed("DELETE", "/topics/orders")
    assert c.get("/topics") == []


def test_get_image_redacts_password_configs(c):
    c.post("/alter_configs", broker=2, configs={"listener.name.x.ssl.key.password": "hunter2"})
    assert c.get("/image")["configs"]["BROKER/2"] == {"listener.name.x.ssl.key.password": "[hidden]"}


def test_a_crash_rule_ends_the_process_as_sigkill_does(tmp_path):
    with remote(tmp_path, exit_code=-signal.SIGKILL) as c:
        c.wait("/events?event=leader")
        with suppress(ConnectionError, HTTPException):  # The crash may come before the response.
            c.post("/crash", at="append")
        c.process.wait(TIMEOUT_S)  # The next NoOp record meets the rule.


def test_http_rules_and_waits_keep_working_across_controller_failovers(tmp_path):
    with remote(tmp_path, "--controllers", "3") as q, q.brokers(7):
        assert q.post("/broker_properties", node_id=8)["properties"]["controller.quorum.voters"] == q.ready["voters"]
        assert q.ready["voters"].count("@") == 3
        q.post("/topics", name="kept", assignments=[[7]])
        dead = q.post("/kill_leader")["node_id"]
        mark = q.get("/mark")["mark"]
        rule = q.post("/on", api="BrokerHeartbeat", broker=7, error="NETWORK_EXCEPTION")["rule"]
        q.wait(f"/rules/{rule}")
        [rejected] = q.wait(f"/requests?error=NETWORK_EXCEPTION&api=BrokerHeartbeat&since={mark}")
        assert rejected["node_id"] != dead
        assert [each["node_id"] for each in q.get("/controllers?running=false")] == [dead]
        q.post(f"/controllers/{dead}/start")

        old = q.wait("/leader")
        q.post("/partition", sides=[[old["node_id"]]])
        assert q.wait(f"/leader?other_than={old['node_id']}")["epoch"] > old["epoch"]
        q.post("/heal")
        successor = q.post("/kill_leader")["node_id"]
        q.wait(f"/leader?other_than={successor}")  # The two others can elect one only if they reach each other.
    with remote(tmp_path, "--controllers", "3") as again:
        assert again.ready["cluster_id"] == q.ready["cluster_id"]
        again.wait("/topics?name=kept")


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("--controllers 0", "give a number from 1 to 9"),
        ("--controllers 3 --override listeners=CONTROLLER://127.0.0.1:0", "remove listeners"),
        ("--controllers 3 --listen 0.0.0.0:0", "a host that brokers can reach"),
    ],
)
def test_invalid_quorum_options_make_the_controller_command_exit_with_2(words, message, tmp_path):
    command = [*PYKRAFT, "controller", "--data", str(tmp_path), *words.split()]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert (done.returncode, message in done.stderr) == (2, True), done.stderr
