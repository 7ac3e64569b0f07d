"""Simulates migrations from ZooKeeper in which controllers, brokers and ZooKeeper fail.

The quorum is that of `Simulation`. The real server code runs on each voter, in trio with a virtual clock, so that a
seed always gives the same run.
"""

import math
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Any, Final

import trio

from pykraft.core.controller.controller_registration import register_controller
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.log.batch import Batch
from pykraft.core.migration.states import MigrationDriverState
from pykraft.errors import root_causes
from pykraft.protocol.messages.controller_registration_response import ControllerRegistrationResponseData
from pykraft.protocol.record_frame import decode_record
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.uuids import uuid_to_text
from pykraft.server.quorum.voter_connections import VoterUnreachableError
from pykraft.simulator.brokers import SILENCE_S_MAX, MigratingBroker, TopicClient
from pykraft.simulator.change_client import make_changes
from pykraft.simulator.controllers import Controller
from pykraft.simulator.invariants import InvariantError
from pykraft.simulator.process import Process
from pykraft.simulator.simulation import QUORUM_SIZES, Faults, Node, Simulation
from pykraft.simulator.zookeeper import Session
from pykraft.simulator.zookeeper_facts import Comparison
from pykraft.zookeeper.fake.server import Fault, FaultKind
from pykraft.zookeeper.fake.small_cluster import BROKERS, TOPICS, small_zookeeper

FAULTS_MS: Final = 12_000
START_MS: Final = 1_700_000_000_000
PAUSE_CHECK_S: Final = 0.05
STUCK_MS_MAX: Final = 5_000
CALM_MS: Final = 4_000
"""How long the clients keep making changes after the last fault.

No failover happens in this period, so no full sync can hide a missed dual write.
"""
RECOVERY_S_MAX: Final = 90.0
"""The time allowed to reach dual write after the faults. The migration may back off for up to a minute."""
SETTLE_S_MAX: Final = 5.0
"""The time allowed after recovery for the last changes to reach the brokers."""
RECOVERY_CHECK_S: Final = 1.0
ZOOKEEPER_FAULTS: Final = (FaultKind.LOSE_BEFORE_APPLY, FaultKind.LOSE_AFTER_APPLY, FaultKind.EXPIRE)


