"""Simulates transactional producers and consumers for one random seed, with faults and log compaction."""

from collections.abc import Iterator
from functools import partial
from itertools import count
from typing import Final

from pykraft.broker.log_cleaner import may_diverge
from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.storage.compaction import compact, compact_now, due_offset
from pykraft.broker.transactions.transaction import VERSION_2
from pykraft.core.image.metadata_version import TRANSACTION_VERSION
from pykraft.simulator.invariants import InvariantError
from pykraft.simulator.replication.broker import Broker
from pykraft.simulator.replication.cluster import FaultyCluster, Step, brokers_config
from pykraft.simulator.replication.controller import TOPIC
from pykraft.simulator.replication.world import World
from pykraft.simulator.transactions.clients import DATA_PARTITIONS, Reader, TransactionalProducer
from pykraft.simulator.transactions.coordinator import STATE_PARTITION, Coordinator
from pykraft.simulator.transactions.invariants import TransactionInvariants
from pykraft.simulator.transactions.tasks import sleep, spawn, while_running

RELEASES: Final = ("3.4.1", "3.9.1", "4.4.0")
"""The simulated releases: one without transaction verification, one with it, and one with transaction version 2."""
TRANSACTIONAL_IDS: Final = ("x", "y")
HORIZON_MS: Final = 3_600_000
"""The topic's delete.retention.ms.

It exceeds a simulation's length because, as in Kafka, a replica that is offline for longer misses transaction markers.
"""
WRITE_WAIT_MS: Final = 100
LOSSY_SHARE: Final = 0.25
"""The share of seeds that may have data-losing faults, after which the transaction invariants need not hold."""


