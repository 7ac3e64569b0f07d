"""In dual write, a znode that ZooKeeper rejects holds back its own entity and `/migration`, and nothing else."""

import pytest
import trio

from pykraft.core.migration.rejected_entities import REJECTED_ENTITIES_MAX, entity_at
from pykraft.core.migration.states import MigrationDriverState
from pykraft.protocol.records.access_control_entry_record import AccessControlEntryRecord
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.zookeeper.fake.server import Fault, FaultKind, On
from tests.core.migration.migrating_controller import Log, children, content, migrating_controller
from tests.core.migration.small_tree import AGAIN, NEW, OLD, partition, zookeeper

ACL = AccessControlEntryRecord(bytes(15) + b"\x31", 2, "private", 3, "User:u", "*", 4, 2)
MOMENT_S = 0.01
LONG_S = 200


def config(topic, value="1"):
    return ConfigRecord(resource_type=2, resource_name=topic, name="retention.ms", value=value)


def creation(name, topic_id):
    return TopicRecord(name=name, topic_id=topic_id), config(name), partition(topic_id, 0)


def close(server, path, on=On.WRITE):
    return server.inject(Fault(FaultKind.NO_AUTH, on, path, times=10**6))


def stored_offset(server):
    return content(server, "/migration")["kraft_metadata_offset"]


def reconciliations(caplog):
    return caplog.text.count("Performing a full metadata sync")


@pytest.fixture
def server():
    return zookeeper()


@pytest.fixture
async def c(server, caplog):
    async with migrating_controller(server.connect()) as controller:
        await controller.register_brokers(0, 1)
        await controller.until_written()
        caplog.set_level("INFO", "pykraft.server.migration")
        yield controller


@pytest.mark.parametrize("on", [On.WRITE, On.ANY])
async def test_later_changes_are_written_at_once_and_the_rejected_one_after_the_repair(
    autojump_clock, c, server, caplog, on
):
    offset, closed = stored_offset(server), close(server, "/config/topics/old", on)
    await c.write(config("old"))
    await trio.sleep(LONG_S)
    retries = reconciliations(caplog)
    await c.write(config("grown"), ACL, *creation("new", NEW), PartitionChangeRecord(0, OLD, leader=1, isr=[1]))
    await trio.sleep(MOMENT_S)
    closed.times = 0
    assert await c.differences() == ["UpdatePartition old", "UpdateTopicConfig topics/old"]
    assert (reconciliations(caplog), stored_offset(server)) == (retries, offset)
    assert "/config/topics/old" in c.waiting()
    assert "wrong topic config" not in caplog.text
    await c.until_written()
    assert (await c.differences(), stored_offset(server)) == ([], c.image.offset)


@pytest.mark.parametrize(
    ("path", "missing"),
    [
        ("/config/topics/new", ["CreateTopic new"]),
        ("/brokers/topics/new/partitions/0", ["CreateTopic new"]),
        ("/kafka-acl/Topic/private", ["UpdateAcl Topic:private"]),
        ("/config/changes", ["UpdateTopicConfig topics/grown", "CreateTopic new"]),
    ],
)
async def test_the_other_entities_of_a_rejected_transaction_are_written(autojump_clock, c, server, path, missing):
    offset = stored_offset(server)
    close(server, path)
    await c.write(config("grown"), ACL, *creation("new", NEW))
    await trio.sleep(MOMENT_S)
    assert (await c.differences(), stored_offset(server)) == (missing, offset)
    assert ("new" in children(server, "/config/topics")) == ("new" in children(server, "/brokers/topics"))
    notifications = children(server, "/config/changes"), children(server, "/kafka-acl-changes")
    await trio.sleep(LONG_S)
    assert (children(server, "/config/changes"), children(server, "/kafka-acl-changes")) == notifications


async def test_a_znode_that_is_too_large_holds_back_only_its_entity(autojump_clock, c):
    await c.write(*(ConfigRecord(2, "old", f"key{number}", "x" * 30_000) for number in range(40)), ACL)
    await trio.sleep(1)
    assert await c.differences() == ["UpdateTopicConfig topics/old"]
    assert "jute.maxbuffer" in c.waiting()


async def test_later_writes_neither_hasten_nor_postpone_the_retries(autojump_clock, c, server, caplog):
    close(server, "/config/topics/old")
    close(server, "/config/brokers/1")
    for second in range(30):
        rejected_anew = ConfigRecord(4, f"1{second}", "k", "v")
        await c.write(config("old", str(second)), config("grown", str(second)), rejected_anew)
        await trio.sleep(1)
    assert reconciliations(caplog) == 8, "the backoff doubles from 0.1 s, and so the eighth retry comes after 25.5 s"


async def test_a_rejected_topic_that_is_created_again_is_retried_before_the_brokers_get_it(autojump_clock, c, server):
    closed = close(server, "/config/topics/old")
    await c.write(config("old", "2"))
    await trio.sleep(LONG_S)
    closed.times = 0
    await c.write(RemoveTopicRecord(OLD))
    await c.write(*creation("old", AGAIN))
    await trio.sleep(MOMENT_S)
    assert await c.differences() == []


async def test_a_write_ends_after_too_many_rejections(autojump_clock, c, server):
    closed = close(server, "/config/brokers/")
    before = closed.times
    await c.write(*(ConfigRecord(4, str(number), "k", "v") for number in range(REJECTED_ENTITIES_MAX + 5)))
    await trio.sleep(MOMENT_S)
    assert before - closed.times == REJECTED_ENTITIES_MAX + 1
    closed.times = 0
    await c.until_written()
    assert await c.differences() == []


async def test_a_new_leader_stays_in_its_sync_until_the_znode_is_repaired(autojump_clock, c, server):
    offset, closed = stored_offset(server), close(server, "/config/topics/old")
    await c.write(config("old"))
    async with migrating_controller(server.connect(), log=Log(list(c.log.records)), epoch=2) as successor:
        await trio.sleep(LONG_S)
        assert (successor.state, stored_offset(server)) == (MigrationDriverState.SYNC_KRAFT_TO_ZK, offset)
        closed.times = 0
        await successor.until_written()
        assert await successor.differences() == []


@pytest.mark.parametrize(
    ("path", "entity"),
    [
        ("/admin/delete_topics/t", "/brokers/topics/t"),
        ("/config/users/a%40b/clients/c", "/config/users/a@b"),
        ("/config/users/a@b", "/config/users/a@b"),
        ("/kafka-acl-extended/prefixed/Topic/t", "/kafka-acl-extended/prefixed/Topic/t"),
        ("/delegation_token/tokens/t", "/delegation_token/tokens/t"),
        ("/latest_producer_id_block", "/latest_producer_id_block"),
        ("/kafka-acl-extended/prefixed/Topic", None),
        ("/config/topics", None),
    ],
)
def test_a_znode_belongs_to_its_entity_and_a_shared_parent_to_none(path, entity):
    assert entity_at(path) == entity
