"""Tests of released behaviour that the listings of public names cannot capture."""

import json
import logging
import subprocess
import sys
import urllib.request

import pytest

import pykraft.testing
from pykraft.cli.main import parse
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from tools.public_api.samples import RECORDED_LOG, TREE, in_memory_zookeeper, run, send_request, started

pytestmark = pytest.mark.integration


def topics(handle):
    return handle.read(lambda image: set(image.topics_by_name))


@pytest.mark.parametrize("layout", [".", "1"], ids=["9c3c5b1", "7d269d4d"])
def test_a_single_node_quorum_opens_the_data_directory_layouts_of_earlier_releases(tmp_path, layout):
    with pykraft.testing.controller(data_directory=tmp_path / layout) as c, pykraft.testing.simulated_brokers(c):
        c.create_topic("orders")
    with pykraft.testing.quorum(1, data_directory=tmp_path, seed=5) as q:
        assert (q.cluster_id, topics(q)) == (c.cluster_id, {"orders"})


def test_simulated_brokers_needs_the_controller_argument_if_a_test_has_several_clusters(tmp_path):
    (tmp_path / "test_it.py").write_text(
        """
import pytest

def test_both(kraft_controller, kraft_quorum, simulated_brokers):
    for each in kraft_controller, kraft_quorum:
        assert simulated_brokers(1, controller=each)[0].cluster_id == each.cluster_id

class TestUnderAutouse:
    @pytest.fixture(autouse=True)
    def _controller(self, kraft_controller):
        pass

    @pytest.mark.kraft_controller(node_id=7)
    def test_quorum(self, kraft_quorum):
        assert kraft_quorum.leader

@pytest.mark.kraft_controller(node_id=7)
@pytest.mark.kraft_quorum(controllers=1, node_id=7)
@pytest.mark.parametrize("name", ["kraft_controller", "kraft_quorum"])
def test_parametrized(request, name):
    assert request.getfixturevalue(name).node_id == 7

def test_guess(kraft_controller, kraft_quorum, simulated_brokers):
    with pytest.raises(pytest.fail.Exception, match="controller="):
        simulated_brokers(1)
"""
    )
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "."]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert "5 passed" in result.stdout, result.stdout


def test_a_read_only_http_route_ignores_an_unused_query_parameter(tmp_path):
    with started("controller", "--listen", "127.0.0.1:0", "--control", "127.0.0.1:0", "--data", tmp_path) as events:
        ready = next(event for event in events if event["event"] == "ready")
        with urllib.request.urlopen(f"http://{ready['control']}/?wait_s=5", timeout=60) as response:
            assert json.load(response)["cluster_id"] == ready["cluster_id"]


def test_fault_types_can_be_imported_from_the_fake_zookeeper_module():
    from pykraft.testing.fake_zookeeper import FakeZooKeeper, Fault, FaultKind, On

    FakeZooKeeper().inject(Fault(next(iter(FaultKind)), on=next(iter(On))))


def test_racks_given_as_a_string_logs_a_warning_and_uses_each_letter_as_a_rack(
    kraft_controller, simulated_brokers, caplog
):
    simulated_brokers(2, racks="abc")
    assert kraft_controller.read(lambda image: [image.brokers[each].rack for each in (2, 3)]) == ["a", "b"]
    assert any(each.levelno == logging.WARNING and "racks=" in each.message for each in caplog.records)


def test_broker_properties_only_warns_if_the_broker_id_equals_the_controllers_id(kraft_controller, caplog):
    assert kraft_controller.broker_properties(node_id=1)["node.id"] == "1"
    assert any(each.levelno == logging.WARNING and "id of a controller" in each.message for each in caplog.records)


@pytest.fixture
def slow_controller(kraft_controller):
    kraft_controller.on("UnregisterBroker", delay_s=1)
    yield kraft_controller
    kraft_controller.rules.clear()


def test_a_fixture_may_clear_a_fault_rule_that_never_fired(slow_controller):
    assert [rule.applied for rule in slow_controller.rules] == [0]


def test_lab_up_reads_the_control_flag_as_short_for_controllers_if_its_value_is_not_an_address():
    options = parse(["lab", "up", "--control", "kafka"])
    assert (options.controllers, options.control) == (("kafka",), None)
    options = parse(["lab", "up", "--control", "127.0.0.1:7"])
    assert (options.controllers, str(options.control)) == (("pykraft",), "127.0.0.1:7")


def test_zk_diff_reports_an_acl_missing_from_zookeeper_and_a_rollback_can_accept_its_loss():
    authorizer = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
    }
    with pykraft.testing.kafka_migration(simulated=True, controller_settings=authorizer) as m:
        m.advance("dual-write")
        acl = AclCreation(3, "a/b", 3, "User:a", "*", 3, 3)
        send_request(m.controller.address, CreateAclsRequestData(creations=[acl]), 2)
        assert m.zk_diff() == ["LogOnlyAcl Group:a/b"]
        m.controllers.stop()
        with in_memory_zookeeper(TREE) as (_, zookeeper):
            source = ("--data", m.controllers.log_dirs[0], "--timeout", 0)
            lines = run("zk", "diff", "--zookeeper", zookeeper, *source, "--json").documents()
        assert [(line["type"], line["subject"]) for line in lines if line.get("problem")] == [
            ("LogOnlyAcl", "Group:a/b")
        ]
        m.controllers.start()
        m.rollback(accept=["zookeeper-lacks:Group:a/b"])


def test_log_serve_starts_on_a_log_without_a_cluster_id():
    with started("log", "serve", RECORDED_LOG / "__cluster_metadata-0", "--listen", "127.0.0.1:0") as events:
        assert next(event for event in events if event["event"] == "ready")["cluster_id"]
