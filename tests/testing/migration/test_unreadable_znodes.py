"""A ZooKeeper-mode broker fails on the config and ACL znodes on which Kafka's fails, and on no others."""

import json
from contextlib import closing, nullcontext

import pytest

from pykraft import testing
from pykraft.core.controller.releases import Release
from pykraft.errors import PykraftError
from pykraft.protocol.messages import list_offsets_request as offsets
from pykraft.testing.migration.unreadable_znodes import UnreadableZnodes
from pykraft.zookeeper.fake.small_cluster import small_zookeeper
from tests.testing.migration.test_admin_clients import config_znode
from tests.testing.migration.test_zookeeper_controller import (
    let_the_controller_catch_up,
    simulated_and_nightly_real,
    wait,
)
from tests.testing.migration.tool_stories import Tool, error_names
from tests.testing.migration.twins import QUICK, ask

ACL = {"principal": "User:z", "permissionType": "Allow", "operation": "Read", "host": "*"}
RATE = "leader.replication.throttled.rate"
FATAL = [
    ("/config/topics/gone", config_znode({"retention.ms": "7d"})),
    ("/config/topics/gone", config_znode({"owner": 7})),
    ("/config/clients/c", config_znode({"producer_byte_rate": "1.5"})),
    ("/config/users/u", config_znode({"request_percentage": "half"})),
    ("/config/brokers/7", config_znode({"num.io.threads": 9})),
    ("/config/users/u", config_znode({"SCRAM-SHA-256": "x"})),
    ("/config/brokers/all", config_znode({})),
    ("/config/brokers/2", config_znode({RATE: " 5"})),
    ("/config/ips/%3A%3A1", config_znode({})),
    ("/config/ips/fe80::2%nosuch0", config_znode({"connection_creation_rate": "9"})),
    ("/kafka-acl/Topic/a", []),
    ("/kafka-acl/Topic/a", {"version": 1, "acls": [ACL | {"principal": "z"}]}),
]
HARMLESS = [
    ("/config/topics/gone", config_znode({"owner": "7d"})),
    ("/config/clients/c", b"{"),
    ("/config/users/<default>", config_znode({"SCRAM-SHA-256": "x"})),
    ("/config/brokers/2", config_znode({RATE: "1.0E7", "num.io.threads": "x"})),
    ("/config/brokers/7", config_znode({RATE: " 5"})),
    ("/config/ips/localhost", config_znode({"connection_creation_rate": "100000"})),
    ("/config/ips/<default>", config_znode({})),
    ("/kafka-acl/Topic/a", b"{"),
    ("/kafka-acl/Topic/b", {"version": 1, "acls": [ACL | {"operation": "Reed"}]}),
]


@pytest.fixture
def m(request, tmp_path):
    with testing.kafka_migration(tmp_path, simulated=request.param, **QUICK) as migration:
        yield migration


@pytest.fixture
def tool(m):
    with closing(Tool(m)) as opened:
        yield opened


@simulated_and_nightly_real
def test_a_broker_starts_only_if_it_can_read_the_znodes(m, tool):
    for path, content in FATAL:
        assert tool.write([(path, content)]) == []
        with pytest.raises(PykraftError, match="exit"):
            m.broker(2).restart()
        assert not m.broker(2).is_running, path
        tool.zk.delete(path)
    assert tool.write(HARMLESS) == []
    m.broker(2).start()
    let_the_controller_catch_up(tool, 2)


@simulated_and_nightly_real
def test_an_added_broker_that_failed_at_its_start_starts_once_the_znode_is_gone(m, tool):
    path, content = FATAL[0]
    assert tool.write([(path, content)]) == []
    with pytest.raises(PykraftError, match="exit"):
        m.add_broker()
    tool.zk.delete(path)
    m.broker(3).start()
    let_the_controller_catch_up(tool, 3)


@simulated_and_nightly_real
def test_a_broker_creates_no_replica_of_a_topic_with_an_invalid_config(m, tool):
    def errors():
        topic = offsets.ListOffsetsTopic("a", [offsets.ListOffsetsPartition(0, timestamp=-1)])
        return error_names(ask(m.broker(2).address, offsets.ListOffsetsRequestData(-1, topics=[topic]), 7))

    tool.write([("/config/topics/a", config_znode({"retention.ms": "7d"}))])
    tool.write([("/brokers/topics/a", {"version": 1, "partitions": {"0": [2]}})])
    wait(lambda: ("a", 0) in tool.described(m.broker(2))["partitions"], "the broker knows the topic")
    let_the_controller_catch_up(tool, 2)
    assert errors() == ["NOT_LEADER_OR_FOLLOWER"]
    tool.write([("/config/topics/a", config_znode({}))])
    m.broker(2).restart()
    wait(lambda: errors() == [], "the broker leads the partition")


@pytest.mark.parametrize(
    ("path", "config", "topics", "starts"),
    [
        ("/config/topics/a", {"retention.ms": "7d"}, [], True),
        ("/config/topics/a", {"retention.ms": "7d"}, ["a"], False),
        ("/config/topics/a", {"leader.replication.throttled.replicas": "x"}, [], False),
        ("/config/topics/a", {"compression.gzip.level": "x"}, ["a"], True),
        ("/kafka-acl/Topic/a", {}, [], True),
    ],
)
def test_an_old_broker_without_an_authorizer_reads_less(path, config, topics, starts):
    (zookeeper := small_zookeeper([1], {})).create(path, json.dumps(config_znode(config)))
    with nullcontext() if starts else pytest.raises(testing.SimulatedBrokerError, match=path):
        UnreadableZnodes(zookeeper, 1, Release(3, 5)).check_start(topics, has_authorizer=False)
