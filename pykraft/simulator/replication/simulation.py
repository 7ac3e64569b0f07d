"""One seed of replication: a cluster, a sequence of writes and faults, and the recovery from them."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cache
from typing import Final

from pykraft.broker.settings import broker_config
from pykraft.broker.state import BrokerState
from pykraft.client.metadata_log import REPLICA_STATE_SINCE
from pykraft.controller.configs.controller_config import ControllerConfig
from pykraft.controller.errors import ApiError
from pykraft.image.model import NO_LEADER, PartitionRegistration
from pykraft.simulator.invariants import InvariantError
from pykraft.simulator.replication.broker import Broker
from pykraft.simulator.replication.clients import Consumer, Producers
from pykraft.simulator.replication.controller import TOPIC, Controller
from pykraft.simulator.replication.invariants import PartitionInvariants
from pykraft.simulator.replication.world import World
from pykraft.simulator.simulation import SimulationError

RELEASES: Final = ("3.4.1", "3.9.1", "4.1.2")
"""Without broker epochs in Fetch; with them; with eligible leader replicas."""
STEPS: Final = 40
LAG_TIME_MS: Final = 1_000
RECOVERY_MS_MAX: Final = 8_000
"""Shorter than the wait of an idle follower, so that a follower which is not woken fails the seed."""
RECOVERY_CHECK_MS: Final = 100


@cache
def _config(release: str, fetch_bytes: int) -> ControllerConfig:
    properties = {"replica.lag.time.max.ms": str(LAG_TIME_MS), "replica.fetch.max.bytes": str(fetch_bytes)}
    return broker_config(BrokerState(0, "", ("", 0), release=release), properties)


class ReplicationSimulation:
    """`run` plays one seed to its end. Each seed has a few kinds of fault often, and the others never."""

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self._world = world = World(seed)
        self._random = rng = world.random
        self.notes = world.notes
        release = rng.choice(RELEASES)
        config = _config(release, rng.choice((100, 200, 10_000)))
        indexes = range(rng.choice((1, 1, 1, 2)))
        self._invariants = {index: PartitionInvariants(f"{TOPIC}-{index}") for index in indexes}
        self._controller = controller = Controller(world, config, self._on_change)
        self._brokers: dict[int, Broker] = {}
        for each in range(1, rng.choice((3, 3, 4)) + 1):
            self._brokers[each] = Broker(each, world, release, config, controller, self._brokers, self._invariants)
        self._producers = {each: Producers(world, self._brokers, each, self._invariants[each]) for each in indexes}
        self._stopped_cleanly: set[int] = set()
        self._pace_ms = rng.choice((20, 20, 100, 500))
        world.note(None, f"{len(self._brokers)} brokers of release {release}")

    @property
    def now_ms(self) -> int:
        """The virtual time."""
        return self._world.now_ms

    def run(self) -> None:
        """Raises SimulationError."""
        try:
            self._play_all()
        except Exception as error:
            reason = str(error) if isinstance(error, InvariantError) else repr(error)
            raise SimulationError(self.seed, reason, list(self.notes)) from error

    def _play_all(self) -> None:
        world, rng = self._world, self._random
        for broker in self._brokers.values():
            broker.start()
        world.play(10)
        self._controller.create_topic([self._some_replicas() for _ in self._invariants], rng.choice((1, 2, 2)))
        world.play(10)
        topic_id = self._controller.image.topics_by_name[TOPIC].id
        consumer = Consumer(self._brokers[1], topic_id, self._invariants) if rng.random() < 0.3 else None
        world.has_faults, steps = True, self._steps()
        for step in rng.choices(list(steps), list(steps.values()), k=STEPS):
            step(rng.choice(list(self._invariants)))
            self._wait()
        self._heal()
        self._recover("not all replicas are in sync", self._are_in_sync)
        for index in self._producers:
            self._write_again(index)
        self._recover("not all replicas have the high watermark", self._have_committed_all)
        if consumer is not None:
            self._recover("the consumer does not get all records", lambda: self._has_read_all(consumer))
        for index, state in self._controller.partitions.items():
            logs = {each: replica.log for each in state.replicas if (replica := self._brokers[each].replica(index))}
            self._invariants[index].check_end(logs, state.leader)

    def _steps(self) -> dict[Callable[[int], None], float]:
        """Return what happens in this seed, with weights."""
        rng = self._random
        common = (self._kill, self._strand_records, self._move_leader, self._interrupt_leader)
        rare = (
            self._shut_down, self._pause, self._cut_off, self._delay_metadata, self._separate, self._reassign,
            self._delete_records, self._elect_uncleanly, self._restart_with_less,
        )  # fmt: skip
        return {
            self._write: 8,
            self._repair: rng.choice((0.2, 1, 4)),
            **{each: rng.choice((0, 1, 2, 3)) for each in common},
            **{each: rng.choice((0, 0, 1)) for each in rare},
        }

    def _wait(self) -> None:
        self._world.play(self._random.randint(0, self._pace_ms))

    def _some_replicas(self) -> list[int]:
        return self._random.sample(list(self._brokers), 3)

    def _some_broker(self, index: int) -> Broker:
        """Return the leader of a partition, or any broker."""
        leader = self._controller.partitions[index].leader
        return self._brokers[self._random.choice([*self._brokers, *([leader] * 2 if leader != NO_LEADER else [])])]

    def _on_change(self, before: Mapping[int, PartitionRegistration]) -> None:
        for index, old in before.items():
            new = self._controller.partitions[index]
            text = f"{TOPIC}-{index}: leader {new.leader} in epoch {new.leader_epoch}, ISR {list(new.isr)}"
            self._world.note(None, f"{text}, replicas {list(new.replicas)}")
            if new.leader not in (NO_LEADER, *old.isr, *old.elr) and new.leader_recovery_state:
                self._invariants[index].may_lose = True
        for broker in self._brokers.values():
            broker.fetch_metadata()

    # -- clients -------------------------------------------------------------------------------------------------

    def _write(self, index: int) -> None:
        if (kind := self._random.random()) < 0.25:
            self._producers[index].write_idempotent()
        else:
            self._producers[index].write(needs_all=kind < 0.9)

    def _delete_records(self, index: int) -> None:
        if (leader := self._producers[index].leader()) is not None:
            broker, replica = leader
            self._invariants[index].may_repeat = True  # A new replica does not learn of the deleted batches.
            offset = replica.delete_records(self._random.randint(0, replica.log.high_watermark))
            self._world.note(broker.id, f"{replica} deletes the records before {offset}")

    def _reassign(self, index: int) -> None:
        self._controller.reassign(index, self._some_replicas())

    def _move_leader(self, index: int, leader: int | None = None) -> None:
        state = self._controller.partitions[index]
        others = [each for each in state.isr if each != state.leader]
        if others and not (state.adding_replicas or state.removing_replicas):
            leader = leader if leader in others else self._random.choice(others)
            self._controller.reassign(index, [leader, *(each for each in state.replicas if each != leader)])
            self._controller.elect(index)

    def _elect_uncleanly(self, index: int) -> None:
        self._controller.elect(index, is_unclean=True)

    # -- faults --------------------------------------------------------------------------------------------------

    def _kill(self, index: int, broker: Broker | None = None) -> None:
        broker = broker or self._some_broker(index)
        if broker.is_running and (sum(each.is_running for each in self._brokers.values()) > 2 or self._is_rare()):
            self._world.note(broker.id, "is killed")
            broker.kill()
            self._fence_later(broker)

    def _is_rare(self) -> bool:
        return self._random.random() < 0.1

    def _fence_later(self, broker: Broker) -> None:
        identity = broker.identity

        def fence() -> None:
            if identity is broker.identity and (broker.is_cut_off or not broker.is_running):
                self._controller.fence(broker.id)

        self._world.after(self._random.randint(0, 2 * self._pace_ms), fence)

    def _shut_down(self, index: int) -> None:
        if (broker := self._some_broker(index)).is_running and not broker.is_cut_off:
            self._world.note(broker.id, "shuts down")
            self._controller.heartbeat(broker.identity, shuts_down=True)
            self._wait()
            broker.kill()
            self._controller.fence(broker.id)
            self._stopped_cleanly.add(broker.id)

    def _restart_with_less(self, index: int) -> None:
        """Restart a broker with an empty disk, or without the end of its logs."""
        broker = self._some_broker(index)
        self._world.note(broker.id, "is killed, and loses records")
        broker.kill()
        self._controller.fence(broker.id)
        for each, state in self._controller.partitions.items():
            # Before KIP-903, a leader may add the broker to the ISR for what its previous incarnation had fetched.
            if broker.id in (*state.isr, *state.elr) or broker.fetch_version < REPLICA_STATE_SINCE:
                self._invariants[each].may_lose = True
        if self._random.random() < 0.5:
            broker.replicas.lose_disk()
        for replica in broker.replicas.partitions.values():
            replica.log.truncate(self._random.randint(replica.log.start_offset, replica.log.end_offset))
            self._invariants[replica.index].has_lost_records(replica)
        self._stopped_cleanly.discard(broker.id)
        broker.start()

    def _pause(self, index: int) -> None:
        self._set(self._some_broker(index), "is_paused", value=True)

    def _delay_metadata(self, index: int) -> None:
        self._set(self._some_broker(index), "is_behind", value=True)

    def _cut_off(self, index: int) -> None:
        self._set(broker := self._some_broker(index), "is_cut_off", value=True)
        self._fence_later(broker)

    def _separate(self, index: int) -> None:
        follower, leader = self._brokers[self._random.choice(list(self._brokers))], self._some_broker(index)
        self._world.note(follower.id, f"cannot reach broker {leader.id}")
        follower.unreachable.add(leader.id)
        follower.wake()

    def _set(self, broker: Broker, fault: str, *, value: bool) -> None:
        if getattr(broker, fault) != value:
            self._world.note(broker.id, f"{fault} = {value}")
            setattr(broker, fault, value)
            broker.wake()

    def _without_replication(self, index: int, happen: Callable[[], None]) -> None:
        """Give the leader records that no follower gets before something has happened."""
        fetching = [each for each in self._brokers.values() if not each.is_paused]
        for broker in fetching:
            self._set(broker, "is_paused", value=True)
        self._producers[index].write()
        happen()
        self._wait()
        for broker in fetching:
            self._set(broker, "is_paused", value=False)

    def _strand_records(self, index: int) -> None:
        """End a leader whose last records nobody has."""
        if (leader := self._controller.partitions[index].leader) != NO_LEADER:
            self._without_replication(index, lambda: self._kill(index, self._brokers[leader]))

    def _interrupt_leader(self, index: int) -> None:
        """Let another replica lead for a moment, in which it writes nothing."""
        leader = self._controller.partitions[index].leader

        def there_and_back() -> None:
            self._move_leader(index)
            self._wait()
            self._move_leader(index, leader)

        self._without_replication(index, there_and_back)

    # -- recovery ------------------------------------------------------------------------------------------------

    def _repair(self, index: int, broker: Broker | None = None) -> None:
        """End all faults of a broker."""
        broker = broker or self._brokers[self._random.choice(list(self._brokers))]
        was_cut_off = broker.is_cut_off
        broker.unreachable.clear()
        for fault in ("is_paused", "is_behind", "is_cut_off"):
            self._set(broker, fault, value=False)
        if not broker.is_running:
            self._world.note(broker.id, "starts")
            broker.start(is_clean=broker.id in self._stopped_cleanly)
            self._stopped_cleanly.discard(broker.id)
        elif was_cut_off and broker.has_published:
            self._controller.heartbeat(broker.identity)
        broker.fetch_metadata()
        broker.wake()

    def _heal(self) -> None:
        self._world.note(None, "all faults end")
        self._world.has_faults = False
        for broker in self._brokers.values():
            self._repair(0, broker)

    def _recover(self, problem: str, is_done: Callable[[], bool]) -> None:
        for _ in range(RECOVERY_MS_MAX // RECOVERY_CHECK_MS):
            self._world.play(RECOVERY_CHECK_MS)
            if is_done():
                return
        raise InvariantError(f"{RECOVERY_MS_MAX} ms after the last fault, {problem}")

    def _write_again(self, index: int) -> None:
        producers, invariants = self._producers[index], self._invariants[index]
        before = producers.acknowledged
        producers.write()
        self._recover(f"{TOPIC}-{index} acknowledges nothing", lambda: producers.acknowledged > before)
        if not (invariants.may_lose or invariants.may_repeat):
            self._recover(f"{TOPIC}-{index} rejects the idempotent producer", lambda: not producers.is_retrying)

    def _are_in_sync(self) -> bool:
        for index, state in self._controller.partitions.items():
            if state.leader == NO_LEADER:
                with suppress(ApiError):
                    self._elect_uncleanly(index)
        partitions = self._controller.partitions.values()
        return all(each.leader != NO_LEADER and len(each.isr) == len(each.replicas) for each in partitions)

    def _have_committed_all(self) -> bool:
        for index, state in self._controller.partitions.items():
            replicas = [self._brokers[each].replica(index) for each in state.replicas]
            offsets = {(each.log.high_watermark, each.log.end_offset) if each else (0, -1) for each in replicas}
            if len(offsets) > 1 or len(set(*offsets)) > 1:
                return False
        return True

    def _has_read_all(self, consumer: Consumer) -> bool:
        replicas = consumer.broker.replicas.partitions.values()
        return all(consumer.positions[each.index] == each.log.high_watermark for each in replicas)
