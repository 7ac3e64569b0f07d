"""ZooKeeper's controller knows what Kafka's knows, and the brokers apply what Kafka's apply."""

import json
from contextlib import closing

import pytest

from pykraft import testing
from pykraft.faults.errors import FaultError
from pykraft.protocol.messages import create_partitions_request as more
from pykraft.protocol.messages import create_topics_request as create
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.protocol.messages.delete_acls_request import DeleteAclsFilter, DeleteAclsRequestData
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData
from tests.support.waiting import until
from tests.testing.migration.test_admin_clients import config_znode, leader_at, new_topic
from tests.testing.migration.tool_stories import REASSIGN, WAIT_MS, Tool, error_names
from tests.testing.migration.twins import QUICK, TIMEOUT_S, ask

CHANGE = "/config/changes/config_change_"
UNCLEAN = "unclean.leader.election.enable"
simulated_and_nightly_real = pytest.mark.parametrize(
    "m",
    [
        pytest.param(True, marks=pytest.mark.integration),
        pytest.param(False, marks=[pytest.mark.kafka, pytest.mark.nightly]),
    ],
    ids=["simulated", "real"],
    indirect=True,
)


@pytest.fixture
def m(request, tmp_path):
    options = {"simulated": request.param, "leader_imbalance_check_interval_seconds": 1, **QUICK}
    with testing.kafka_migration(tmp_path, **options) as migration:
        yield migration


@pytest.fixture
def tool(m):
    with closing(Tool(m)) as opened:
        yield opened


def wait(condition, what):
    until(condition, what, deadline_s=TIMEOUT_S)


def let_the_controller_catch_up(tool, broker_id=1):
    """Create and await a topic. The controller works in order, so it has then seen all earlier writes."""
    name = f"later-{len(tool.zk.get_children('/brokers/topics'))}"
    wait(lambda: tool.send(*new_topic(name, broker_id)) == [], "a topic is created")
    wait(lambda: leader_at(tool.m.broker(broker_id), name) == broker_id, "the broker has the topic")


def replicas_of(tool, name):
    return tool.described(tool.m.broker(1))["partitions"][name, 0][0]


@simulated_and_nightly_real
def test_edits_lie_dormant_until_an_election(m, tool):
    assert tool.send(*new_topic("edited", 1)) == tool.send(*new_topic("moved", 1, 2)) == []
    m.zookeeper.set("/brokers/topics/edited", json.dumps({"version": 1, "partitions": {"0": [1, 2]}}))
    stuck, possible = (
        {"version": 1, "partitions": [{"topic": "moved", "partition": 0, "replicas": each}]} for each in ([1, 9], [2])
    )
    tool.write([(REASSIGN, stuck)])
    wait(lambda: 9 in replicas_of(tool, "moved"), "the first reassignment has begun")
    m.zookeeper.set(REASSIGN, json.dumps(possible))
    let_the_controller_catch_up(tool)
    assert (replicas_of(tool, "edited"), replicas_of(tool, "moved")) == ([1], [1, 9, 2])
    assert "topic_id" not in json.loads(m.zookeeper.get("/brokers/topics/edited"))
    assert json.loads(m.zookeeper.get("/feature")) == {"features": {}, "version": 2, "status": 1}

    m.zookeeper.delete("/controller")
    wait(lambda: (replicas_of(tool, "edited"), replicas_of(tool, "moved")) == ([1, 2], [2]), "the edits apply")
    assert "topic_id" in json.loads(m.zookeeper.get("/brokers/topics/edited"))


@simulated_and_nightly_real
def test_an_unclean_election_waits_for_a_valid_notification(m, tool):
    def leader(name):
        return json.loads(m.zookeeper.get(f"/brokers/topics/{name}/partitions/0/state"))["leader"]

    assert tool.send(*new_topic("own", 2, 1)) == tool.send(*new_topic("default", 2, 1)) == []
    m.broker(1).stop()
    m.broker(2).stop()
    m.broker(1).start()
    wait(lambda: leader("own") == leader("default") == -1, "the partitions are offline")
    tool.write([(f"/config/{each}", config_znode({UNCLEAN: "true"})) for each in ("topics/own", "brokers/<default>")])
    tool.write([(CHANGE, {"version": 1, "entity_type": "brokers", "entity_name": "<default>"})])
    let_the_controller_catch_up(tool)
    assert leader("own") == leader("default") == -1

    tool.write([(CHANGE, {"version": 1, "entity_type": "topics", "entity_name": "own"})])
    wait(lambda: leader("own") == 1, "the topic's config applies")
    assert leader("default") == -1
    tool.write([(CHANGE, {"version": 2, "entity_path": "brokers/<default>"})])
    wait(lambda: leader("default") == 1, "the default applies")


@simulated_and_nightly_real
def test_leaders_are_rebalanced_and_partly_given_racks_stop_the_placement(m, tool):
    assert tool.send(*new_topic("preferred", 2, 1)) == []
    m.broker(2).stop()
    wait(lambda: leader_at(m.broker(1), "preferred") == 1, "the other replica leads")
    m.broker(2).restart(broker_rack="b")
    wait(lambda: leader_at(m.broker(1), "preferred") == 2, "the preferred replica leads again")
    placed = create.CreateTopicsRequestData([create.CreatableTopic("placed", 3, 2)], WAIT_MS)
    grown = more.CreatePartitionsRequestData([more.CreatePartitionsTopic("preferred", 2, None)], WAIT_MS)
    assert tool.send(placed, 7) == tool.send(grown, 3) == ["UNKNOWN_SERVER_ERROR"]


