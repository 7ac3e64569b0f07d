"""Simulates partition replication for one random seed: a sequence of writes and faults, and then the recovery."""

from typing import Final

from pykraft.simulator.replication.clients import Consumer, Producers
from pykraft.simulator.replication.cluster import FaultyCluster, brokers_config
from pykraft.simulator.replication.controller import TOPIC
from pykraft.simulator.replication.world import World

RELEASES: Final = ("3.4.1", "3.9.1", "4.1.2")
"""The simulated releases: one without broker epochs in Fetch, one with them, and one with eligible leader replicas."""


class ReplicationSimulation:
    """Simulates partition replication with the writes and faults of one seed."""

    def __init__(self, seed: int) -> None:
        self._world = world = World(seed)
        self.notes = world.notes
        release = world.random.choice(RELEASES)
        config = brokers_config(release, world.random.choice((100, 200, 10_000)))
        partitions = world.random.choice((1, 1, 1, 2))
        self._cluster = FaultyCluster(world, release, config, partitions, lambda index: self._producers[index].write())
        self._producers: list[Producers] = [Producers(self._cluster, index) for index in range(partitions)]

    @property
    def now_ms(self) -> int:
        """The virtual time."""
        return self._world.now_ms

    def run(self) -> None:
        """Run the simulation to its end. Raises SimulationError if an invariant is violated."""
        with self._world.running():
            self._play_all()

    def _play_all(self) -> None:
        cluster = self._cluster
        cluster.start({})
        topic_id = cluster.controller.image.topics_by_name[TOPIC].id
        has_consumer = self._world.random.random() < 0.3
        consumer = Consumer(cluster.brokers[1], topic_id, cluster.invariants) if has_consumer else None
        cluster.play({self._write: 8, **cluster.faults(cluster.delete_records)})
        cluster.heal()
        for index in cluster.invariants:
            self._write_again(index)
        cluster.recover("not all replicas have the high watermark", cluster.have_committed_all)
        if consumer is not None:
            cluster.recover("the consumer does not get all records", lambda: self._has_read_all(consumer))
        for index, state in cluster.controller.partitions.items():
            logs = {each: replica.log for each in state.replicas if (replica := cluster.brokers[each].replica(index))}
            cluster.invariants[index].check_end(logs, state.leader)

    def _write(self, index: int) -> None:
        if (kind := self._world.random.random()) < 0.25:
            self._producers[index].write_idempotent()
        else:
            self._producers[index].write(needs_all=kind < 0.9)

    def _write_again(self, index: int) -> None:
        producers, invariants = self._producers[index], self._cluster.invariants[index]
        before = producers.acknowledged
        producers.write()
        self._cluster.recover(f"{TOPIC}-{index} acknowledges nothing", lambda: producers.acknowledged > before)
        if not (invariants.may_lose or invariants.may_repeat):
            self._cluster.recover(f"{TOPIC}-{index} rejects the idempotent producer", lambda: not producers.is_retrying)

    def _has_read_all(self, consumer: Consumer) -> bool:
        replicas = consumer.broker.replicas.partitions.values()
        return all(consumer.positions[each.index] == each.log.high_watermark for each in replicas)
