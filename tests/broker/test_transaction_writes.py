"""Tests of transaction coordinator writes that fail after their record has been appended."""

from itertools import count

from pykraft.broker.transactions.transaction import State
from pykraft.core.controller.errors import ApiError
from pykraft.simulator.replication.cluster import FaultyCluster, brokers_config
from pykraft.simulator.replication.controller import TOPIC
from pykraft.simulator.replication.world import World
from pykraft.simulator.transactions.coordinator import Coordinator
from pykraft.simulator.transactions.tasks import spawn


def test_a_commit_whose_write_has_failed_is_not_aborted_later():
    """A later abort could cause contradictory markers, since a new coordinator might load only the commit record."""
    cluster = FaultyCluster(World(1), "3.9.1", brokers_config("3.9.1", 10_000), 2, lambda index: None)
    coordinators, producer_ids, errors = {}, count(), []
    for each in cluster.brokers.values():
        coordinators[each.id] = Coordinator(each, 0, producer_ids, coordinators)
    cluster.start({"min.insync.replicas": "2"})
    shard = coordinators[cluster.leader(0)[0].id].shard

    def set_paused(is_paused):
        for each in cluster.brokers.values():
            each.is_paused = is_paused
            each.wake()

    async def commit():
        producer = await shard.init_producer("x", 300, -1, -1)
        await shard.add_partitions("x", producer, [(TOPIC, 1)], 0)
        set_paused(True)
        try:
            await shard.end("x", producer, 0, commits=True)
        except ApiError as error:
            errors.append(error)

    spawn(cluster.world, commit, lambda: True)
    cluster.recover("the write does not fail", lambda: errors)
    cluster.world.play(500)
    set_paused(False)
    cluster.recover("the transaction does not end", lambda: not shard.table.by_id["x"].partitions)
    assert shard.table.by_id["x"].state is State.CompleteCommit
