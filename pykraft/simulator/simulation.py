"""Simulates a Raft quorum on a virtual clock. A random seed determines the faults."""

import heapq
import itertools
import random
from collections import deque
from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from pykraft.core.raft.events import RaftResponse, RequestFailed, ResponseReceived, SendRequest, Tick
from pykraft.core.raft.requests import is_pre_vote
from pykraft.core.raft.voter_set import ReplicaKey, VoterNode, VoterSet
from pykraft.errors import PykraftError
from pykraft.simulator.disk import Disk
from pykraft.simulator.invariants import InvariantError, Invariants
from pykraft.simulator.process import ChangesVoters, ClientWrites, Process, directory_id

FAULTS_MS: Final = 8_000
"""The duration of the phase in which faults are injected."""
RECOVERY_MS_MAX: Final = 20_000
"""The time allowed after the faults for all voters to catch up with a leader; over ten election timeouts."""
RECOVERY_CHECK_MS: Final = 1_000
"""The interval between recovery checks. It exceeds the fetch timeout, so that nodes have noticed lost responses."""
ABSENCE_MS: Final = 2_000
WRITE_INTERVAL_MS: Final = 150
NOTES_MAX: Final = 5_000
STEPS_AT_ONCE_MAX: Final = 1_000
"""More steps than this within one virtual millisecond count as an infinite loop."""
FIRST_NODE: Final = 3000
QUORUM_SIZES: Final = (1, 2, 3, 3, 3, 5)


class Note(NamedTuple):
    """An entry in the simulation's trace. `what` is a Raft event, a Raft effect or a text."""

    time_ms: int
    node_id: int | None
    what: object


class SimulationError(PykraftError):
    """A simulation failed, usually by violating an invariant. `notes` is the trace of the preceding events."""

    def __init__(self, seed: int, reason: str, notes: list[Note]) -> None:
        super().__init__(f"seed {seed}: {reason}")
        self.seed = seed
        self.reason = reason
        self.notes = notes


@dataclass(frozen=True, slots=True)
class Faults:
    """The fault rates of one seed: a few kinds are frequent, and others never happen.

    An interval is the mean time between two faults, or 0 for never. The other fields are probabilities and maximum
    delays.
    """

    crash_interval_ms: int
    crashes_after_message: float
    partition_interval_ms: int
    pause_interval_ms: int
    clean_interval_ms: int
    loss: float
    duplicates: float
    delay_ms_max: int
    disk_ms_max: int
    read_ms_max: int

    @classmethod
    def drawn(cls, rng: random.Random) -> Faults:
        """Draw random fault rates."""
        return cls(
            crash_interval_ms=rng.choice((0, 500, 2_000)),
            crashes_after_message=rng.choice((0, 0.01, 0.05)),
            partition_interval_ms=rng.choice((0, 1_000, 3_000)),
            pause_interval_ms=rng.choice((0, 0, 3_000)),
            clean_interval_ms=rng.choice((0, 500)),
            loss=rng.choice((0, 0, 0.02, 0.2)),
            duplicates=rng.choice((0, 0, 0.1)),
            delay_ms_max=rng.choice((2, 20, 300)),
            disk_ms_max=rng.choice((0, 5, 100)),
            read_ms_max=rng.choice((0, 5, 1_000)),
        )


@dataclass(eq=False)
class Node:
    """A simulated machine, whose disk survives restarts.

    While its process waits for the disk, `waiting` holds the suspended generator of `Process.run`.
    """

    id: int
    pre_votes: bool
    disk: Disk = field(default_factory=Disk)
    process: Process | None = None
    waiting: Generator[int] | None = None
    is_paused: bool = False
    tick_ms: int | None = None


