"""The preflight blocks the config znodes with which a ZooKeeper-mode broker does not start, and no others."""

import json

import pytest

from pykraft.toolkit.migration.findings import blockers
from pykraft.toolkit.migration.preflight.broker_start import NAMED_ZNODES_MAX
from pykraft.toolkit.migration.preflight.tree import Survey, check_zookeeper
from pykraft.zookeeper.dump import ZnodeDump, tree_from_json
from pykraft.zookeeper.errors import ZkCode
from tests.zookeeper.fixture_trees import tree_path


def blockers_with(znodes, refused=()):
    tree = tree_from_json(tree_path("before").read_bytes(), "before")
    for path, content in znodes.items():
        tree[path] = ZnodeDump(content if isinstance(content, bytes) else json.dumps(content).encode(), 0, False)
    return blockers(check_zookeeper(Survey(tree=tree, refused=dict.fromkeys(refused, ZkCode.NO_AUTH)))[0])


def config(key, value):
    return {"version": 1, "config": {key: value}}


@pytest.mark.parametrize(
    ("path", "key", "value"),
    [
        ("/config/topics/orders", "message.timestamp.type", "boom"),
        ("/config/topics/orders", "leader.replication.throttled.replicas", "0:x"),
        ("/config/topics/gone", "retention.ms", "7d"),
        ("/config/topics/gone", "retention.ms", 7),
        ("/config/topics/under_score", "segment.bytes", "1"),
        ("/config/clients/billing", "producer_byte_rate", "1048576.0"),
        ("/config/users/<default>", "consumer_byte_rate", "1e6"),
        ("/config/users/alice/clients/app", "consumer_byte_rate", "0.5"),
        ("/config/ips/10.0.0.1", "connection_creation_rate", "2147483648"),
    ],
)
def test_a_value_that_a_starting_broker_cannot_parse_is_a_blocker(path, key, value):
    (finding,) = blockers_with({path: config(key, value), "/admin/delete_topics/under_score": b""})
    assert (finding.code, finding.subject, key in finding.problem) == ("unreadable-config", path, True)
    assert ("deleteall" in finding.remedy) == path.endswith("/gone")


@pytest.mark.parametrize(
    ("path", "content"),
    [
        ("/config/topics/orders", config("foo.bar", "7d")),
        ("/config/topics/orders", config("retention.ms", " 7 ")),
        ("/config/topics/gone", b"{"),
        ("/config/clients/billing", config("request_percentage", "12.5")),
        ("/config/brokers/1", config("leader.replication.throttled.rate", "1.0E7")),
    ],
)
def test_a_value_with_which_a_broker_starts_is_no_blocker(path, content):
    assert blockers_with({path: content}) == []


@pytest.mark.parametrize("refused", [[], ["/brokers/topics/closed"], ["/brokers/topics"]])
def test_the_config_of_a_topic_that_may_exist_is_never_to_be_deleted(refused):
    found = blockers_with({"/config/topics/closed": config("retention.ms", "7d")}, refused)
    (remedy,) = (each.remedy for each in found if each.code == "unreadable-config")
    assert ("deleteall" in remedy) == (not refused)


def test_a_znode_gets_one_blocker_and_the_list_of_them_has_a_limit():
    assert len(blockers_with({"/config/clients/billing": config("producer_byte_rate", "much")})) == 1
    many = {f"/config/topics/gone-{number}": config("retention.ms", "7d") for number in range(NAMED_ZNODES_MAX + 9)}
    assert len(blockers_with(many)) == NAMED_ZNODES_MAX + 1


@pytest.mark.parametrize("partitions", [[], [{"topic": "orders", "partition": 0, "replicas": [2]}]])
def test_a_reassignment_that_no_controller_runs_is_to_be_deleted(partitions):
    path = "/admin/reassign_partitions"
    (finding,) = blockers_with({path: {"version": 1, "partitions": partitions}})
    assert (finding.id, f"delete {path}" in finding.remedy) == (f"reassignment:{path}", True)
