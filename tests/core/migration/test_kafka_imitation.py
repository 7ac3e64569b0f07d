"""Tests that `like_kafka` reproduces known failures of Kafka's controller in taking over and writing to ZooKeeper.

By default, pykraft reports that Kafka would have failed, and continues.
"""

import pytest

from pykraft.core.controller.migration_differences import DifferencePolicy, ReproducedError
from pykraft.core.migration.operations import ZkOperation, ZkOperationType
from pykraft.core.migration.states import EMPTY
from pykraft.server.migration.fenced_writes import MigrationChangedError, MigrationZooKeeper
from pykraft.zookeeper import paths
from pykraft.zookeeper.errors import ConnectionLossError
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.port import Create
from tests.core.migration.migrating_controller import content, make, text

LEADER = EMPTY.with_leader(3000, 7)
TOPIC_ZNODES = [paths.topic("t"), paths.topic_config("t"), f"{paths.topic('t')}/partitions"]
NEW_TOPIC = [ZkOperation(ZkOperationType.CREATE_TOPIC, "t", [Create(path, b"new") for path in TOPIC_ZNODES])]


class Site:
    """A fake ZooKeeper with /controller_epoch 50. `avoided` lists the Kafka problems that pykraft reports avoiding."""

    def __init__(self):
        self.server = FakeZooKeeper(now_ms=lambda: 1)
        make(self.server, {paths.CONTROLLER_EPOCH: "50"})
        self.port = self.server.connect()
        self.avoided = []

    async def claim(self, *, like_kafka, leader=LEADER):
        differences = DifferencePolicy(like_kafka, lambda difference, _: self.avoided.append(difference.label))
        zookeeper = MigrationZooKeeper(self.port, lambda: 1, differences)
        await zookeeper.read_migration_state()
        return zookeeper, await zookeeper.claim(leader)


@pytest.fixture
def site():
    return Site()


async def test_taking_over_zookeeper_again_in_the_same_epoch_fails_only_in_like_kafka_mode(site):
    await site.claim(like_kafka=False)
    with pytest.raises(ReproducedError, match="leftover-claim"):
        await site.claim(like_kafka=True)
    _, state = await site.claim(like_kafka=False)
    assert (state.zk_controller_epoch, site.avoided) == (51, ["leftover-claim"])


async def test_taking_over_zookeeper_twice_in_one_epoch_succeeds_and_reports_an_avoided_kafka_problem(site):
    zookeeper, _ = await site.claim(like_kafka=False)
    assert (await zookeeper.claim(LEADER)).zk_controller_epoch == 51
    assert site.avoided == ["interrupted-write"]


@pytest.mark.parametrize(("like_kafka", "epoch"), [(True, 51), (False, 91)])
async def test_the_controller_epoch_znode_is_raised_above_the_quorum_epoch_except_in_like_kafka_mode(
    site, like_kafka, epoch
):
    await site.claim(like_kafka=like_kafka, leader=EMPTY.with_leader(3000, 90))
    assert content(site.server, paths.CONTROLLER_EPOCH) == epoch


async def test_in_like_kafka_mode_an_edited_migration_znode_stops_writes_until_the_next_epoch(site):
    zookeeper, state = await site.claim(like_kafka=True)
    site.server.set(paths.MIGRATION, state.encode())
    for attempt in (state, state.with_migration_version(state.migration_zk_version + 1)):
        with pytest.raises(ReproducedError, match="changed-migration"):
            await zookeeper.write(NEW_TOPIC, attempt, store=True)
    assert await zookeeper.write([], state, store=True) == state
    with pytest.raises(ReproducedError, match="changed-migration"):
        await zookeeper.claim(LEADER)
    assert (paths.topic("t") in site.server.tree.nodes, site.avoided) == (False, [])

    await zookeeper.write(NEW_TOPIC, await zookeeper.claim(EMPTY.with_leader(3000, 8)), store=True)
    assert text(site.server, paths.topic("t")) == "new"


async def test_by_default_writes_resume_after_the_migration_znode_is_changed_or_deleted(site):
    zookeeper, state = await site.claim(like_kafka=False)
    site.server.set(paths.MIGRATION, state.encode())
    with pytest.raises(MigrationChangedError):
        await zookeeper.write(NEW_TOPIC, state, store=True)
    await zookeeper.learn_version(state)
    site.server.delete(paths.MIGRATION)
    await zookeeper.write(NEW_TOPIC, await zookeeper.learn_version(state), store=True)
    assert (text(site.server, paths.topic("t")), site.avoided) == ("new", ["changed-migration"] * 2)


async def test_in_like_kafka_mode_a_leftover_config_znode_makes_a_topic_creation_fail_halfway(site):
    zookeeper, state = await site.claim(like_kafka=True)
    make(site.server, {paths.topic_config("t"): "old"})
    with pytest.raises(ReproducedError, match="leftover-config"):
        await zookeeper.write(NEW_TOPIC, state.with_offset(9, 7), store=True)
    assert [text(site.server, path) for path in TOPIC_ZNODES] == ["new", "old", "new"]
    assert content(site.server, paths.MIGRATION)["kraft_metadata_offset"] == -1


@pytest.mark.parametrize(("is_applied", "avoided"), [(True, ["lost-response"]), (False, [])])
async def test_a_write_is_reported_if_zookeeper_applied_it_but_the_response_was_lost(
    site, monkeypatch, is_applied, avoided
):
    zookeeper, state = await site.claim(like_kafka=False)
    multi = site.port.multi

    async def lose_response(ops):
        if is_applied:
            await multi(ops)
        raise ConnectionLossError("lost")

    monkeypatch.setattr(site.port, "multi", lose_response)
    with pytest.raises(ConnectionLossError):
        await zookeeper.write(NEW_TOPIC, state, store=True)
    monkeypatch.undo()
    await zookeeper.learn_version(await zookeeper.learn_version(state))
    assert site.avoided == avoided


async def test_by_default_creating_a_topic_overwrites_a_leftover_config_znode(site):
    zookeeper, state = await site.claim(like_kafka=False)
    make(site.server, {paths.topic_config("t"): "old"})
    await zookeeper.write(NEW_TOPIC, state, store=True)
    assert ({text(site.server, path) for path in TOPIC_ZNODES}, site.avoided) == ({"new"}, ["leftover-config"])


@pytest.mark.parametrize(("quorum_epoch", "avoided"), [(52, []), (53, ["controller-epoch"])])
async def test_kafkas_epoch_bug_is_reported_if_the_kraft_epoch_is_at_least_3_above_the_zookeeper_epoch(
    site, quorum_epoch, avoided
):
    await site.claim(like_kafka=False, leader=EMPTY.with_leader(3000, quorum_epoch))
    assert site.avoided == avoided


async def test_in_like_kafka_mode_a_topics_leftover_config_znode_prevents_creating_the_next_topic(site):
    zookeeper, state = await site.claim(like_kafka=True)
    make(site.server, {paths.topic_config("t"): "old"})
    following = ZkOperation(ZkOperationType.CREATE_TOPIC, "t2", [Create(paths.topic("t2"), b"new")])
    with pytest.raises(ReproducedError, match="leftover-config"):
        await zookeeper.write([*NEW_TOPIC, following], state, store=True)
    assert site.server.get_children(paths.BROKER_TOPICS) == ["t"]
