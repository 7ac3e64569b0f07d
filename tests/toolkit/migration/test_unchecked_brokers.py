"""Tests which traces in ZooKeeper make a broker unchecked once the controller has trimmed its log."""

import pytest

from pykraft.core.image.model import ZkMigrationState
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.toolkit.migration.log_history.single_delta import SingleDelta
from pykraft.toolkit.migration.log_history.unchecked_brokers import unchecked_brokers
from pykraft.zookeeper.fake.server import FakeZooKeeper, Fault, FaultKind, On
from pykraft.zookeeper.znodes import encode_config
from tests.toolkit.migration.histories import History

SNAPSHOT_OFFSET = 50
TOPIC, USER = "/brokers/topics/orders", "/config/users/bob"
CREDENTIAL, EMPTY = encode_config({"SCRAM-SHA-256": "secret"}), encode_config({})


def recreate(zookeeper):
    zookeeper.delete(TOPIC)
    zookeeper.create(TOPIC)


def closing(path):
    return lambda zookeeper: zookeeper.inject(Fault(FaultKind.NO_AUTH, On.READ, path))


async def unchecked_after(change, *, copy_offset=SNAPSHOT_OFFSET, has_scram=True):
    history, zookeeper, delta = History(), FakeZooKeeper(), SingleDelta(SNAPSHOT_OFFSET)
    for id_, epoch, is_zk in (1, SNAPSHOT_OFFSET, True), (2, SNAPSHOT_OFFSET + 1, True), (3, 1, False):
        history.add(RegisterBrokerRecord(id_, is_migrating_zk_broker=is_zk, broker_epoch=epoch))
    for topic in "audit", "orders":
        history.create(topic)
        zookeeper.create(f"/brokers/topics/{topic}")
    if has_scram:
        history.add_user("alice")
    for user, config in ("alice", CREDENTIAL), ("bob", CREDENTIAL), ("deleted-earlier", EMPTY):
        zookeeper.create(f"/config/users/{user}", config)
    zookeeper.create("/migration")
    change(zookeeper)
    zookeeper.set("/migration", "{}")
    delta.add(ZkMigrationStateRecord(ZkMigrationState.MIGRATION), copy_offset)
    return await unchecked_brokers(zookeeper.connect(), history.image, delta)


TRACES = {
    "recreated topic": recreate,
    "unwritten topic": lambda zookeeper: zookeeper.delete(TOPIC),
    "deleted credential": lambda zookeeper: zookeeper.set(USER, EMPTY),
    "other mechanism": lambda zookeeper: zookeeper.set(USER, encode_config({"SCRAM-SHA-512": "secret"})),
    "malformed user": lambda zookeeper: zookeeper.set(USER, "{"),
} | {f"closed {path}": closing(path) for path in (TOPIC, USER, "/config/users", "/migration")}


@pytest.mark.parametrize("trace", TRACES)
async def test_a_trace_of_a_deletion_names_the_zookeeper_mode_brokers_that_registered_before_the_records(trace):
    assert await unchecked_after(TRACES[trace]) == [1]


async def test_reassignments_passwords_and_default_quotas_are_no_traces():
    def change(zookeeper):
        zookeeper.set(TOPIC, "{}")
        zookeeper.set(USER, CREDENTIAL)
        zookeeper.create("/config/users/<default>", EMPTY)

    assert await unchecked_after(change) == []


async def test_users_do_not_count_in_a_cluster_without_scram():
    assert await unchecked_after(closing(USER), has_scram=False) == []


async def test_no_broker_is_unchecked_while_all_records_since_the_copy_exist():
    assert await unchecked_after(recreate, copy_offset=SNAPSHOT_OFFSET + 1) == []
