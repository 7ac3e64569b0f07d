"""Tests the routes of a simulated migration, and `pykraft faults` as their client.

The examples in docs/examples go through all stages; tests/docs/test_migration_recipes.py runs them.
"""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from urllib.parse import urlencode
from urllib.request import ProxyHandler, build_opener

import pytest

from pykraft.cli.main import main
from pykraft.common.ports import HeldPort
from pykraft.journal.file import read_journal
from pykraft.testing.http.migration import DRIVING
from tests.cli.test_cluster import WAIT_S, deliver
from tests.cli.test_cluster_zookeeper_mode import CLUSTER, zookeeper_of
from tests.client_libraries.factories import Clients
from tests.support.command import started
from tests.support.waiting import until
from tests.testing.http.process import Remote
from tests.testing.http.test_openapi import validate

pytestmark = pytest.mark.integration


@contextmanager
def migration(*options):
    with started(*CLUSTER, "--json", "--control", "127.0.0.1:0", *options) as command:
        yield Remote(command)


def faults(m, capsys, words):
    code = main(["faults", *words.split(), "--control", m.ready["control"]])
    return code, "".join(capsys.readouterr()).strip()


def modes(described):
    return [each["mode"] for each in described["brokers"]]


def test_a_test_can_follow_its_own_procedure_from_a_shell(capsys):
    with migration("--brokers", "2", "--topic", "orders:1:2") as m:
        assert "no controller runs" in faults(m, capsys, "broker restart 1 mode=migration")[1]
        assert faults(m, capsys, "controller start 3000") == (0, "")
        assert json.loads(faults(m, capsys, "broker restart 1 mode=migration release=3.9")[1])["mode"] == "migration"
        assert modes(m.get("/cluster")) == ["migration", "zookeeper"]
        assert faults(m, capsys, "advance kraft-brokers") == (0, "broker 1 in kraft mode; broker 2 in kraft mode")
        assert faults(m, capsys, "controller restart 3000 mode=kraft") == (0, "")
        assert m.wait("/leader")["node_id"] == 3000
        code, text = faults(m, capsys, "rollback wait_s=5")
        assert (code, "the rollback is refused" in text) == (2, True)
        assert not json.loads(faults(m, capsys, "broker shut_down 2")[1])["running"]
        assert json.loads(faults(m, capsys, "broker start 2")[1])["running"]
        assert m.send("POST", "/brokers/9/kill")[0] == m.send("POST", "/controllers/9/restart")[0] == 404
        assert "did you mean 'dual-write'" in m.send("POST", "/migration/advance", {"stage": "dualwrite"})[1]["error"]


def test_an_outage_of_zookeeper_delays_dual_writes_and_the_comparison_names_them(capsys):
    with migration("--brokers", "1", "--no-like-kafka") as m:
        assert m.send("GET", "/migration/zk_diff")[0] == 503
        m.post("/migration/advance", stage="dual-write")
        m.post("/migration/hold", before="DUAL_WRITE")
        m.post("/topics", name="late")
        code, text = faults(m, capsys, "zk-diff wait_s=0")
        assert (code, "late" in text) == (1, True)
        with closing(Clients(m.ready["bootstrap_servers"], "group")) as clients:
            # A broker learns of a new topic only while ZooKeeper responds.
            assert deliver(clients.confluent_producer(), "late") == 0
            for _ in range(2):
                assert faults(m, capsys, "zookeeper stop") == (0, "")
            m.post("/migration/go")
            m.post("/topics", name="later")
            assert deliver(clients.confluent_producer(), "late") == 1
        for _ in range(2):
            assert faults(m, capsys, "zookeeper start") == (0, "")
        assert faults(m, capsys, f"zk-diff wait_s={WAIT_S}") == (0, "no difference")
        with zookeeper_of(m.ready) as zookeeper:
            assert sorted(zookeeper.get_children("/brokers/topics")) == ["late", "later"]


def test_a_step_fails_with_what_it_waited_for_and_only_one_runs_at_a_time():
    with ThreadPoolExecutor() as pool, migration("--brokers", "2") as m:
        m.post("/brokers/2/kill")
        status, content = m.send("POST", "/migration/advance", {"stage": "dual-write", "wait_s": 1})
        assert (status, "broker 2" in content["error"]) == (404, True), content
        both = [pool.submit(m.send, "POST", "/migration/advance", {"stage": "dual-write"}) for _ in range(2)]
        until(lambda: any(each.done() for each in both), "one request is refused", deadline_s=WAIT_S)
        m.post("/brokers/2/start")
        assert sorted(each.result()[0] for each in both) == [200, 409]