class Simulation:
    """Simulates a Raft quorum on a virtual clock, with the faults of one seed."""

    def __init__(self, seed: int, sizes: Sequence[int] = QUORUM_SIZES) -> None:
        self.seed = seed
        self.now_ms = 0
        self.notes: deque[Note] = deque(maxlen=NOTES_MAX)
        self._random = random.Random(seed)
        self._faults = Faults.drawn(self._random)
        self.records_in_answer_max = self._random.choice((1, 3, 50))
        new_releases = self._random.choice((0, 0.5, 1))
        self._nodes = {
            FIRST_NODE + at: Node(FIRST_NODE + at, pre_votes=self._random.random() < new_releases)
            for at in range(self._random.choice(sizes))
        }
        self._invariants = Invariants({node.id: node.disk for node in self._nodes.values()})
        self._due: list[tuple[int, int, Callable[[], None]]] = []
        self._numbers = itertools.count(1)
        self._cut: set[frozenset[int]] = set()
        """The pairs of nodes that cannot reach each other."""
        self._has_faults = self._has_clients = True
        self.voter_sets: dict[int, VoterSet] = {}
        self._first_voters: VoterSet | None = None
        """The initial voters of a dynamic quorum; None for a static quorum."""

    def run(self) -> None:
        """Run the simulation to its end. Raises SimulationError if an invariant is violated."""
        try:
            self._play_all()
        except Exception as error:
            reason = str(error) if isinstance(error, InvariantError) else repr(error)
            raise SimulationError(self.seed, reason, list(self.notes)) from error

    def _play_all(self) -> None:
        if self._random.random() < 0.5:
            self._first_voters = VoterSet(VoterNode(ReplicaKey(each, directory_id(each))) for each in self._nodes)
            self._again(self._random.choice((300, 2_000)), self._change_voters)
        self._begin()
        self._play(FAULTS_MS)
        self._heal()
        self._recover()
        self._check_rejoin()

    def _begin(self) -> None:
        """Start the nodes and the client, and schedule the recurring faults."""
        for node in self._nodes.values():
            self._start(node)
        self._write()
        for interval_ms, happen in (
            (self._faults.crash_interval_ms, self._crash),
            (self._faults.partition_interval_ms, self._partition),
            (self._faults.pause_interval_ms, self._pause),
            (self._faults.clean_interval_ms, self._clean),
        ):
            if interval_ms:
                self._again(interval_ms, happen)

    # -- what a process needs ------------------------------------------------------------------------------------

    def new_value(self) -> int:
        """Return a unique value for a new record."""
        return next(self._numbers)

    def note(self, node_id: int | None, what: object) -> None:
        """Add an entry to the simulation's trace."""
        self.notes.append(Note(self.now_ms, node_id, what))

    def disk_ms(self, process: Process) -> int:
        """How long the next write to a disk takes."""
        return self._random.randint(0, self._faults.disk_ms_max) if self._has_faults else 0

    def read(self, process: Process, done: Callable[[], None]) -> None:
        """Call `done` after the delay of a simulated disk read, unless the process has crashed by then."""
        wait_ms = self._random.randint(0, self._faults.read_ms_max) if self._has_faults else 0
        self._after(wait_ms, lambda: done() if self._nodes[process.node_id].process is process else None)

    def send(self, process: Process, effect: SendRequest) -> None:
        """Send a Raft request to another node through the simulated network, and deliver the response."""

        def answered(response: RaftResponse) -> None:
            self._deliver_response(effect.voter_id, process, ResponseReceived(effect.request_id, response))
            self._maybe_crash(self._nodes[effect.voter_id])

        def arrive() -> None:
            to = self._nodes[effect.voter_id]
            if to.process is None or self._is_cut(process.node_id, to.id):
                self._deliver_response(to.id, process, RequestFailed(effect.request_id))
            elif is_pre_vote(effect.request) and not to.pre_votes:
                self._deliver_response(to.id, process, RequestFailed(effect.request_id, is_unsupported=True))
            else:
                to.process.ask(effect.request, answered)
                self._work(to)

        for _ in range(self._copies()):
            self._after(self._delay_ms(), arrive)
        self._maybe_crash(self._nodes[process.node_id])

    def _deliver_response(self, sender_id: int, process: Process, event: ResponseReceived | RequestFailed) -> None:
        """Deliver a response or a failure to the requesting process, unless it has crashed or is unreachable."""

        def arrive() -> None:
            node = self._nodes[process.node_id]
            if node.process is process and not self._is_cut(sender_id, node.id):
                process.take(event)
                self._work(node)

        for _ in range(self._copies()):
            self._after(self._delay_ms(), arrive)

    def _copies(self) -> int:
        """Draw how many times a message is delivered: 0 if it is lost, 2 if it is duplicated, and otherwise 1."""
        if not self._has_faults:
            return 1
        chance = self._random.random()
        return 0 if chance < self._faults.loss else 2 if chance > 1 - self._faults.duplicates else 1

    def _delay_ms(self) -> int:
        return self._random.randint(1, self._faults.delay_ms_max) if self._has_faults else 1

    def _is_cut(self, one: int, other: int) -> bool:
        return frozenset((one, other)) in self._cut

    # -- time ----------------------------------------------------------------------------------------------------

    def _after(self, wait_ms: int, happen: Callable[[], None]) -> None:
        heapq.heappush(self._due, (self.now_ms + wait_ms, next(self._numbers), happen))

    def _again(self, interval_ms: int, happen: Callable[[], None]) -> None:
        """Call `happen` repeatedly, at random intervals with the given mean, until the faults end."""

        def happens() -> None:
            if self._has_faults:
                happen()
                self._again(interval_ms, happen)

        self._after(int(self._random.expovariate(1 / interval_ms)) + 1, happens)

    def _play(self, until_ms: int) -> None:
        steps = 0
        while self._due and self._due[0][0] <= until_ms:
            time_ms, _, happen = heapq.heappop(self._due)
            steps = 0 if time_ms > self.now_ms else steps + 1
            if steps > STEPS_AT_ONCE_MAX:
                raise InvariantError("a node does the same again and again, and its time stands still")
            self.now_ms = time_ms
            happen()
        self.now_ms = until_ms

    def _work(self, node: Node) -> None:
        """Let a node's process handle its queued events, unless it is paused or waits for its disk."""
        if node.process is not None and node.waiting is None and not node.is_paused:
            self._continue_process(node, node.process, node.process.run())

    def _continue_process(self, node: Node, process: Process, running: Generator[int]) -> None:
        if node.process is not process:
            return
        node.waiting = running
        if node.is_paused:
            return
        for wait_ms in running:
            if wait_ms:
                self._after(wait_ms, lambda: self._continue_process(node, process, running))
                return
        node.waiting = None
        deadline_ms = process.quorum.deadline_ms
        if deadline_ms is not None and deadline_ms != node.tick_ms:
            node.tick_ms = deadline_ms
            self._after(max(0, deadline_ms - self.now_ms), lambda: self._tick(node, process, deadline_ms))

    def _tick(self, node: Node, process: Process, due_ms: int) -> None:
        if node.process is process and node.tick_ms == due_ms:
            node.tick_ms = None
            process.take(Tick())
            self._work(node)

    # -- what happens --------------------------------------------------------------------------------------------

    def _write(self) -> None:
        """Send a client write to one of the nodes that believe they are the leader, and schedule the next write."""
        serving = [node for node in self._nodes.values() if node.process is not None and node.process.leads]
        if serving and self._has_clients:
            node = self._random.choice(serving)
            assert node.process is not None
            node.process.take(ClientWrites(self.new_value()))
            self._work(node)
        self._after(self._random.randint(1, 2 * WRITE_INTERVAL_MS), self._write)

    def _start(self, node: Node) -> None:
        self.note(node.id, "starts")
        node.process = self._new_process(node)
        node.waiting = node.tick_ms = None
        node.is_paused = False
        self._work(node)

    def _new_process(self, node: Node) -> Process:
        voters = tuple(self._nodes)
        first = self._first_voters
        return Process(self, node.id, voters, node.disk, self._invariants, pre_votes=node.pre_votes, first_voters=first)

    def _maybe_crash(self, node: Node) -> None:
        """Sometimes crash a node just after it has sent a message, to test that it persisted its state first."""
        if self._has_faults and self._random.random() < self._faults.crashes_after_message:
            self._after(self._random.randint(0, 1), lambda: self._crash(node))

    def _crash(self, node: Node | None = None) -> None:
        node = node or self._random.choice(list(self._nodes.values()))
        if node.process is not None and self._has_faults:
            self.note(node.id, "crashes")
            node.process = node.waiting = None
            node.disk.crash(self._random)
            down_ms = self._random.choice((10, 500, 2_000))
            self._after(self._random.randint(1, down_ms), lambda: self._start(node) if node.process is None else None)

    def _pause(self) -> None:
        node = self._random.choice(list(self._nodes.values()))
        if node.process is not None and not node.is_paused:
            self.note(node.id, "stands still")
            node.is_paused = True
            self._after(self._random.randint(100, 5_000), lambda: self._resume(node))

    def _resume(self, node: Node) -> None:
        if not node.is_paused:
            return
        self.note(node.id, "goes on")
        node.is_paused = False
        if node.process is not None and node.waiting is not None:
            self._continue_process(node, node.process, node.waiting)
        else:
            self._work(node)

    def _clean(self) -> None:
        """Make a random node take a snapshot and delete the log before it."""
        node = self._random.choice(list(self._nodes.values()))
        if node.process is not None and node.waiting is None:
            node.process.clean()

    def _change_voters(self) -> None:
        """Make a leader add a random node to the voters, or remove it if it is one."""
        leaders, node_id = self._leaders(), self._random.choice(list(self._nodes))
        if leaders:
            leader = self._random.choice(leaders)
            leader.take(ChangesVoters(node_id))
            self._work(self._nodes[leader.node_id])

    def _partition(self) -> None:
        """Replace the network partition with a new random set of cut links, which may be empty."""
        pairs = [frozenset(pair) for pair in itertools.combinations(self._nodes, 2)]
        self._cut = {pair for pair in pairs if self._random.random() < self._random.choice((0, 0.5))}
        self.note(None, f"cut: {', '.join(' and '.join(map(str, sorted(pair))) for pair in self._cut) or 'nothing'}")

    def _heal(self) -> None:
        self.note(None, "no more faults")
        self._has_faults = False
        self._cut = set()
        for node in self._nodes.values():
            self._resume(node)
            if node.process is None:
                self._start(node)

    def _recover(self) -> None:
        """Run until one node leads and all have caught up. Raises InvariantError if that takes too long."""
        for _ in range(RECOVERY_MS_MAX // RECOVERY_CHECK_MS):
            self._play(self.now_ms + RECOVERY_CHECK_MS)
            reason = self._why_not_well()
            if reason is None:
                return
        raise InvariantError(f"{RECOVERY_MS_MAX} ms after the last fault {reason}")

    def _check_rejoin(self) -> None:
        """Check that with pre-votes, a follower that returns from a network partition causes no election.

        No client writes meanwhile, so the follower's log is as long as the others'.
        """
        (leader,) = self._leaders()
        epoch, voters = leader.quorum.epoch, leader.quorum.voters.ids
        if len(voters) < 3 or not self._all_use_pre_votes:
            return
        lost = self._random.choice([node_id for node_id in voters if node_id != leader.node_id])
        others = [node_id for node_id in self._nodes if node_id != lost]
        unreachable = self._random.choice(([leader.node_id], others))
        self.note(lost, f"cannot reach {unreachable}")
        self._has_clients = False
        self._cut = {frozenset((lost, other)) for other in unreachable}
        self._play(self.now_ms + ABSENCE_MS)
        self.note(lost, "is back")
        self._cut = set()
        self._play(self.now_ms + ABSENCE_MS)
        if self._leaders() != [leader] or leader.quorum.epoch != epoch:
            raise InvariantError(f"node {lost} was away, and ends epoch {epoch} when it comes back")

    @property
    def _all_use_pre_votes(self) -> bool:
        return all(node.pre_votes for node in self._nodes.values())

    def _leaders(self) -> list[Process]:
        return [node.process for node in self._nodes.values() if node.process is not None and node.process.leads]

    def _why_not_well(self) -> str | None:
        leaders = self._leaders()
        if len(leaders) != 1:
            return f"{len(leaders)} nodes lead"
        if not leaders[0].quorum.is_voter:
            return f"node {leaders[0].node_id} leads, and is no voter"
        for node in self._nodes.values():
            if node.id not in leaders[0].quorum.voters.ids and not self._all_use_pre_votes:
                continue  # Removed voters of earlier releases can keep each other from following.
            behind = len(self._invariants.committed) - node.disk.end_offset
            if behind > 1 or node.disk.last_epoch != leaders[0].disk.last_epoch:
                return f"node {node.id} has not caught up"
        return None