@simulated_and_nightly_real
def test_a_quota_applies_only_after_its_notification(m, tool):
    def creates(name):
        topic = create.CreatableTopic(name, 20, 1)
        return tool.send(create.CreateTopicsRequestData([topic], WAIT_MS), 7)

    tool.write([("/config/clients/test", config_znode({"controller_mutation_rate": "0.1"}))])
    assert creates("a") == creates("b") == []
    tool.write([(CHANGE, {"version": 2, "entity_path": "clients/test"})])
    names = iter("cdefghijklmnopqrstuvwxyz")
    wait(lambda: creates(next(names)) == ["THROTTLING_QUOTA_EXCEEDED"], "the quota applies")


@simulated_and_nightly_real
def test_a_deletion_does_not_wait_for_a_reassignment(m, tool):
    assert tool.send(*new_topic("moved", 1)) == []
    tool.write([(REASSIGN, {"version": 1, "partitions": [{"topic": "moved", "partition": 0, "replicas": [9]}]})])
    wait(lambda: replicas_of(tool, "moved") == [9, 1], "the reassignment has begun")
    assert tool.send(DeleteTopicsRequestData(topic_names=["moved"], timeout_ms=WAIT_MS), 5) == []


@simulated_and_nightly_real
def test_a_partition_that_a_tool_has_dropped_stays_in_metadata_and_gets_no_new_state(m, tool):
    path = "/brokers/topics/shrunk"
    tool.write([(path, {"version": 1, "partitions": {"0": [1], "1": [1]}})])
    let_the_controller_catch_up(tool)
    tool.zk.set(path, json.dumps({"version": 1, "partitions": {"0": [1]}}).encode())
    tool.zk.delete("/controller")
    let_the_controller_catch_up(tool)
    tool.zk.set(path, json.dumps(json.loads(tool.zk.get(path)[0]) | {"partitions": {"0": [1], "1": [1, 2]}}).encode())
    let_the_controller_catch_up(tool)
    assert tool.described(m.broker(1))["partitions"]["shrunk", 1] == ([1], [1])


@simulated_and_nightly_real
def test_a_request_starts_from_the_acls_that_the_broker_knows(m, tool):
    def grant(principal):
        request = CreateAclsRequestData([AclCreation(2, "a", 3, principal, "*", 3, 3)])
        assert error_names(ask(m.broker(1).address, request, 3)) == []

    def wait_known(*principals):
        for broker in m.brokers:
            wait(lambda at=broker: [each[2] for each in tool.described(at)["acls"]] == [*principals], "ACLs are known")

    path, acl = "/kafka-acl/Topic/a", {"principal": "User:z", "permissionType": "Allow", "operation": "Read"}
    tool.write([(path, {"version": 1, "acls": [acl | {"host": "*"}]}), ("/kafka-acl-changes/acl_changes_", b"Topic:a")])
    wait_known("User:z")
    tool.zk.delete(path)
    tool.write([(path, {"version": 1, "acls": [acl | {"host": "*", "principal": "User:lost"}]})])
    grant("User:y")
    wait_known("User:y", "User:z")
    tool.zk.delete(path)
    ask(m.broker(1).address, DeleteAclsRequestData([DeleteAclsFilter(2, "a", 3, None, None, 1, 1)]), 3)
    wait_known()
    tool.write([(path, {"version": 1, "acls": [acl | {"host": "*"}]})])
    ask(m.broker(1).address, DeleteAclsRequestData([DeleteAclsFilter(2, "a", 1, None, None, 1, 1)]), 3)
    assert not tool.zk.exists(path), "a filter with a name and any pattern type finds an unannounced znode"


@pytest.mark.integration
def test_a_setting_that_simulated_brokers_would_ignore_is_refused(tmp_path):
    refused = pytest.raises(FaultError, match=r"max\.connection\.creation\.rate: simulated brokers cannot obey")
    with refused, testing.kafka_migration(simulated=True, max_connection_creation_rate=1):
        pass
    with testing.kafka_migration(tmp_path, simulated=True, leader_imbalance_per_broker_percentage=0) as m:
        for settings in {"controlled_shutdown_enable": False}, {"super_users": "User:admin"}:
            with pytest.raises(FaultError, match="simulated brokers cannot obey"):
                m.broker(1).restart(**settings)
        with pytest.raises(ValueError, match="ten"):
            m.broker(1).restart(leader_imbalance_per_broker_percentage="ten")
        assert m.broker(1).is_running


@simulated_and_nightly_real
def test_a_reassignment_resumes_with_a_new_leader_epoch_when_its_broker_starts(m, tool):
    m.broker(2).stop()
    let_the_controller_catch_up(tool)
    assert tool.send(*new_topic("moved", 1)) == []
    tool.write([(REASSIGN, {"version": 1, "partitions": [{"topic": "moved", "partition": 0, "replicas": [2, 1]}]})])
    wait(lambda: replicas_of(tool, "moved") == [2, 1], "the reassignment has begun")
    state = "/brokers/topics/moved/partitions/0/state"
    tool.zk.set(state, tool.zk.get(state)[0])  # The leader learns this version only with a new leader epoch.
    m.broker(2).start()
    wait(lambda: not tool.zk.exists(REASSIGN), "the reassignment ends")
