"""Tests ZooKeeper writes that span several transactions, and the intermediate states that a broker can read."""

import json

import pytest

from pykraft.core.controller.migration_differences import DifferencePolicy
from pykraft.core.migration import operations
from pykraft.core.migration.operations import MULTI_OPERATIONS_MAX, ZkOperation, ZkOperationType, fenced, split
from pykraft.core.migration.states import EMPTY
from pykraft.core.migration.zk_planner import ZkPlanner
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.server.migration.fenced_writes import ATTEMPTS_MAX, MigrationZooKeeper
from pykraft.zookeeper import jute, paths
from pykraft.zookeeper.acls import CREATOR_ALL_WORLD_READ
from pykraft.zookeeper.errors import ConnectionLossError, RequestFailedError
from pykraft.zookeeper.port import ANY_VERSION, Create, Delete, SetData

from .migrating_controller import children, content, make
from .zk_sides import EPOCH, TOPIC, config, topic, topic_id

COMPACT = {"cleanup.policy": "compact"}
MANY = range(1, ATTEMPTS_MAX + 3)


def seen_after_each_transaction(sides, observe):
    """Call `observe()` after each later ZooKeeper transaction, and return the list that collects its results."""
    seen, multi = [], sides.port.multi

    async def observed(ops):
        results = await multi(ops)
        seen.append(observe())
        return results

    sides.port.multi = observed
    return seen


