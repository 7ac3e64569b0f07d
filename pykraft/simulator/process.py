"""Simulates a controller process that drives the Raft state machine in the same way as the real server."""

import random
from collections import deque
from collections.abc import Callable, Generator, Sequence
from functools import partial
from typing import Final, NamedTuple, Protocol

from pykraft.core.raft import snapshot_requests, voter_changes
from pykraft.core.raft.config import QuorumConfig
from pykraft.core.raft.events import (
    AppendControlRecords,
    AppendFetched,
    Effect,
    Event,
    HighWatermarkAdvanced,
    Ignored,
    LeaderChanged,
    LogFlushed,
    PersistQuorumState,
    RaftRequest,
    RaftResponse,
    Reply,
    ReplyFetch,
    RequestReceived,
    SendRequest,
    Started,
    StoreSnapshot,
    TruncateLog,
)
from pykraft.core.raft.node import RaftNode
from pykraft.core.raft.requests import is_pre_vote
from pykraft.core.raft.roles import Role
from pykraft.core.raft.voter_changes import VoterChangeError
from pykraft.core.raft.voter_set import KRAFT_VOTERS, RecordedVoters, ReplicaKey, VoterNode, VoterSet
from pykraft.protocol.messages.fetch_snapshot_response import FetchSnapshotResponseData, PartitionSnapshot
from pykraft.protocol.messages.vote_request import VoteRequestData
from pykraft.protocol.messages.vote_response import VoteResponseData
from pykraft.protocol.uuids import ZERO_UUID, Uuid
from pykraft.simulator.disk import Disk, Record, decode, encode
from pykraft.simulator.invariants import InvariantError, Invariants

CLUSTER_ID: Final = "simulated"
API_VERSION: Final = 1
"""The API version of simulated Raft requests.

It only affects whether responses include endpoints, and simulated nodes have none.
"""

SNAPSHOT_PIECE_BYTES: Final = 200

type Waits = Generator[int, None, Event | None]
"""A generator that yields a process's disk waits in ms, and returns the Raft event that follows, if any."""


class World(Protocol):
    """The clock, network and disk timing that a simulation provides to a process."""

    now_ms: int
    records_in_answer_max: int
    """The most records that a Fetch response may contain."""

    def send(self, process: Process, effect: SendRequest) -> None:
        """Carry a request to another node."""

    voter_sets: dict[int, VoterSet]
    """Maps the unique value of each simulated VotersRecord to the voter set that it stands for."""

    def new_value(self) -> int:
        """Return a unique value for a new record."""

    def disk_ms(self, process: Process) -> int:
        """Return the duration of the process's next disk write."""

    def read(self, process: Process, done: Callable[[], None]) -> None:
        """Call `done` after the delay of a simulated disk read."""

    def note(self, node_id: int, what: object) -> None:
        """Add a node's Raft event or effect to the simulation's trace."""


def directory_id(node_id: int) -> Uuid:
    """Return the directory id of a simulated node, derived from its node id."""
    return node_id.to_bytes(len(ZERO_UUID))


def _voters_in(world: World, records: Sequence[Record], offset: int = 0) -> tuple[RecordedVoters, ...]:
    """Return the voter sets in these records, with their offsets. The first record is at `offset`."""
    sets = world.voter_sets
    return tuple(RecordedVoters(at, sets[each.value]) for at, each in enumerate(records, offset) if each.value in sets)


class ClientWrites(NamedTuple):
    """A client's request to append a record with this value."""

    value: int


class ChangesVoters(NamedTuple):
    """A request to remove a node from the voters, or to add it if it is not a voter."""

    node_id: int