class TransactionSimulation:
    """Simulates transactional producers and read_committed consumers with the faults of one seed."""

    def __init__(self, seed: int) -> None:
        self._world = world = World(seed)
        self._random, self.notes = world.random, world.notes
        release = self._random.choice(RELEASES)
        config = brokers_config(release, self._random.choice((200, 10_000, 10_000)))
        self._cluster = cluster = FaultyCluster(world, release, config, 1 + len(DATA_PARTITIONS), self._let_write)
        version = VERSION_2 if any(each.name == TRANSACTION_VERSION for each in config.release.features) else 0
        if version:
            cluster.controller.enable(TRANSACTION_VERSION, version)
        self._invariants, producer_ids = TransactionInvariants(cluster.invariants), count()
        self._coordinators: dict[int, Coordinator] = {}
        for broker in cluster.brokers.values():
            self._coordinators[broker.id] = Coordinator(broker, version, producer_ids, self._coordinators)
        for each in cluster.invariants.values():
            each.is_compacted = True
        self._producers: list[TransactionalProducer] = []
        self._latest: dict[str, TransactionalProducer] = {}

    @property
    def now_ms(self) -> int:
        """The virtual time."""
        return self._world.now_ms

    def run(self) -> None:
        """Run the simulation to its end. Raises SimulationError if an invariant is violated."""
        with self._world.running():
            self._play_faults()
            self._cluster.heal()
            if not self._invariants.may_lose:
                self._check_end()

    def _play_faults(self) -> None:
        cluster, rng = self._cluster, self._random
        cluster.start({"cleanup.policy": "compact,delete", "segment.ms": "50", "delete.retention.ms": str(HORIZON_MS)})
        self._restart_producers()
        for index in DATA_PARTITIONS:
            reader = Reader(index, self._invariants)
            spawn(self._world, partial(reader.follow, cluster), lambda: self._world.has_faults)
        own = {
            self._restart_producers: 4,
            self._replace_producer: rng.choice((0, 0.5, 1)),
            self._stop_producer: rng.choice((0, 0.5)),
            self._clean: rng.choice((0, 2, 5)),
        }
        faults = cluster.faults(self._delete_records, may_lose=rng.random() < LOSSY_SHARE)
        cluster.play(own | {partial(self._after_write, fault): weight for fault, weight in faults.items()})

    # -- steps ---------------------------------------------------------------------------------------------------

    def _after_write(self, fault: Step, index: int) -> None:
        """Inject a fault right after the partition leader's next append, or after WRITE_WAIT_MS without one."""
        if (leader := self._cluster.leader(index)) is not None:
            log = leader[1].log
            end_offset = log.end_offset
            self._world.play(WRITE_WAIT_MS, until=lambda: log.end_offset > end_offset)
        fault(index)

    def _let_write(self, index: int) -> None:
        self._cluster.wait()

    def _start_producer(self, name: str) -> None:
        self._latest[name] = TransactionalProducer(name, self._cluster, self._coordinators, self._invariants)
        self._producers.append(self._latest[name])

    def _restart_producers(self, index: int = 0) -> None:
        for name in TRANSACTIONAL_IDS:
            if name not in self._latest or not self._latest[name].is_running:
                self._start_producer(name)

    def _replace_producer(self, index: int) -> None:
        """Start a second producer with the same transactional id. The previous one continues until it is fenced."""
        self._start_producer(self._random.choice(TRANSACTIONAL_IDS))

    def _stop_producer(self, index: int) -> None:
        self._latest[self._random.choice(TRANSACTIONAL_IDS)].is_running = False

    def _delete_records(self, index: int) -> None:
        if index != STATE_PARTITION:
            self._cluster.delete_records(index)

    def _clean(self, index: int) -> None:
        for broker in self._cluster.brokers.values():
            if broker.is_running and (replica := broker.replica(index)) is not None and self._random.random() < 0.7:
                spawn(self._world, partial(self._compact, broker, replica), while_running(broker))

    async def _compact(self, broker: Broker, replica: SimulatedPartition) -> None:
        if any(other.index == replica.index and may_diverge(other, replica) for _, other in self._replicas()):
            return
        log, config, now_ms = replica.log, replica.config, self._world.wall_time_ms()
        end_offset = due_offset(log, config, now_ms)
        steps = compact_now(log, config, now_ms) if end_offset is None else compact(log, config, end_offset, now_ms)
        for _ in steps:
            await sleep(self._world, self._world.delay_ms())
        self._world.note(broker.id, f"{replica} is compacted before offset {log.segments.cleaned_offset}")
        broker.check()

    # -- the end -------------------------------------------------------------------------------------------------

    def _check_end(self) -> None:
        """Run the simulation's final checks.

        No transaction may hang, new producers must be able to commit, and consumers must read the committed data both
        before and after compaction. The producers are stopped abruptly, so that only the coordinator can end their
        transactions.
        """
        cluster = self._cluster
        self._settle()
        self._restart_producers()
        cluster.recover("a new producer cannot commit", self._have_new_producers_committed)
        self._settle()
        self._read_all()
        for after_ms in (0, 0, HORIZON_MS):  # The records, their transactions, and then their markers go.
            for _, replica in self._replicas():
                for _ in compact_now(replica.log, replica.config, self._world.wall_time_ms() + after_ms):
                    pass
        self._read_all()

    def _have_new_producers_committed(self) -> bool:
        self._restart_producers()
        return all(each.commits for each in self._latest.values())

    def _settle(self) -> None:
        for each in self._producers:
            each.is_running = False
        self._cluster.recover("a transaction hangs", self._are_all_ended)

    def _are_all_ended(self) -> bool:
        shards = [each.shard for each in self._coordinators.values() if each.epoch >= 0]
        return (
            all(each.start_ms < 0 or not each.partitions for shard in shards for each in shard.table.by_id.values())
            and all(replica.log.last_stable_offset == replica.log.end_offset for _, replica in self._replicas())
            and self._cluster.have_committed_all()
        )

    def _replicas(self) -> Iterator[tuple[Broker, SimulatedPartition]]:
        for broker in self._cluster.brokers.values():
            yield from ((broker, each) for each in broker.replicas.partitions.values())

    def _read_all(self) -> None:
        async def read(broker: Broker, reader: Reader, end_offset: int) -> None:
            while reader.position < end_offset:
                position = reader.position
                await reader.fetch(broker)
                if reader.position == position:
                    raise InvariantError(f"{TOPIC}-{reader.index}: a reader at broker {broker.id} stops at {position}")

        readers = []
        for broker, replica in self._replicas():
            if replica.index != STATE_PARTITION:
                readers.append((broker, replica.log, reader := Reader(replica.index, self._invariants)))
                spawn(self._world, partial(read, broker, reader, replica.log.end_offset), lambda: True)
        self._world.play(0)
        for broker, log, reader in readers:
            who = f"a reader of {TOPIC}-{reader.index} at broker {broker.id}"
            self._invariants.check_whole(who, reader.index, log.start_offset, reader.records)