@pytest.mark.parametrize("new", [{}, COMPACT])
@pytest.mark.parametrize("is_missed", [False, True], ids=["dual write", "reconcile"])
async def test_a_recreated_topics_config_and_its_change_notification_are_written_in_one_transaction(
    sides, new, is_missed
):
    await sides.both(*topic(1, "t", MULTI_OPERATIONS_MAX // 2 - 1), config(TOPIC, "t", "retention.ms", "1"))
    seen = seen_after_each_transaction(
        sides, lambda: (content(sides.server, paths.topic_config("t"))["config"], len(sides.config_changes()))
    )
    records = [RemoveTopicRecord(topic_id(1)), *topic(2, "t"), *(config(TOPIC, "t", *each) for each in new.items())]
    if is_missed:
        sides.apply(*records)
    assert await (sides.reconcile() if is_missed else sides.follow(*records)) == {"DeleteTopic": 1, "CreateTopic": 1}
    assert seen == [({"retention.ms": "1"}, 1), (new, 2)]


@pytest.mark.parametrize("is_recreated", [True, False], ids=["recreated", "new"])
@pytest.mark.parametrize("operations_max", [5, 6, 7, 8, 9, 10])
async def test_an_interrupted_topic_creation_leaves_no_orphaned_config_znode(
    sides, monkeypatch, is_recreated, operations_max
):
    """The next sync would wrongly report an orphaned config znode as Kafka's `leftover-config` problem."""

    def exists(path):
        return path in sides.server.tree.nodes

    await sides.both(*topic(1, "t" if is_recreated else "other"))
    monkeypatch.setattr(operations, "MULTI_OPERATIONS_MAX", operations_max)
    seen = seen_after_each_transaction(sides, lambda: (exists(paths.topic_config("t")), exists(paths.topic("t"))))
    await sides.both(RemoveTopicRecord(topic_id(1)), *topic(2, "t"))
    assert set(seen) - {(False, False)} == {(True, True)}


@pytest.mark.parametrize("operations_max", [5, 6, 7, 8])
async def test_recreating_a_topic_changes_the_topic_id_and_the_config_in_one_zookeeper_transaction(
    sides, monkeypatch, operations_max
):
    def topic_and_config():
        return content(sides.server, paths.topic("t"))["topic_id"], content(sides.server, paths.topic_config("t"))

    await sides.both(*topic(1, "t"), config(TOPIC, "t", "retention.ms", "1"))
    before = topic_and_config()
    monkeypatch.setattr(operations, "MULTI_OPERATIONS_MAX", operations_max)
    seen = seen_after_each_transaction(sides, topic_and_config)
    await sides.both(RemoveTopicRecord(topic_id(1)), *topic(2, "t"))
    assert all(each in (before, topic_and_config()) for each in seen)


async def test_reconciling_after_an_interrupted_topic_recreation_reports_no_orphaned_config_znode(sides):
    avoided, multi = [], sides.port.multi
    differences = DifferencePolicy(on_avoided=lambda difference, _: avoided.append(difference.label))
    sides.zookeeper = MigrationZooKeeper(sides.port, lambda: 1, differences)

    async def fail_at_the_creation(ops):
        if any(isinstance(op, Create) and op.path == paths.topic("t") for op in ops):
            raise ConnectionLossError("lost")
        return await multi(ops)

    await sides.both(*topic(1, "t", MULTI_OPERATIONS_MAX // 2 - 1), config(TOPIC, "t", "retention.ms", "1"))
    avoided.clear()
    sides.port.multi = fail_at_the_creation
    with pytest.raises(ConnectionLossError):
        await sides.follow(RemoveTopicRecord(topic_id(1)), *topic(2, "t"))
    sides.port.multi = multi
    await sides.reconcile()
    assert (avoided, content(sides.server, paths.topic_config("t"))["config"], await sides.reconcile()) == ([], {}, {})


async def test_deleting_a_topic_creates_no_config_change_notification(sides):
    await sides.both(*topic(1, "t"), config(TOPIC, "t", "retention.ms", "1"))
    await sides.both(RemoveTopicRecord(topic_id(1)))
    assert (children(sides.server, paths.CONFIG_TOPICS), sides.config_changes()) == ([], ["topics/t"])


async def test_in_like_kafka_mode_a_new_topic_without_configs_gets_no_change_notification(sides):
    sides.apply(*topic(1, "t"))
    planner = ZkPlanner(EPOCH, differences=DifferencePolicy(like_kafka=True))
    await sides.run(planner.delta(sides.image, sides.image.take_delta()))
    assert (content(sides.server, paths.topic_config("t"))["config"], sides.config_changes()) == ({}, [])


async def test_a_diff_lists_both_a_missing_topic_and_its_config(sides):
    sides.apply(*topic(1, "t"), config(TOPIC, "t", "retention.ms", "1"))
    found = ZkPlanner(EPOCH, tidies=False).reconcile_topics(sides.image, ["t"], {})
    assert [f"{each.type} {each.subject}" for each in found] == ["CreateTopic t", "UpdateTopicConfig topics/t"]


async def test_deleting_many_topics_also_deletes_their_third_party_child_znodes(sides):
    await sides.both(*(record for n in MANY for record in topic(n, f"t{n}")))
    make(sides.server, {f"{paths.topic(f't{n}')}/owner/team": "payments" for n in MANY})
    await sides.both(*(RemoveTopicRecord(topic_id(n)) for n in MANY))
    assert children(sides.server, paths.BROKER_TOPICS) == []


async def test_a_reconcile_deletes_many_acls_whose_names_have_a_slash(sides):
    make(sides.server, {f"/kafka-acl/Group/team{n}/app": json.dumps({"version": 1, "acls": []}) for n in MANY})
    assert await sides.reconcile() == {"DeleteAcl": len(MANY)}
    assert children(sides.server, "/kafka-acl/Group") == []


async def test_set_data_on_missing_znodes_creates_them_even_across_many_transactions(sides):
    sides.port.request_bytes_max = 3_000
    writes = tuple(SetData(f"/missing/{n}", bytes(1_000), ANY_VERSION) for n in MANY)
    await sides.run([ZkOperation(ZkOperationType.UPDATE_CONFIG, "missing", writes)])
    assert len(children(sides.server, "/missing")) == len(MANY)


async def test_deleting_a_znode_fails_if_another_client_adds_a_child_before_each_retry(sides):
    await sides.run([])
    make(sides.server, {"/a/first": None})
    sent = seen_after_each_transaction(sides, lambda: None)
    read_many = sides.port.read_many

    async def then_add_a_child(requests):
        results = await read_many(requests)
        make(sides.server, {f"/a/{len(sides.server.tree.nodes)}": None})
        return results

    sides.port.read_many = then_add_a_child
    with pytest.raises(RequestFailedError, match="NOT_EMPTY"):
        await sides.run([ZkOperation(ZkOperationType.DELETE_TOPIC, "a", (Delete("/a", ANY_VERSION),))])
    assert len(sent) == 1 + ATTEMPTS_MAX


@pytest.mark.parametrize("chroot", ["", "/kafka", "/\u00e4" * 400])
def test_splitting_a_write_into_transactions_includes_the_chroot_prefix_in_their_size(chroot):
    for batch in split([Create(f"/{n}", bytes(10)) for n in range(100)], 8_000, chroot):
        body = jute.encode_multi(
            fenced(batch, EMPTY, store=True), jute.Chroot(chroot), lambda _: CREATOR_ALL_WORLD_READ
        )
        assert len(body) <= 8_000