def test_the_command_ends_in_order_while_a_step_waits():
    with ThreadPoolExecutor() as pool, started(*CLUSTER, "--json", "--control", "127.0.0.1:0") as command:
        m = Remote(command)
        m.post("/on", api="BrokerRegistration", broker=2, hold=True)
        step = pool.submit(m.send, "POST", "/migration/advance", {"stage": "finalized"})
        m.wait("/rules?held=1")
    assert "Traceback" not in command.stderr
    with suppress(OSError):
        assert step.result()[0] != 200


def test_rules_journal_and_page_cover_the_brokers_and_the_controllers(tmp_path):
    plan = '[[on]]\napi = "Produce"\nerror = "INVALID_RECORD"\n[[on]]\napi = "LeaderAndIsr"\ndelay_s = 0.01\n'
    (tmp_path / "faults.toml").write_text(plan)
    files = "--faults", tmp_path / "faults.toml", "--journal", tmp_path / "journal", "--ui", "127.0.0.1:0"
    with migration("--brokers", "2", "--topic", "orders:1:2", *files) as m:
        with build_opener(ProxyHandler({})).open(f"{m.ready['ui']}view", timeout=WAIT_S) as page:
            assert page.status == 200
        with closing(Clients(m.ready["bootstrap_servers"], "group")) as clients:
            producer = clients.confluent_producer()
            assert [deliver(producer, "orders") for _ in range(2)] == ["INVALID_RECORD", 0]
        assert "LeaderAndIsr" in m.send("GET", "/check")[1]["error"]
        assert len(m.get("/requests?api=Produce&error=INVALID_RECORD")) == 1
        assert m.post("/brokers/2/pause_replication")["replication_paused"]
        assert [each["replication_paused"] for each in m.get("/cluster")["brokers"]] == [False, True]
        m.post("/brokers/2/resume_replication")
        m.post("/migration/advance", stage="dual-write")
        m.get("/check")
        assert m.post("/inject/move_leader", topic="orders", partition=0)["note"] is None
        assert [each["value"] for each in m.get("/records?topic=orders")] == ["x"]
        assert m.send("POST", "/reset")[0] == 400
    with (tmp_path / "journal").open("rb") as file:
        assert {each.api for each in read_journal(file, "journal")} >= {"Produce", "LeaderAndIsr", "BrokerRegistration"}


def test_brokers_migrate_although_only_clients_reach_their_advertised_address():
    with closing(HeldPort("127.0.0.1", 0)) as closed:
        options = "--brokers", "1", "--topic", "orders", "--advertised-port", closed.port
        with migration(*options) as m:
            assert m.ready["bootstrap_servers"] == f"127.0.0.1:{closed.port}"
            for stage in ("dual-write", "finalized"):
                m.post("/migration/advance", stage=stage, wait_s=WAIT_S)
                assert m.get("/brokers")[0]["listeners"]["PLAINTEXT"]["port"] == closed.port
                m.post("/records", topic="orders", value=stage)


@pytest.mark.parametrize(("options", "status"), [((), 409), (("--no-like-kafka",), 200)])
def test_the_check_fails_for_a_spared_problem_unless_the_test_has_chosen_pykrafts_controller(options, status):
    with migration("--brokers", "1", *options) as m:
        m.post("/migration/advance", stage="dual-write")
        m.get("/check")
        m.succeed("POST", "/on_zookeeper", {"op": "create", "path": "/brokers/topics/*", "error": "NoAuth"})
        m.post("/topics", name="orders")
        assert m.wait("/migration/zk_diff") == {"missing": []}
        for _ in range(2):
            found, content = m.send("GET", "/check")
            assert (found, "give --like-kafka to see the problem" in str(content)) == (status, status == 409)


def test_the_example_of_each_route_works_and_its_response_fits_the_schema():
    with migration("--brokers", "2") as m:
        described = m.get("/openapi.json")
        later = ("rollback", "refuse_reset")
        for route in sorted(DRIVING, key=lambda each: each.name in later):
            example = {name: value for name, value in route.example.items() if not route.is_in_path(name)}
            path = route.path.format_map(route.example) + ("" if route.has_body else f"?{urlencode(example)}")
            status, content = m.send(route.method, path, example if route.has_body else None)
            assert status == (400 if route.name == "refuse_reset" else 200), (route.name, content)
            if status == 200:
                response = described["paths"][route.path][route.method.lower()]["responses"]["200"]
                validate(content, response["content"]["application/json"]["schema"], described)
