"""Runs a simulated cluster with one topic, injects faults into it, and checks that it recovers."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cache
from typing import Final

from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.settings import broker_config
from pykraft.broker.state import BrokerState
from pykraft.client.metadata_log import REPLICA_STATE_SINCE
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.model import NO_LEADER, PartitionRegistration
from pykraft.simulator.invariants import InvariantError
from pykraft.simulator.replication.broker import Broker
from pykraft.simulator.replication.controller import TOPIC, Controller
from pykraft.simulator.replication.invariants import PartitionInvariants
from pykraft.simulator.replication.world import World

type Step = Callable[[int], None]
"""A simulation action, such as a write or a fault. It takes a partition index."""

STEPS: Final = 40
LAG_TIME_MS: Final = 1_000
RECOVERY_MS_MAX: Final = 8_000
"""The time allowed for recovery. It is below an idle follower's fetch wait, so that a missed wake-up fails the run."""
RECOVERY_CHECK_MS: Final = 100


@cache
def brokers_config(release: str, fetch_bytes: int) -> ControllerConfig:
    """Return the configuration of all brokers."""
    properties = {
        "replica.lag.time.max.ms": str(LAG_TIME_MS),
        "replica.fetch.max.bytes": str(fetch_bytes),
        "transaction.abort.timed.out.transaction.cleanup.interval.ms": "200",
    }
    return broker_config(BrokerState(0, "", ("", 0), release=release), properties)