class Process:
    """One incarnation of a simulated Raft node, from its start to its crash.

    `leads` is true once it was notified that it is the leader. `pre_votes` enables pre-votes (KIP-996). With
    `first_voters`, the quorum is dynamic (KIP-853) and starts with those voters.
    """

    def __init__(
        self,
        world: World,
        node_id: int,
        voters: tuple[int, ...],
        disk: Disk,
        invariants: Invariants,
        *,
        pre_votes: bool = False,
        first_voters: VoterSet | None = None,
    ) -> None:
        recorded: tuple[RecordedVoters, ...] = ()
        if first_voters is not None:
            recorded = RecordedVoters(-1, first_voters), *_voters_in(world, disk.records)
        # Shorter than Kafka's defaults, so that there is time for several elections.
        config = QuorumConfig(
            node_id,
            CLUSTER_ID,
            voters,
            election_timeout_ms=300,
            fetch_timeout_ms=700,
            pre_votes=pre_votes,
            directory_id=directory_id(node_id),
            recorded=recorded,
        )
        self.node_id = node_id
        self.disk = disk
        self.quorum = RaftNode(config, disk, disk.quorum_state, random.Random(world.new_value()))
        self.leads = False
        self._world = world
        self._invariants = invariants
        self._events: deque[Event | ClientWrites | ChangesVoters] = deque([Started()])
        self._pending_requests: dict[int, tuple[RaftRequest, Callable[[RaftResponse], None]]] = {}
        self._unacknowledged: deque[tuple[int, Record]] = deque()
        self._tokens = 0
        self._received = b""
        """The snapshot bytes fetched so far."""

    def ask(self, request: RaftRequest, reply: Callable[[RaftResponse], None]) -> None:
        """Queue an incoming Raft request. `reply` is called with its response."""
        self._tokens += 1
        self._pending_requests[self._tokens] = request, reply
        self.take(RequestReceived(self._tokens, request, api_version=API_VERSION))

    def take(self, event: Event | ClientWrites | ChangesVoters) -> None:
        """Queue an event for `run` to handle."""
        self._events.append(event)

    def run(self) -> Generator[int]:
        """Handle all queued events, and yield the duration in ms of each wait for the disk."""
        while self._events:
            event: Event | ClientWrites | ChangesVoters | None = self._events.popleft()
            if isinstance(event, ClientWrites):
                event = yield from self._write(event.value)
            elif isinstance(event, ChangesVoters):
                event = yield from self._change_voters(event.node_id)
            # An event that results from an effect is handled before the queued events, as `RaftNode` requires.
            while event is not None:
                self._world.note(self.node_id, event)
                effects = self.quorum.step(event, self._world.now_ms)
                if isinstance(event, Started):
                    self._invariants.check_epoch(self.node_id, self.quorum.epoch)
                event = None
                for effect in effects:
                    self._world.note(self.node_id, effect)
                    event = (yield from self._perform(effect)) or event

    def _write(self, value: int) -> Waits:
        if not self.leads:
            return None  # The client is told to ask another controller.
        record, offset = Record(self.quorum.epoch, value), self.disk.end_offset
        self._unacknowledged.append((offset, record))
        return (yield from self._append([record]))

    def _electable(self) -> set[int]:
        """Return the ids of the current and the previous voters, since the last voter change may
        not be committed yet.
        """
        recorded = self.quorum.recorded_voters
        before = None if recorded is None else self.quorum.voters_before(recorded.offset)
        return {*self.quorum.voters.ids, *(() if before is None else before.ids)}

    def _change_voters(self, node_id: int) -> Waits:
        """Remove a node from the voters, or add it if it is not a voter. Do nothing if the change is not allowed."""
        if not self.leads:
            return None
        key, quorum = ReplicaKey(node_id, directory_id(node_id)), self.quorum
        try:
            if quorum.voters.has(key):
                voters = voter_changes.removed(quorum, key)
            else:
                voters = voter_changes.added(quorum, VoterNode(key), self._world.now_ms)
        except VoterChangeError:
            return None
        value = self._world.new_value()
        self._world.voter_sets[value] = voters
        return (yield from self._append([Record(quorum.epoch, value)]))

    def _perform(self, effect: Effect) -> Waits:
        match effect:
            case PersistQuorumState(state):
                yield self._world.disk_ms(self)
                self.disk.quorum_state = state
                self._invariants.check_epoch(self.node_id, state.leader_epoch)
                if state.leader_id >= 0:
                    self._invariants.leads(state.leader_id, state.leader_epoch)
            case AppendControlRecords(epoch, records):
                self._invariants.check_election(self.node_id, epoch, self._electable())
                written = [Record(epoch, self._world.new_value()) for _ in records]
                for record, (kind, value) in zip(written, records, strict=True):
                    if kind == KRAFT_VOTERS:
                        self._world.voter_sets[record.value] = VoterSet.decode(value)
                return (yield from self._append(written))
            case AppendFetched(data):
                offset, fetched = decode(data)
                count = effect.accepted_count(offset, (record.epoch for record in fetched), self.disk.end_offset)
                if not count:
                    return LogFlushed(self.disk.end_offset)
                return (yield from self._append(fetched[:count]))
            case StoreSnapshot(end_offset, _, position, data, is_last):
                yield self._world.disk_ms(self)
                self._received = self._received[:position] + data
                if is_last:
                    self.disk.records, self.disk.start_offset = decode(self._received)[1], end_offset
                    self._invariants.writes(self.node_id, 0, self.disk.records)
                return LogFlushed(self.disk.end_offset, _voters_in(self._world, self.disk.records) if is_last else ())
            case TruncateLog(end_offset):
                self._invariants.truncates(self.node_id, end_offset)
                yield self._world.disk_ms(self)
                del self.disk.records[end_offset:]
                return LogFlushed(end_offset)
            case _:
                self._apply_effect(effect)
        return None

    def _apply_effect(self, effect: Effect) -> None:
        """Carry out an effect that changes nothing on the disk."""
        match effect:
            case LeaderChanged(leader_id):
                self.leads = leader_id == self.node_id
                if not self.leads:
                    self._unacknowledged.clear()
            case HighWatermarkAdvanced(high_watermark):
                leads = self.quorum.role is Role.LEADER
                voters = self.quorum.voters.ids if leads else ()
                self._invariants.commits(self.node_id, self.quorum.epoch, high_watermark, voters)
                while self._unacknowledged and self._unacknowledged[0][0] < high_watermark:
                    self._invariants.acknowledges(*self._unacknowledged.popleft())
            case SendRequest():
                if isinstance(effect.request, VoteRequestData) and not is_pre_vote(effect.request):
                    self._invariants.votes(self.node_id, self.quorum.epoch, self.node_id)
                self._world.send(self, effect)
            case Reply(token, response):
                if isinstance(response, FetchSnapshotResponseData) and (chunk := snapshot_requests.admitted(response)):
                    self._read_chunk(chunk)
                self._send_response(token, response)
            case ReplyFetch():
                # The read is asynchronous, so the node may have another role when it completes.
                self._world.read(self, partial(self._respond_to_fetch, effect))
            case Ignored(reason):
                raise InvariantError(f"node {self.node_id} was sent what cannot be true: {reason}")

    def _append(self, records: Sequence[Record]) -> Waits:
        self.disk.unflushed = list(records)
        yield self._world.disk_ms(self)
        self._invariants.writes(self.node_id, self.disk.end_offset, records)
        self.disk.records += records
        self.disk.unflushed = []
        return LogFlushed(self.disk.end_offset, _voters_in(self._world, records, self.disk.end_offset - len(records)))

    def _respond_to_fetch(self, effect: ReplyFetch) -> None:
        records = self.disk.records[effect.offset : effect.offset + self._world.records_in_answer_max]
        self._send_response(effect.token, effect.with_records(encode(effect.offset, records), self.quorum.epoch))

    def _read_chunk(self, partition: PartitionSnapshot) -> None:
        content, position = encode(0, self.disk.records[: partition.snapshot_id.end_offset]), partition.position
        snapshot_requests.add_chunk(partition, len(content), content[position : position + SNAPSHOT_PIECE_BYTES])

    def clean(self) -> None:
        """Simulate a snapshot at the high watermark, and move the log start offset there."""
        committed = self.quorum.high_watermark or 0
        if committed > self.disk.start_offset:
            self.disk.start_offset = committed

    def _send_response(self, token: int, response: RaftResponse) -> None:
        request, reply = self._pending_requests.pop(token)
        if isinstance(response, VoteResponseData) and isinstance(request, VoteRequestData) and not is_pre_vote(request):
            vote = request.topics[0].partitions[0]
            if response.topics[0].partitions[0].vote_granted:
                self._invariants.votes(self.node_id, vote.candidate_epoch, vote.candidate_id)
        reply(response)