class MigrationSimulation(Simulation):
    """Simulates a ZooKeeper migration with the faults of one seed."""

    def __init__(self, seed: int, sizes: Sequence[int] = QUORUM_SIZES) -> None:
        super().__init__(seed, sizes)
        self._faults = _drawn(self._random)
        self.batches: dict[int, Batch | None] = {}
        self._zookeeper = small_zookeeper()
        self._zookeeper.now_ms = self.wall_ms
        self._zookeeper_delay_ms_max = self._random.choice((1, 10, 100))
        self._late_write_probability = self._random.choice((0, 0.1))
        """The probability that a ZooKeeper write is delayed, possibly until another controller has taken over."""
        self._zookeeper_fault_interval_ms = self._random.choice((0, 500, 3_000))
        self._silence_interval_ms = self._random.choice((0, 3_000))
        self._brokers = [MigratingBroker(each, random.Random(self.new_value())) for each in BROKERS]
        self._client = TopicClient(random.Random(self.new_value()))
        self._topics = set(TOPICS)
        self._topic_ids: set[str] = set()
        self._read = 0
        """The number of committed records already read into `_topics` and `_topic_ids`."""
        self._nursery: trio.Nursery | None = None

    def _play_all(self) -> None:
        # Seed trio's scheduler as pytest-trio does, so that a seed always gives the same order of tasks.
        trio._core._run._ALLOW_DETERMINISTIC_SCHEDULING = True  # type: ignore[misc]  # Final to type checkers
        trio._core._run._r.seed(self.seed)
        try:
            trio.run(self._migrate, clock=VirtualClock(self._due_s, self._run_due))
        except BaseExceptionGroup as errors:
            raise root_causes(errors)[0] from errors

    async def _migrate(self) -> None:
        try:
            async with trio.open_nursery() as self._nursery:
                self._begin()
                for broker in self._brokers:
                    self._nursery.start_soon(broker.run, self)
                await self._run_clients()
                await self._finish()
                self._nursery.cancel_scope.cancel()
        finally:
            self._due.clear()  # No simulation event may run while trio shuts down.

    async def _run_clients(self) -> None:
        """Run the clients that change metadata, while faults are injected and for CALM_MS afterwards."""
        self._after(FAULTS_MS, self._heal)
        with trio.move_on_at((FAULTS_MS + CALM_MS) / 1000):
            async with trio.open_nursery() as clients:
                clients.start_soon(self._client.run, self)
                clients.start_soon(make_changes, self, random.Random(self.seed))

    def _begin(self) -> None:
        super()._begin()
        for interval_ms, happen in (
            (self._zookeeper_fault_interval_ms, self._disturb_zookeeper),
            (self._silence_interval_ms, self._silence),
        ):
            if interval_ms:
                self._again(interval_ms, happen)

    # -- time ----------------------------------------------------------------------------------------------------

    def _due_s(self) -> float:
        """Return the time of the next scheduled callback, or infinity."""
        return self._due[0][0] / 1000 if self._due else math.inf

    def _run_due(self) -> None:
        """Run the scheduled callbacks that are due, and pass any exception to the nursery."""

        async def fail(error: Exception) -> None:
            raise error

        assert self._nursery is not None
        try:
            self._play(self._trio_ms())
        except Exception as error:  # Trio's loop would end with an error of its own.
            self._nursery.start_soon(fail, error)

    def _after(self, wait_ms: int, happen: Callable[[], None]) -> None:
        self.now_ms = self._trio_ms()
        super()._after(wait_ms, happen)

    def _trio_ms(self) -> int:
        return round(trio.current_time() * 1000)

    def wall_ms(self) -> int:
        """Return the simulated wall-clock time, in ms since 1970."""
        return START_MS + self._trio_ms()

    # -- controllers ---------------------------------------------------------------------------------------------

    def _write(self) -> None:
        """Do nothing: admin clients replace the base simulation's writes."""

    def _new_process(self, node: Node) -> Process:
        voters = tuple(self._nodes)
        controller = Controller(self, node.id, voters, node.disk, self._invariants, pre_votes=node.pre_votes)
        assert self._nursery is not None
        self._nursery.start_soon(controller.serve)
        return controller

    def _crash(self, node: Node | None = None) -> None:
        node = node or self._random.choice(list(self._nodes.values()))
        process = node.process
        super()._crash(node)
        if isinstance(process, Controller) and node.process is None:
            process.killed.cancel()

    def act(self, process: Process) -> None:
        """Let a process handle its queued events, unless it has crashed."""
        self.now_ms = self._trio_ms()
        node = self._nodes[process.node_id]
        if node.process is process:
            self._work(node)

    def find_active(self) -> Controller | None:
        """Return a random one of the controllers that believe they are active, or None."""
        active = self._active()
        return self._random.choice(active) if active else None

    def _active(self) -> list[Controller]:
        processes = [node.process for node in self._nodes.values()]
        return [each for each in processes if isinstance(each, Controller) and each.writer.is_active]

    async def ask(self, voter_id: int, request: Any) -> ControllerRegistrationResponseData:
        """Deliver a ControllerRegistration request to a voter and return its response. Raises VoterUnreachableError."""
        await trio.sleep(self._delay_ms() / 1000)
        to = self._nodes[voter_id].process
        if not isinstance(to, Controller) or self._is_cut(request.controller_id, voter_id):
            raise VoterUnreachableError
        try:
            return await to.writer.write(lambda ctx: register_controller(ctx, request), runs_in_premigration=True)
        except ApiError as error:
            return ControllerRegistrationResponseData(error_code=error.code)

    # -- brokers -------------------------------------------------------------------------------------------------

    @asynccontextmanager
    async def connect(self, host: str, port: int, *details: object) -> AsyncIterator[MigratingBroker]:
        """Yield the simulated broker with this port, which stands in for a connection."""
        await trio.lowlevel.checkpoint()
        yield self._brokers[port]

    def _silence(self) -> None:
        """Stop a random broker's heartbeats for a random time."""
        broker = self._random.choice(self._brokers)
        broker.is_silent = True
        self.note(None, f"broker {broker.broker_id} is silent")
        self._after(round(self._random.uniform(0, SILENCE_S_MAX) * 1000), lambda: setattr(broker, "is_silent", False))

    # -- ZooKeeper -----------------------------------------------------------------------------------------------

    def zookeeper(self, node_id: int) -> Session:
        """Open a ZooKeeper session for a controller."""
        session = Session(self._zookeeper, node_id, self)
        self._zookeeper.open(session)
        return session

    async def carry(self, node_id: int, request: Callable[[], Awaitable[Any]], *, is_write: bool) -> Any:
        """Deliver a ZooKeeper request after a random delay, and return the response.

        The request waits while its node is paused, and arrives even if the node crashes.
        """
        responses: list[Any] = []
        has_response = trio.Event()

        async def travel() -> None:
            wait_ms = self._random.randint(0, self._zookeeper_delay_ms_max)
            if is_write and self._has_faults and self._random.random() < self._late_write_probability:
                wait_ms = self._random.randint(0, STUCK_MS_MAX)
            await trio.sleep(wait_ms / 1000)
            while self._nodes[node_id].is_paused:  # noqa: ASYNC110  it goes on when something happens to it
                await trio.sleep(PAUSE_CHECK_S)
            responses.append(await request())
            has_response.set()

        assert self._nursery is not None
        self._nursery.start_soon(travel)
        await has_response.wait()
        return responses[0]

    def _disturb_zookeeper(self) -> None:
        kind = self._random.choice(ZOOKEEPER_FAULTS)
        self.note(None, f"ZooKeeper: {kind.value}")
        self._zookeeper.inject(Fault(kind))

    @property
    def committed_offset(self) -> int:
        """The offset of the last committed record."""
        return len(self._invariants.committed) - 1

    @property
    def committed_topics(self) -> set[str]:
        """The names of all topics that were ever created."""
        self._read_committed()
        return self._topics

    def is_from_lost_log(self, zk_epoch: int) -> bool:
        """Return False, since this simulation never replaces a metadata log."""
        return False

    def on_topic_replaced(self, node_id: int, name: str, topic_id: str) -> None:
        """Raise InvariantError if a controller removed a topic from ZooKeeper that the committed log never had."""
        self._read_committed()
        if topic_id not in self._topic_ids:
            raise InvariantError(f"controller {node_id} deletes topic {name} from ZooKeeper, which its log never had")

    def _read_committed(self) -> None:
        for record in self._invariants.committed[self._read :]:
            self._read += 1
            batch = self.batches.get(record.value)
            if batch is not None and not batch.header.is_control:
                messages = [decode_record(value).message for value in batch.values]
                topics = [each for each in messages if isinstance(each, TopicRecord)]
                self._topics.update(each.name for each in topics)
                self._topic_ids.update(uuid_to_text(each.topic_id) for each in topics)

    # -- the end -------------------------------------------------------------------------------------------------

    def _heal(self) -> None:
        super()._heal()
        self._zookeeper.faults.clear()
        for broker in self._brokers:
            broker.is_silent = False

    async def _finish(self) -> None:
        """Check that after the faults the migration reaches dual write, and ZooKeeper and the
        brokers catch up in time.
        """
        for limit_s, left in ((RECOVERY_S_MAX, self._why_not_in_dual_write), (SETTLE_S_MAX, self._what_is_missing)):
            deadline_s = trio.current_time() + limit_s
            while (reason := await left()) is not None:
                if trio.current_time() > deadline_s:
                    raise InvariantError(f"all has been well for {limit_s:.0f} s, and {reason}")
                await trio.sleep(RECOVERY_CHECK_S)

    async def _why_not_in_dual_write(self) -> str | None:
        await trio.lowlevel.checkpoint()
        reason = self._why_not_well()
        if reason is not None:
            return reason
        active = self._active()
        if len(active) != 1:
            return f"{len(active)} controllers are active"
        migration = active[0].migration
        state = migration.driver.state
        is_done = state is MigrationDriverState.DUAL_WRITE and not migration.is_writing
        return None if is_done else f"controller {active[0].node_id} still writes in {state.name}"

    async def _what_is_missing(self) -> str | None:
        """Describe a change that ZooKeeper or a broker lacks, or return None.

        Raises InvariantError if an acknowledged topic creation or deletion is missing from the metadata log.
        """

        def look(image: MetadataImage) -> tuple[Comparison, list[int]]:
            lost = self._client.what_is_lost(image)
            if lost:
                raise InvariantError(f"{', '.join(sorted(lost))}: not as it was acknowledged")
            ignorant = [each.broker_id for each in self._brokers if not each.knows(image)]
            return Comparison(image, self._zookeeper.tree), ignorant

        comparison, ignorant = await self._active()[0].writer.read(look)
        if difference := await comparison.first_difference():
            return difference
        return f"broker {ignorant[0]} was not sent everything" if ignorant else None


