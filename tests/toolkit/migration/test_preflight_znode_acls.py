"""Tests that the preflight reports znode ACLs that would make ZooKeeper reject the migration's writes."""

import pytest

from pykraft.testing import small_zookeeper
from pykraft.toolkit.migration.preflight import znode_acls as preflight_znode_acls
from pykraft.toolkit.migration.preflight.tree import check_zookeeper
from pykraft.toolkit.migration.progress.zk_survey import survey
from pykraft.zookeeper.acls import PERM_ALL, PERM_CREATE, PERM_DELETE, PERM_READ, PERM_WRITE, ZkAcl
from pykraft.zookeeper.port import Create, Stat
from tests.core.migration.migrating_controller import make

TOPICS = "/brokers/topics"
STATE = f"{TOPICS}/orders/partitions/1/state"
CONFIG = '{"version":1,"config":{}}'
OTHERS = {
    "/config/users/alice": CONFIG,
    "/config/clients/app": CONFIG,
    "/kafka-acl/Topic/orders": '{"version":1,"acls":[]}',
    "/kafka-acl-changes": "",
    "/brokers/ids/1": '{"version":5}',
    "/controller": '{"version":1,"brokerid":1,"timestamp":"1"}',
    "/config/changes/config_change_0000000000": "",
    "/admin/delete_topics": "",
}


@pytest.fixture
def zookeeper():
    server = small_zookeeper(brokers=[1], topics={"orders": 2, "clicks": 1})
    make(server, {path: text for path, text in OTHERS.items() if path not in server.tree.nodes})
    return server


def restrict(zookeeper, path, permissions=0):
    zookeeper.tree.nodes[path].acls = (
        ZkAcl("sasl", "kafka", PERM_ALL),
        ZkAcl("world", "anyone", PERM_READ | permissions),
    )


async def ids(zookeeper):
    findings, _ = check_zookeeper(await survey(zookeeper.connect()))
    return [each.id.removeprefix("zookeeper-acl:") for each in findings if each.code == "zookeeper-acl"]


@pytest.mark.parametrize(
    ("path", "needed", "named"),
    [
        (STATE, PERM_WRITE, TOPICS),
        (f"{TOPICS}/orders/partitions/1", PERM_DELETE, TOPICS),
        (f"{TOPICS}/orders/partitions", PERM_CREATE | PERM_DELETE, TOPICS),
        (f"{TOPICS}/orders", PERM_WRITE | PERM_DELETE, TOPICS),
        (TOPICS, PERM_CREATE | PERM_DELETE, TOPICS),
        ("/config/topics/orders", PERM_WRITE, "/config/topics"),
        ("/config/users/alice", PERM_WRITE | PERM_CREATE, "/config/users"),
        ("/config/clients/app", PERM_WRITE, "/config/clients"),
        ("/kafka-acl/Topic/orders", PERM_WRITE, "/kafka-acl/Topic"),
        ("/kafka-acl-changes", PERM_CREATE, "/kafka-acl-changes"),
        ("/controller_epoch", PERM_WRITE, "/controller_epoch"),
        ("/", PERM_CREATE | PERM_DELETE, "/"),
        ("/controller", 0, None),
        ("/brokers/ids/1", 0, None),
        ("/config/changes/config_change_0000000000", 0, None),
    ],
)
async def test_a_znode_acl_is_reported_only_if_it_lacks_a_permission_that_the_migration_needs(
    zookeeper, path, needed, named
):
    restrict(zookeeper, path, needed)
    assert await ids(zookeeper) == []
    for permission in (PERM_WRITE, PERM_CREATE, PERM_DELETE):
        restrict(zookeeper, path, PERM_ALL & ~permission)
        assert await ids(zookeeper) == ([named] if permission & needed else [])


async def test_unwritable_topic_znodes_share_one_finding_id(zookeeper):
    restrict(zookeeper, STATE)
    restrict(zookeeper, f"{TOPICS}/clicks")
    assert await ids(zookeeper) == [TOPICS]


async def test_the_preflight_reports_a_single_finding_if_all_znodes_are_unwritable(zookeeper):
    for path in zookeeper.tree.nodes:
        restrict(zookeeper, path)
    assert await ids(zookeeper) == ["/admin/delete_topics+7.8db332ec"]


async def test_a_repeated_preflight_reads_a_topic_znodes_acl_only_if_the_znode_is_new_or_was_unwritable(
    zookeeper, monkeypatch
):
    restrict(zookeeper, STATE)
    port, read = zookeeper.connect(), []
    first = await survey(port)
    make(zookeeper, {f"{TOPICS}/new": "{}"})
    restrict(zookeeper, STATE, PERM_ALL)
    read_acls = port.read_acls
    monkeypatch.setattr(port, "read_acls", lambda paths: read.extend(paths) or read_acls(paths))
    second = await survey(port, earlier_acls=first.acls)
    assert {path for path in read if path.startswith(f"{TOPICS}/")} == {STATE, f"{TOPICS}/new"}
    assert second.acls == (await survey(port)).acls


async def test_an_unwritable_partition_added_to_a_topic_is_detected_even_if_znode_acls_are_only_sampled(
    zookeeper, monkeypatch
):
    monkeypatch.setattr(preflight_znode_acls, "SINGLE_READS_MAX", 0)
    assert await ids(zookeeper) == []
    zookeeper.set("/controller_epoch", "9")
    added = f"{TOPICS}/orders/partitions/2"
    await zookeeper.connect(set_acl=True, identities=[("sasl", "kafka")]).multi(
        [Create(added), Create(f"{added}/state")]
    )
    assert await ids(zookeeper) == [TOPICS]


def test_consecutively_created_partition_znodes_are_assumed_to_share_an_acl_if_acl_versions_match(monkeypatch):
    monkeypatch.setattr(preflight_znode_acls, "SINGLE_READS_MAX", 0)
    histories = {
        "a": (1, 0),
        "a/partitions": (2, 0),
        "a/partitions/0": (3, 0),
        "a/partitions/0/state": (4, 1),
        "a/partitions/1": (6, 0),
        "b/partitions": (7, 0),
    }
    stats = {
        f"{TOPICS}/{name}": Stat(zxid, 0, 0, 0, acl_version=changes) for name, (zxid, changes) in histories.items()
    }
    shared = [group for group in preflight_znode_acls.with_equal_acls(stats, stats) if len(group) > 1]
    assert shared == [[f"{TOPICS}/a/partitions", f"{TOPICS}/a/partitions/0"]]