class FaultyCluster:
    """A simulated cluster of three or four brokers, with fault injection.

    Some faults call `write`, which must produce new records to a partition's leader.
    """

    def __init__(self, world: World, release: str, config: ControllerConfig, partitions: int, write: Step) -> None:
        self.world, self.write, self._random = world, write, world.random
        self.invariants = {index: PartitionInvariants(f"{TOPIC}-{index}") for index in range(partitions)}
        self.controller = Controller(world, config, self._on_change)
        self.brokers: dict[int, Broker] = {}
        for each in range(1, self._random.choice((3, 3, 4)) + 1):
            self.brokers[each] = Broker(each, world, release, config, self.controller, self.brokers, self.invariants)
        self.pace_ms = self._random.choice((20, 20, 100, 500))
        self._stopped_cleanly: set[int] = set()
        world.note(None, f"{len(self.brokers)} brokers of release {release}")

    def start(self, configs: Mapping[str, str]) -> None:
        """Start the brokers, and create the topic."""
        for broker in self.brokers.values():
            broker.start()
        self.world.play(10)
        assignments = [self._some_replicas() for _ in self.invariants]
        self.controller.create_topic(assignments, {"min.insync.replicas": self._random.choice("122"), **configs})
        self.world.play(10)

    def faults(self, delete_records: Step, *, may_lose: bool = True) -> dict[Step, float]:
        """Draw a random weight for each kind of fault, so that in one run a few kinds are frequent and the rest absent.

        Unclean elections and lost disks are included only with `may_lose`.
        """
        rng = self._random
        common = (self._kill, self._strand_records, self._move_leader, self._interrupt_leader)
        rare = (
            self._shut_down,
            self._pause,
            self._cut_off,
            self._delay_metadata,
            self._separate,
            self._reassign,
            delete_records,
            *((self._elect_uncleanly, self._restart_with_less) if may_lose else ()),
        )
        return {
            self._repair: rng.choice((0.2, 1, 4)),
            **{each: rng.choice((0, 1, 2, 3)) for each in common},
            **{each: rng.choice((0, 0, 1)) for each in rare},
        }

    def play(self, steps: Mapping[Step, float]) -> None:
        """Run STEPS actions on random partitions while the network delays and loses messages.

        `steps` maps each action to the weight with which it is drawn.
        """
        self.world.has_faults = True
        for step in self._random.choices(list(steps), list(steps.values()), k=STEPS):
            step(self._random.choice(list(self.invariants)))
            self.wait()

    def leader(self, index: int) -> tuple[Broker, SimulatedPartition] | None:
        """Return one of the brokers that believe they lead a partition, with its replica."""
        replicas = ((broker, broker.replica(index)) for broker in self.brokers.values())
        leaders = [(broker, each) for broker, each in replicas if each is not None and each.is_leader]
        return self._random.choice(leaders) if leaders else None

    def wait(self) -> None:
        """Run the simulation for a random time of at most `pace_ms`."""
        self.world.play(self._random.randint(0, self.pace_ms))

    def _some_replicas(self) -> list[int]:
        return self._random.sample(list(self.brokers), 3)

    def _some_broker(self, index: int) -> Broker:
        """Return a random broker, with extra weight on the partition's leader."""
        leader = self.controller.partitions[index].leader
        return self.brokers[self._random.choice([*self.brokers, *([leader] * 2 if leader != NO_LEADER else [])])]

    def _on_change(self, before: Mapping[int, PartitionRegistration]) -> None:
        for index, old in before.items():
            new = self.controller.partitions[index]
            text = f"{TOPIC}-{index}: leader {new.leader} in epoch {new.leader_epoch}, ISR {list(new.isr)}"
            self.world.note(None, f"{text}, replicas {list(new.replicas)}")
            if new.leader not in (NO_LEADER, *old.isr, *old.elr) and new.leader_recovery_state:
                self.invariants[index].may_lose = True
            if not set(new.elr) <= set(new.replicas):  # As in Kafka, a removed replica stays eligible without its log.
                self.invariants[index].may_lose = True
        for broker in self.brokers.values():
            broker.fetch_metadata()

    # -- administration ------------------------------------------------------------------------------------------

    def delete_records(self, index: int) -> None:
        """Delete some committed records of a partition."""
        if (leader := self.leader(index)) is not None:
            broker, replica = leader
            self.invariants[index].may_repeat = True  # A new replica does not learn of the deleted batches.
            offset = replica.delete_records(self._random.randint(0, replica.log.high_watermark))
            self.world.note(broker.id, f"{replica} deletes the records before {offset}")

    def _reassign(self, index: int) -> None:
        self.controller.reassign(index, self._some_replicas())

    def _move_leader(self, index: int, leader: int | None = None) -> None:
        state = self.controller.partitions[index]
        others = [each for each in state.isr if each != state.leader]
        if others and not (state.adding_replicas or state.removing_replicas):
            leader = leader if leader in others else self._random.choice(others)
            self.controller.reassign(index, [leader, *(each for each in state.replicas if each != leader)])
            self.controller.elect(index)

    def _elect_uncleanly(self, index: int) -> None:
        self.controller.elect(index, is_unclean=True)

    # -- faults --------------------------------------------------------------------------------------------------

    def _kill(self, index: int, broker: Broker | None = None) -> None:
        broker = broker or self._some_broker(index)
        if broker.is_running and (sum(each.is_running for each in self.brokers.values()) > 2 or self._is_rare()):
            self.world.note(broker.id, "is killed")
            broker.kill()
            self._fence_later(broker)

    def _is_rare(self) -> bool:
        return self._random.random() < 0.1

    def _fence_later(self, broker: Broker) -> None:
        identity = broker.identity

        def fence() -> None:
            if identity is broker.identity and (broker.is_cut_off or not broker.is_running):
                self.controller.fence(broker.id)

        self.world.after(self._random.randint(0, 2 * self.pace_ms), fence)

    def _shut_down(self, index: int) -> None:
        if (broker := self._some_broker(index)).is_running and not broker.is_cut_off:
            self.world.note(broker.id, "shuts down")
            self.controller.heartbeat(broker.identity, shuts_down=True)
            self.wait()
            broker.kill()
            self.controller.fence(broker.id)
            self._stopped_cleanly.add(broker.id)

    def _restart_with_less(self, index: int) -> None:
        """Restart a random broker with an empty disk or with truncated logs."""
        broker = self._some_broker(index)
        self.world.note(broker.id, "is killed, and loses records")
        broker.kill()
        self.controller.fence(broker.id)
        for each, state in self.controller.partitions.items():
            # Before KIP-903, a leader may add the broker to the ISR for what its previous incarnation had fetched.
            if broker.id in (*state.isr, *state.elr) or broker.fetch_version < REPLICA_STATE_SINCE:
                self.invariants[each].may_lose = True
        if self._random.random() < 0.5:
            broker.replicas.lose_disk()
        for replica in broker.replicas.partitions.values():
            replica.log.truncate(self._random.randint(replica.log.start_offset, replica.log.end_offset))
            self.invariants[replica.index].note_lost_records(replica)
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
        follower, leader = self.brokers[self._random.choice(list(self.brokers))], self._some_broker(index)
        self.world.note(follower.id, f"cannot reach broker {leader.id}")
        follower.unreachable.add(leader.id)
        follower.wake()

    def _set(self, broker: Broker, fault: str, *, value: bool) -> None:
        if getattr(broker, fault) != value:
            self.world.note(broker.id, f"{fault} = {value}")
            setattr(broker, fault, value)
            broker.wake()

    def _without_replication(self, index: int, happen: Callable[[], None]) -> None:
        """Pause all replication, write to the partition's leader, call `happen`, and then resume replication."""
        fetching = [each for each in self.brokers.values() if not each.is_paused]
        for broker in fetching:
            self._set(broker, "is_paused", value=True)
        self.write(index)
        happen()
        self.wait()
        for broker in fetching:
            self._set(broker, "is_paused", value=False)

    def _strand_records(self, index: int) -> None:
        """Write records that no follower fetches, and then try to kill the partition's leader."""
        if (leader := self.controller.partitions[index].leader) != NO_LEADER:
            self._without_replication(index, lambda: self._kill(index, self.brokers[leader]))

    def _interrupt_leader(self, index: int) -> None:
        """Move a partition's leadership to another replica and back, with no write in between."""
        leader = self.controller.partitions[index].leader

        def there_and_back() -> None:
            self._move_leader(index)
            self.wait()
            self._move_leader(index, leader)

        self._without_replication(index, there_and_back)

    # -- recovery ------------------------------------------------------------------------------------------------

    def _repair(self, index: int, broker: Broker | None = None) -> None:
        """End all faults of a broker."""
        broker = broker or self.brokers[self._random.choice(list(self.brokers))]
        was_cut_off = broker.is_cut_off
        broker.unreachable.clear()
        for fault in ("is_paused", "is_behind", "is_cut_off"):
            self._set(broker, fault, value=False)
        if not broker.is_running:
            self.world.note(broker.id, "starts")
            broker.start(is_clean=broker.id in self._stopped_cleanly)
            self._stopped_cleanly.discard(broker.id)
        elif was_cut_off and broker.has_published:
            self.controller.heartbeat(broker.identity)
        broker.fetch_metadata()
        broker.wake()

    def heal(self) -> None:
        """End all faults, and wait until all replicas are in sync. Raises InvariantError."""
        self.world.note(None, "all faults end")
        self.world.has_faults = False
        for broker in self.brokers.values():
            self._repair(0, broker)
        self.recover("not all replicas are in sync", self._are_in_sync)

    def recover(self, problem: str, is_done: Callable[[], bool]) -> None:
        """Run the simulation until `is_done()`. On timeout, raise InvariantError with `problem` in its message."""
        for _ in range(RECOVERY_MS_MAX // RECOVERY_CHECK_MS):
            self.world.play(RECOVERY_CHECK_MS)
            if is_done():
                return
        raise InvariantError(f"{RECOVERY_MS_MAX} ms after the last fault, {problem}")

    def _are_in_sync(self) -> bool:
        for index, state in self.controller.partitions.items():
            if state.leader == NO_LEADER:
                with suppress(ApiError):
                    self._elect_uncleanly(index)
        partitions = self.controller.partitions.values()
        return all(each.leader != NO_LEADER and len(each.isr) == len(each.replicas) for each in partitions)

    def have_committed_all(self) -> bool:
        """Return whether all replicas have their leader's log, and know that it is committed."""
        for index, state in self.controller.partitions.items():
            replicas = [self.brokers[each].replica(index) for each in state.replicas]
            offsets = {(each.log.high_watermark, each.log.end_offset) if each else (0, -1) for each in replicas}
            if len(offsets) > 1 or len(set(*offsets)) > 1:
                return False
        return True