class VirtualClock(trio.abc.Clock):
    """A trio clock that jumps to the next trio deadline or simulation event as soon as no task can run.

    `due_s` returns the time of the next simulation event, and `happen` runs it. A separate task with trio's MockClock
    would take 50% longer.
    """

    def __init__(self, due_s: Callable[[], float], happen: Callable[[], None]) -> None:
        self._now_s = 0.0
        self._due_s = due_s
        self._run_due = happen

    def start_clock(self) -> None:
        """Do nothing: the virtual time starts at 0."""

    def current_time(self) -> float:
        """Return the virtual time in seconds."""
        return self._now_s

    def deadline_to_sleep_time(self, deadline: float) -> float:
        """Advance to the deadline or the next simulation event instead of sleeping.

        Trio calls this when no task can run.
        """
        due_s = self._due_s()
        next_s = min(due_s, deadline)
        if next_s == math.inf:
            return next_s  # Something else wakes trio.
        self._now_s = max(self._now_s, next_s)
        if due_s <= deadline:
            self._run_due()
        return 0


def _drawn(rng: random.Random) -> Faults:
    """Draw random fault rates. They are lower than for a plain quorum, so that the migration can make progress."""
    return Faults(
        crash_interval_ms=rng.choice((0, 3_000, 6_000)),
        crashes_after_message=rng.choice((0, 0.0005)),
        partition_interval_ms=rng.choice((0, 4_000)),
        pause_interval_ms=rng.choice((0, 4_000)),
        clean_interval_ms=rng.choice((0, 500)),
        loss=rng.choice((0, 0.01)),
        duplicates=rng.choice((0, 0.1)),
        delay_ms_max=rng.choice((2, 20)),
        disk_ms_max=rng.choice((0, 5)),
        read_ms_max=rng.choice((0, 5)),
    )
