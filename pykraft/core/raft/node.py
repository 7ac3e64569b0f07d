"""`RaftNode`: one replica of the metadata log, as a pure state machine for Kafka's Raft protocol (KRaft).

KRaft elects a leader as Raft does, but replicates by pull: followers fetch from the leader. Voters elect the leader and
count towards the high watermark; observers (brokers, and controllers that are not or no longer voters) only fetch.
`pykraft.core.raft.states` has a class for each role, and `pykraft.core.raft.roles` the table of the legal transitions.

The protocol has these RPCs:

- **Vote.** A voter whose fetch or election timeout expires becomes a candidate in the next epoch and requests votes. A
  voter grants one vote per epoch, and only to a log that is at least as up to date as its own. With pre-votes (KIP-996,
  Kafka 4.0) the node is prospective first: it checks that it could win without raising the epoch, and a follower
  that still fetches from its leader rejects that.
- **BeginQuorumEpoch.** The leader announces itself to the other voters, and repeats that every half fetch timeout.
- **EndQuorumEpoch.** A leader that resigns names its preferred successors, so that the election starts at once.
- **Fetch.** A replica sends its log end offset and last epoch, which acknowledges everything before that offset. The
  leader responds with records and the high watermark, with the offset where the logs diverge, or with a snapshot id.
  Any other node responds with the leader it knows. A leader resigns if no majority fetches from it (check-quorum).
- **FetchSnapshot.** A replica that is behind the leader's log start offset downloads a snapshot in chunks. The leader
  serves them before its first commit, which may need that replica, and counts the requests for check-quorum.
- **DescribeQuorum.** The leader reports the progress of the voters and observers to admin clients.

Every response carries the sender's epoch and leader, and a node that sees a later epoch moves to it. A leader starts
its epoch with a LeaderChange record; the high watermark is the offset that a majority has flushed, once that includes
this record. With kraft.version 1 the voter set is in the log (KIP-853; see `pykraft.core.raft.voter_changes`).

Source: raft/src/main/java/org/apache/kafka/raft/KafkaRaftClient.java, `QuorumState.java` (Kafka 3.9 and 4.x).
"""

import random
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Any, Final, cast

from msgspec.structs import replace

from pykraft.core.raft import events, requests, responses, snapshot_requests
from pykraft.core.raft.config import RECOVER_QUORUM, QuorumConfig, VoterSetError
from pykraft.core.raft.divergence import LogFacts, Valid, fetch_verdict
from pykraft.core.raft.events import Effect, Event, RaftRequest, RaftResponse, Reply, RequestReceived
from pykraft.core.raft.request_manager import RequestManager
from pykraft.core.raft.responses import Leader
from pykraft.core.raft.roles import Role, check_transition
from pykraft.core.raft.states import (
    CandidateState,
    Endpoints,
    EpochState,
    FollowerState,
    LeaderState,
    ParkedFetch,
    ProspectiveState,
    ReplicaProgress,
    ResignedState,
    UnattachedState,
    VotedState,
)
from pykraft.core.raft.voter_set import (
    RECORDED,
    Endpoint,
    RecordedVoters,
    ReplicaKey,
    VoterHistory,
    VoterNode,
    VoterSet,
)
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.begin_quorum_epoch_request import BeginQuorumEpochRequestData
from pykraft.protocol.messages.begin_quorum_epoch_response import BeginQuorumEpochResponseData
from pykraft.protocol.messages.describe_quorum_request import DescribeQuorumRequestData
from pykraft.protocol.messages.describe_quorum_response import DescribeQuorumResponseData
from pykraft.protocol.messages.end_quorum_epoch_request import EndQuorumEpochRequestData
from pykraft.protocol.messages.end_quorum_epoch_response import EndQuorumEpochResponseData
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.protocol.messages.fetch_response import FetchResponseData, PartitionData
from pykraft.protocol.messages.fetch_snapshot_request import FetchSnapshotRequestData
from pykraft.protocol.messages.fetch_snapshot_response import FetchSnapshotResponseData, PartitionSnapshot
from pykraft.protocol.messages.leader_change_message import LeaderChangeMessage
from pykraft.protocol.messages.leader_change_message import Voter as ControlRecordVoter
from pykraft.protocol.messages.quorum_state_data import QuorumStateData
from pykraft.protocol.messages.quorum_state_data import Voter as StoredVoter
from pykraft.protocol.messages.vote_request import VoteRequestData
from pykraft.protocol.messages.vote_response import VoteResponseData
from pykraft.protocol.uuids import ZERO_UUID, Uuid

PARKED_FETCHES_MAX: Final = 10_000
FOREIGN_EPOCH_MAX: Final = 2**30
"""The highest leader epoch accepted from another node, far above what real elections reach.

The limit keeps a peer from exhausting the epoch range, after which this node could never be elected again.
"""
FIRST_BOOTSTRAP_ID: Final = -2
"""The first pseudo node id for bootstrap servers, whose real ids are unknown. Further ids count down from it."""
REMOVED_LEADER_GRACE_MS: Final = 20
"""How long a leader stays after its own removal is committed, so that it can still respond to RemoveRaftVoter."""
LEADER_SEARCH_BACKOFF_MS: Final = 50
"""The backoff between fetches to a node that is not the leader. Kafka has none, and sends 60 to 120 per election."""
ELECTION_BACKOFF_MS: Final = 200
ELECTION_BACKOFF_DOUBLINGS_MAX: Final = 10
FETCH_WITH_HIGH_WATERMARK: Final = 18
"""The first version of Fetch in which a replica says which high watermark it knows (KIP-1166)."""
LEADER_CHANGE: Final = 2
_LEADER_CHANGE_VERSION: Final = 0


class RaftNode:
    """The Raft state machine: `step` takes an event and returns the effects to carry out, in order.

    The node only reads `log`. The caller finishes `AppendFetched`, `TruncateLog` and `StoreSnapshot`, and reports
    `LogFlushed`, before it passes in any other event. An append of the controller may end after the node has lost the
    leadership, but must end before the next `ResponseReceived`.
    """

    def __init__(self, config: QuorumConfig, log: LogFacts, stored: QuorumStateData | None, rng: random.Random) -> None:
        """Create the node. `stored` is the content of the quorum-state file. Raises `VoterSetError`."""
        history = VoterHistory(config.recorded)
        if history.latest is None:
            _check_static_voters(config, stored)
        self._config = config
        self._me = ReplicaKey(config.node_id, config.directory_id)
        self._history = history
        self.voters = config.configured if history.latest is None else history.latest.voters
        self._log = log
        self._rng = rng
        self._stored = stored
        self._state: EpochState = UnattachedState(0, None)
        self._requests = RequestManager(
            request_timeout_ms=config.request_timeout_ms, retry_backoff_ms=config.retry_backoff_ms
        )
        self._next_send_ms: int | None = None
        self._committed: int | None = None
        self._elections_lost = 0
        self._snapshot: tuple[int, int] | None = None
        """(end offset, epoch) of the snapshot being downloaded. `_snapshot_position` counts the bytes received."""
        self._snapshot_position = 0
        self._fetch_offset = -1
        """The log end offset in the latest Fetch request."""
        self._is_writing = False
        self._is_shutting_down = False
        self._now_ms = 0
        self._effects: list[Effect] = []

    @property
    def role(self) -> Role:
        """The role of this node in its epoch."""
        return self._state.role

    @property
    def epoch(self) -> int:
        """The latest leader epoch that this node knows."""
        return self._state.epoch

    @property
    def leader_id(self) -> int | None:
        """The leader of `epoch`, even if it has resigned; None while it is unknown."""
        return self._state.leader_id

    @property
    def voted_id(self) -> int | None:
        """The id of the candidate that this node voted for in this epoch, if known. A leader voted for itself."""
        if self.role in (Role.LEADER, Role.RESIGNED):
            return self._me.id
        return None if self._state.voted_key is None else self._state.voted_key.id

    def leads_epoch(self, epoch: int) -> bool:
        """Return whether this node is the leader of `epoch`, and so may append records of that epoch."""
        return self.role is Role.LEADER and self.epoch == epoch

    @property
    def has_committed_as_leader(self) -> bool:
        """Whether this node leads, and the first record of its epoch is committed."""
        return isinstance(self._state, LeaderState) and self._state.high_watermark is not None

    @property
    def follows(self) -> bool:
        """Whether a leader is known and it is another node."""
        return self.leader_id not in (None, self._me.id)

    @property
    def has_live_leader(self) -> bool:
        """Whether this node leads and has committed in its epoch, or follows a leader that responds to its fetches."""
        has_fetched = isinstance(self._state, FollowerState) and self._state.has_fetched_from_leader
        return has_fetched or self.has_committed_as_leader

    @property
    def leader_address(self) -> Endpoint | None:
        """The leader's endpoint for other controllers; None if it is unknown."""
        if self.leader_id is None:
            return None
        as_voter, announced = self._endpoints_of(self.leader_id), self._state.leader_endpoints
        # The voter set in this node's log may be older than the leader's address. A configured address is never old.
        known = (announced or as_voter) if self.kraft_version else (as_voter or announced)
        return self._config.address_among(known)

    def leader_endpoint(self, listener: str) -> Endpoint | None:
        """Return the leader's endpoint for clients of this listener; None if it is unknown."""
        as_voter = {} if self.leader_id is None else self._endpoints_of(self.leader_id)
        return self._state.leader_endpoints.get(listener) or as_voter.get(listener)

    @property
    def high_watermark(self) -> int | None:
        """The offset before which all records are committed.

        It is None while unknown: after startup, and until a new leader has committed a record in its epoch.
        """
        return self._state.high_watermark if isinstance(self._state, LeaderState) else self._committed

    @property
    def epoch_start_offset(self) -> int | None:
        """The first offset of the epoch that this node leads; None unless it leads."""
        return self._state.epoch_start_offset if isinstance(self._state, LeaderState) else None

    def progress_of(self, key: ReplicaKey) -> ReplicaProgress | None:
        """Return a replica's fetch progress, or None if this node does not lead or does not track the replica."""
        return self._state.replica(key) if isinstance(self._state, LeaderState) else None

    @property
    def kraft_version(self) -> int:
        """The kraft.version: 0 with static voters, or 1 if the log has the voter set.

        It is also the data version of the quorum-state file.
        """
        return 0 if self._history.latest is None else RECORDED

    @property
    def is_voter(self) -> bool:
        """Whether this node is a voter rather than an observer."""
        return self.voters.has(self._me)

    @property
    def has_others(self) -> bool:
        """Whether the quorum has a voter other than this node.

        A node that has always been the only voter rejects requests for a later epoch, whereas Kafka 3.9 steps down for
        them.
        """
        return self.voters.ids != (self._me.id,)

    @property
    def recorded_voters(self) -> RecordedVoters | None:
        """The latest voter set in the log; None at kraft.version 0."""
        return self._history.latest

    def voters_before(self, offset: int) -> VoterSet | None:
        """Return the voter set of the log before an offset; None at kraft.version 0."""
        return self._history.before(offset)

    @property
    def is_resigning(self) -> bool:
        """Whether this node has resigned and a voter has yet to acknowledge EndQuorumEpoch."""
        return isinstance(self._state, ResignedState) and bool(self._other_voters(self._state.notified_voters))

    @property
    def deadline_ms(self) -> int | None:
        """The time by which the next `Tick` is due; None for never."""
        state = self._state
        due = [self._next_send_ms, None if self._is_shutting_down else state.deadline_ms]
        if isinstance(state, LeaderState):
            due += [parked.deadline_ms for parked in state.parked.values()]
        return min((each for each in due if each is not None), default=None)

    def step(self, event: Event, now_ms: int) -> list[Effect]:
        """Handle one event and return its effects. Multiple `PersistQuorumState` effects are reduced to the last."""
        self._now_ms = now_ms
        self._effects = []
        if is_tick := isinstance(event, events.Tick):
            self._expire_parked()
        # The timer is checked before every event: a process that was paused must not respond as the leader that it was.
        # The only voter waits for the tick, since it leads at once and has to write that before it handles anything.
        deadline_ms = None if self._is_shutting_down else self._state.deadline_ms
        if deadline_ms is not None and deadline_ms <= now_ms and (is_tick or self.has_others):
            self._on_timeout()
        self._handle(event)
        self._send_requests()
        return _persist_once(self._effects)

    def _handle(self, event: Event) -> None:
        state = self._state
        match event:
            case RequestReceived():
                self._on_request(event)
            case events.LogFlushed(end_offset, voters):
                if self._history.written(end_offset, voters):
                    self._adopt_voters()
                self._on_flushed(end_offset)
            case events.ResponseReceived(request_id, response):
                if (node_id := self._requests.on_completed(request_id)) is not None:
                    self._on_response(node_id, response)
            case events.RequestFailed(request_id, is_unsupported):
                if (node_id := self._requests.on_completed(request_id)) is not None:
                    self._on_request_failed(node_id, is_unsupported=is_unsupported)
            case events.RequestDropped(token) if isinstance(state, LeaderState):
                state.parked.pop(token, None)
            case events.Started():
                self._on_started()
            case events.ResignRequested(epoch) if isinstance(state, LeaderState) and epoch == state.epoch:
                self._become_resigned(state)
            case events.ShutdownBegun():
                self._is_shutting_down = True
                self._reject_parked(state, ErrorCode.BROKER_NOT_AVAILABLE)

    # The voter set

    def _other_voters(self, without: Collection[int] = ()) -> list[int]:
        return [each for each in self.voters.ids if each != self._me.id and each not in without]

    def _endpoints_of(self, node_id: int) -> Endpoints:
        voter = self.voters.get(node_id)
        return self._config.endpoints if node_id == self._me.id else {} if voter is None else voter.endpoints

    def _key_of(self, voter_id: int) -> ReplicaKey:
        voter = self.voters.get(voter_id)
        return ReplicaKey(voter_id) if voter is None else voter.key

    @property
    def _is_removed(self) -> bool:
        """Whether a committed voter set leaves this node out."""
        recorded = self._history.latest
        return not self.is_voter and recorded is not None and (self.high_watermark or 0) > recorded.offset

    @property
    def _can_be_candidate(self) -> bool:
        """Whether this node may stand for election: it is a voter, or its removal is not known to be committed.

        If only this node has the removal record, it rejects all other candidates, and must win to replicate that
        record.
        """
        recorded = self._history.latest
        if self.is_voter or recorded is None or self._is_removed:
            return self.is_voter
        before = self._history.before(recorded.offset)
        return before is not None and before.has(self._me)

    def _adopt_voters(self) -> None:
        """Use the latest voter set in the log at once, whether it is committed or not."""
        recorded = self._history.latest
        voters = self._config.configured if recorded is None else recorded.voters
        if voters is not self.voters:
            self.voters = voters
            if isinstance(self._state, LeaderState):
                self._state.set_voters(voter.key for voter in voters)
                self._restart_check_quorum(self._state)

    # Transitions

    def _on_started(self) -> None:
        epoch = max(self._log.last_epoch, self._stored.leader_epoch if self._stored else 0)
        if not self.has_others:
            self._state = UnattachedState(epoch, None)
            self._become_candidate()
            return
        self._state = state = self._restored_state(epoch)
        if self._stored is None or self._stored.leader_epoch < epoch:
            self._persist()
        self._effects.append(events.LeaderChanged(state.leader_id if state.role is Role.FOLLOWER else None, epoch))

    def _restored_state(self, epoch: int) -> EpochState:
        """Return the node's state at startup, restored from the quorum-state file.

        A former leader starts as Resigned, because it may have lost records that it had replicated.
        """
        stored = self._stored
        if stored is None or stored.leader_epoch < epoch or max(stored.leader_id, stored.voted_id) < 0:
            return UnattachedState(epoch, self._election_deadline())
        if stored.leader_id == self._me.id:
            return ResignedState(epoch, self._election_deadline(), stored.leader_id, self._config.endpoints)
        if stored.leader_id >= 0:
            return FollowerState(epoch, self._fetch_deadline(), stored.leader_id, self._endpoints_of(stored.leader_id))
        voted_key = ReplicaKey(stored.voted_id, stored.voted_directory_id)
        if voted_key.id == self._me.id:
            return CandidateState(epoch, self._election_deadline(), self._own_vote(), voted_key)
        return VotedState(epoch, self._election_deadline(), voted_key)

    def _transition(self, state: EpochState, *, persist: bool = True) -> None:
        """Move to a new role state. Raises `IllegalTransitionError` unless `roles.TRANSITIONS` allows the change."""
        previous = self._state
        check_transition(previous.role, state.role, state.epoch)
        self._state = state
        self._requests.reset()
        if persist:
            self._persist()
        self._reject_parked(previous, ErrorCode.NOT_LEADER_OR_FOLLOWER)

    def _persist(self) -> None:
        leader_id, voted_key = self._state.leader_id, self._state.voted_key
        data = QuorumStateData(
            leader_id=-1 if leader_id is None else leader_id,
            leader_epoch=self.epoch,
            voted_id=-1 if voted_key is None else voted_key.id,
        )
        if self.kraft_version == 0:
            data.current_voters = [StoredVoter(voter_id=voter) for voter in self._config.voters]
        elif voted_key is not None:
            data.voted_directory_id = voted_key.directory_id
        self._effects.append(events.PersistQuorumState(data))

    def _become_unattached(self, epoch: int) -> None:
        """Become Unattached in `epoch`.

        A running election timeout is kept, so that candidates that cannot win do not delay this node's election.
        """
        is_electing = self.role in (Role.UNATTACHED, Role.VOTED, Role.PROSPECTIVE, Role.CANDIDATE)
        deadline_ms = self._state.deadline_ms if is_electing else None
        self._transition(UnattachedState(epoch, self._election_deadline() if deadline_ms is None else deadline_ms))
        self._effects.append(events.LeaderChanged(None, epoch))

    def _become_voted(self, candidate: ReplicaKey) -> None:
        self._transition(VotedState(self.epoch, self._election_deadline(), candidate))

    def _become_follower(self, leader_id: int, epoch: int, endpoints: Endpoints) -> None:
        endpoints = endpoints or self._endpoints_of(leader_id)
        self._transition(FollowerState(epoch, self._fetch_deadline(), leader_id, endpoints))
        self._elections_lost, self._snapshot = 0, None
        self._effects.append(events.LeaderChanged(leader_id, epoch))

    def _learn_leader_endpoints(self, endpoints: Endpoints) -> None:
        """Note the endpoints of the leader that this node already follows, and try them if they are new."""
        follower = self._state.follower if isinstance(self._state, ProspectiveState) else self._state
        if isinstance(follower, FollowerState) and not endpoints.items() <= follower.leader_endpoints.items():
            follower.leader_endpoints, follower.is_searching = {**follower.leader_endpoints, **endpoints}, False

    def _become_prospective(self) -> None:
        """Start a pre-vote.

        The epoch stays and nothing is persisted, so a partitioned node does not disturb the leader when it reconnects.
        """
        previous = self._state
        follower = previous if isinstance(previous, FollowerState) else None
        state = ProspectiveState(self.epoch, self._election_deadline(), self._own_vote(), previous.voted_key, follower)
        self._transition(state, persist=False)
        self._count_votes(state)

    def _abandon_pre_vote(self, prospective: ProspectiveState) -> None:
        state: EpochState
        if prospective.follower is not None:
            state = replace(prospective.follower, deadline_ms=self._fetch_deadline(), has_fetched_from_leader=False)
            state.is_searching |= bool(self._config.bootstrap)
        elif prospective.voted_key is not None:
            state = VotedState(self.epoch, self._election_deadline(), prospective.voted_key)
        else:
            state = UnattachedState(self.epoch, self._election_deadline())
        self._transition(state, persist=False)

    def _become_candidate(self) -> None:
        state = CandidateState(self.epoch + 1, self._election_deadline(), self._own_vote(), self._me)
        self._transition(state)
        self._count_votes(state)

    def _become_leader(self, granting_voters: Iterable[int]) -> None:
        me, endpoints = self._me.id, self._config.endpoints
        state = LeaderState(me, (voter.key for voter in self.voters), self.epoch, self._log.end_offset, endpoints)
        self._transition(state)
        self._elections_lost = 0
        self._restart_check_quorum(state)
        message = LeaderChangeMessage(
            version=_LEADER_CHANGE_VERSION,
            leader_id=me,
            voters=[ControlRecordVoter(voter_id=voter_id) for voter_id in self.voters.ids],
            granting_voters=[ControlRecordVoter(voter_id=voter) for voter in granting_voters],
        )
        missing = self._history.missing_records(VoterNode(self._me, endpoints))
        record = (LEADER_CHANGE, message.encode(_LEADER_CHANGE_VERSION))
        self._effects.append(events.AppendControlRecords(self.epoch, [record, *missing]))

    def _become_resigned(self, leader: LeaderState) -> None:
        """Resign as leader. Nothing is persisted, because a leader that restarts begins as Resigned anyway."""
        deadline_ms = self._election_deadline()
        state = ResignedState(self.epoch, deadline_ms, leader.leader_id, leader.leader_endpoints, leader.successors())
        self._transition(state, persist=False)
        self._effects.append(events.LeaderChanged(None, self.epoch))

    # Timers and elections

    def _election_deadline(self) -> int:
        timeout_ms = self._config.election_timeout_ms
        return self._now_ms + timeout_ms + self._rng.randrange(timeout_ms)

    def _fetch_deadline(self) -> int:
        return self._now_ms + self._config.fetch_timeout_ms

    def _restart_check_quorum(self, leader: LeaderState) -> None:
        leader.check_quorum_start_ms = self._now_ms
        leader.deadline_ms = self._now_ms + self._config.check_quorum_timeout_ms if self.has_others else None

    def _on_timeout(self) -> None:
        state = self._state
        if isinstance(state, LeaderState):
            fetched_ms = max(state.check_quorum_start_ms, state.majority_fetch_ms())
            state.deadline_ms = fetched_ms + self._config.check_quorum_timeout_ms
            if state.deadline_ms <= self._now_ms or self._is_removed:
                self._become_resigned(state)
        elif not self._can_be_candidate:
            if isinstance(state, ResignedState):
                self._become_unattached(self.epoch + 1)
            elif isinstance(state, FollowerState):
                state.is_searching, state.has_fetched_from_leader = True, False
            self._state.deadline_ms = self._fetch_deadline()
        elif isinstance(state, ProspectiveState):
            self._abandon_pre_vote(state)
        elif self._config.pre_votes:
            if isinstance(state, ResignedState):
                self._become_unattached(self.epoch + 1)  # No node can follow a leader that has resigned.
            self._become_prospective()
        elif isinstance(state, CandidateState) and not state.is_backing_off:
            self._back_off(state)
        else:
            self._become_candidate()

    def _own_vote(self) -> dict[int, bool]:
        return {self._me.id: True} if self.is_voter else {}

    def _count_votes(self, state: ProspectiveState | CandidateState) -> None:
        voters, granting = len(self.voters), [voter_id for voter_id, is_granted in state.votes.items() if is_granted]
        is_won = len(granting) > voters // 2
        is_lost = len(state.votes) - len(granting) >= voters - voters // 2
        if isinstance(state, ProspectiveState):
            if is_won:
                self._become_candidate()
            elif is_lost:
                self._abandon_pre_vote(state)
        elif is_won:
            self._become_leader(granting)
        elif is_lost and not state.is_backing_off and not self._config.pre_votes:
            self._back_off(state)

    def _back_off(self, candidate: CandidateState) -> None:
        """Wait for a random time after a lost election; the upper bound doubles each time.

        Kafka caps the drawn time instead, so after a few elections all candidates wait equally long and collide again.
        """
        bound_ms = ELECTION_BACKOFF_MS << min(ELECTION_BACKOFF_DOUBLINGS_MAX, self._elections_lost)
        self._elections_lost += 1
        candidate.is_backing_off = True
        candidate.deadline_ms = self._now_ms + self._rng.randint(0, min(bound_ms, self._config.election_backoff_max_ms))

    # The log and the high watermark

    def _on_flushed(self, end_offset: int) -> None:
        self._is_writing = False
        state = self._state
        if isinstance(state, LeaderState):
            before = state.high_watermark
            if state.flushed(end_offset):
                self._on_leader_commit(state, before)
            self._wake_parked(state)
        elif isinstance(state, FollowerState):
            self._commit(state)

    def _on_leader_commit(self, leader: LeaderState, before: int | None) -> None:
        self._committed = leader.high_watermark
        self._effects.append(events.HighWatermarkAdvanced(leader.high_watermark or 0))
        if before is None:
            self._effects.append(events.LeaderChanged(leader.leader_id, leader.epoch))
        if self._is_removed:
            resign_ms = self._now_ms + REMOVED_LEADER_GRACE_MS
            leader.deadline_ms = min(leader.deadline_ms or resign_ms, resign_ms)

    def _commit(self, follower: FollowerState) -> None:
        """Advance a follower's high watermark to the leader's, clamped to the local log's start and end offsets."""
        high_watermark = min(follower.leader_high_watermark, self._log.end_offset)
        if self._log.start_offset > 0:  # A snapshot has only committed records.
            high_watermark = max(high_watermark, self._log.start_offset)
        if high_watermark > (-1 if self._committed is None else self._committed):
            self._committed = high_watermark
            self._effects.append(events.HighWatermarkAdvanced(high_watermark))

    def _truncate(self, end_offset: int, epoch: int) -> None:
        """Truncate the log where it diverges from the leader's, given the diverging epoch of a Fetch response.

        A truncation below the high watermark is refused with a warning.
        """
        own_end_offset, own_epoch = self._log.end_offset_for_epoch(epoch)
        end_offset = min(own_end_offset, end_offset) if own_epoch == epoch else own_end_offset
        if end_offset < (self._committed or 0):
            self._ignore(f"the leader's log diverges at offset {end_offset}, below high watermark {self._committed}")
            self._requests.back_off(cast("int", self.leader_id), self._now_ms, requests.FETCH_WAIT_MS)
        else:
            self._write(events.TruncateLog(end_offset))

    def _write(self, effect: events.AppendFetched | events.TruncateLog | events.StoreSnapshot) -> None:
        self._is_writing = True
        self._effects.append(effect)

    def _ignore(self, reason: str) -> None:
        self._effects.append(events.Ignored(reason))

    # Outbound requests

    def _send_requests(self) -> None:
        """Send the current role's request, such as Vote or Fetch, to each ready node, and schedule the next send."""
        if self.role is Role.LEADER and not self.has_others:
            self._next_send_ms = None
            return
        destinations, build = self._next_request()
        for node_id in destinations:
            if self._requests.ready_ms(node_id) <= self._now_ms:
                request_id = self._requests.on_sent(node_id, self._now_ms)
                self._effects.append(events.SendRequest(node_id, request_id, build(node_id), self._address_of(node_id)))
        self._next_send_ms = min(map(self._requests.ready_ms, destinations), default=None)

    def _address_of(self, node_id: int) -> Endpoint | None:
        if node_id <= FIRST_BOOTSTRAP_ID:
            return self._config.bootstrap[FIRST_BOOTSTRAP_ID - node_id]
        if node_id == self.leader_id:
            return self.leader_address
        return self._config.address_among(self._endpoints_of(node_id))

    def _next_request(self) -> tuple[Collection[int], Callable[[int], RaftRequest]]:
        """Return the ids of the nodes that the current role sends requests to, and a function from id to request."""
        state, me, epoch = self._state, self._me, self.epoch
        cluster_id, endpoints = self._config.cluster_id, self._config.endpoints
        match state:
            case ResignedState():
                end = requests.end_quorum_epoch(cluster_id, me.id, epoch, state.preferred_successors, endpoints)
                return self._other_voters(state.notified_voters), lambda _: end
            case LeaderState() if not self._is_shutting_down:
                return self._other_voters(), lambda to: requests.begin_quorum_epoch(
                    cluster_id, self._key_of(to), me.id, epoch, endpoints
                )
            case ProspectiveState() | CandidateState(is_backing_off=False) if not self._is_shutting_down:
                return self._other_voters(state.votes), lambda to: requests.vote(
                    cluster_id, self._key_of(to), me, epoch, self._log, pre_vote=state.role is Role.PROSPECTIVE
                )
        sources, snapshot, position = self._fetch_sources(), self._snapshot, self._snapshot_position
        if snapshot is not None:
            bytes_max = self._config.fetch_snapshot_max_bytes
            return sources, lambda _: requests.fetch_snapshot(cluster_id, me, epoch, snapshot, position, bytes_max)
        return sources, self._fetch_request

    def _fetch_request(self, node_id: int) -> FetchRequestData:
        self._fetch_offset = self._log.end_offset
        config = self._config
        return requests.fetch(
            config.cluster_id, self._me, self.epoch, self._log, self._committed, config.fetch_max_bytes
        )

    def _fetch_sources(self) -> Collection[int]:
        """Return the node to fetch from, if any: the leader or, while that is unknown, any node that may know it.

        A follower also asks around while it has no address of its leader, or gets no response there. Source:
        `KafkaRaftClient.maybeSendFetchToBestNode`.
        """
        state = self._state
        if self._is_writing or self._is_shutting_down:
            return []
        is_lost = bool(self._config.bootstrap) and self.leader_address is None
        if isinstance(state, FollowerState) and not state.is_searching and not is_lost:
            return [state.leader_id]
        others = [*self._other_voters(), *(FIRST_BOOTSTRAP_ID - at for at in range(len(self._config.bootstrap)))]
        if state.role not in (Role.UNATTACHED, Role.VOTED, Role.FOLLOWER) or not others:
            return []
        if isinstance(state, FollowerState) and state.leader_id not in others and not is_lost:
            others.append(state.leader_id)  # This node's log does not name the leader yet.
        in_flight = self._requests.node_in_flight()
        return [self._rng.choice(others) if in_flight is None else in_flight]

    # Inbound responses

    def _on_request_failed(self, node_id: int, *, is_unsupported: bool) -> None:
        self._requests.back_off(node_id, self._now_ms)
        if isinstance(self._state, FollowerState) and node_id == self.leader_id and self._snapshot is None:
            self._state.is_searching |= bool(self._config.bootstrap)  # Another node would end a snapshot's download.
        if self._is_shutting_down and isinstance(self._state, ResignedState):
            self._state.notified_voters.add(node_id)  # There is no time to retry.
        if is_unsupported and self.role is Role.PROSPECTIVE:
            self._become_candidate()  # The voter's release has no pre-votes.

    def _on_response(self, node_id: int, response: RaftResponse) -> None:
        partition = _partition(response)
        if isinstance(response, FetchSnapshotResponseData) and (partition is None or partition.error_code):
            # The leader has a newer snapshot, which the next Fetch names. Kafka sets the top-level error code.
            self._snapshot = None
        if partition is None:
            self._ignore(f"node {node_id} sent a {type(response).__name__} with error code {response.error_code}")
            self._requests.back_off(node_id, self._now_ms)
            return
        leader = partition.current_leader if isinstance(partition, PartitionData | PartitionSnapshot) else partition
        addresses = {node.node_id: (node.host, node.port) for node in getattr(response, "node_endpoints", ())}
        endpoints = {self._config.listener: addresses[leader.leader_id]} if leader.leader_id in addresses else {}
        if not self._on_common_response(
            node_id, partition.error_code, leader.leader_id, leader.leader_epoch, endpoints
        ):
            return
        state = self._state
        match response:
            case VoteResponseData() if isinstance(state, ProspectiveState | CandidateState):
                state.votes[node_id] = partition.vote_granted
                self._count_votes(state)
            case BeginQuorumEpochResponseData() if isinstance(state, LeaderState):
                self._requests.back_off(node_id, self._now_ms, self._config.fetch_timeout_ms // 2)
            case EndQuorumEpochResponseData() if isinstance(state, ResignedState):
                state.notified_voters.add(node_id)
            case FetchResponseData() if isinstance(state, FollowerState) and node_id == state.leader_id:
                self._on_fetch_response(state, partition)
            case FetchResponseData():
                self._requests.back_off(node_id, self._now_ms, LEADER_SEARCH_BACKOFF_MS)
            case FetchSnapshotResponseData() if isinstance(state, FollowerState) and self._snapshot is not None:
                self._on_snapshot_response(state, self._snapshot, partition)

    def _on_common_response(self, node_id: int, error: int, leader_id: int, epoch: int, endpoints: Endpoints) -> bool:
        """Handle the leader and epoch of a response, and return whether the rest of the response is to be handled.

        Source: `KafkaRaftClient.maybeHandleCommonResponse`.
        """
        named = leader_id if leader_id >= 0 and leader_id != self._me.id else None
        if epoch > FOREIGN_EPOCH_MAX:
            self._ignore(f"node {node_id} reports leader epoch {epoch}")
        elif epoch > self.epoch:
            if named is None:
                self._become_unattached(epoch)
            else:
                self._become_follower(named, epoch, endpoints)
            return False
        elif epoch == self.epoch and named is not None and named != self.leader_id:
            if self.leader_id is None:
                self._become_follower(named, epoch, endpoints)
            else:
                self._ignore(f"node {node_id} reports leader {named} for epoch {epoch}, led by {self.leader_id}")
        elif epoch == self.epoch and named is not None and node_id != named:
            self._learn_leader_endpoints(endpoints)
        if error or epoch != self.epoch:
            is_search = error == ErrorCode.NOT_LEADER_OR_FOLLOWER
            self._requests.back_off(node_id, self._now_ms, LEADER_SEARCH_BACKOFF_MS if is_search else None)
            return False
        return True

    def _on_fetch_response(self, follower: FollowerState, partition: PartitionData) -> None:
        follower.deadline_ms = self._fetch_deadline()
        follower.has_fetched_from_leader, follower.is_searching = True, False
        if self._fetch_offset != self._log.end_offset:
            return  # A last append of this node as the leader has ended since, which the new leader has not checked.
        if partition.diverging_epoch.epoch >= 0:
            # The leader's high watermark does not apply to this log until the logs match.
            follower.leader_high_watermark = -1
            self._truncate(partition.diverging_epoch.end_offset, partition.diverging_epoch.epoch)
        elif partition.snapshot_id.epoch >= 0:
            self._snapshot = partition.snapshot_id.end_offset, partition.snapshot_id.epoch
            self._snapshot_position = 0
        else:
            follower.leader_high_watermark = partition.high_watermark
            if partition.records:
                self._write(events.AppendFetched(partition.records, self.epoch))
            else:
                self._commit(follower)

    def _on_snapshot_response(
        self, follower: FollowerState, snapshot: tuple[int, int], chunk: PartitionSnapshot
    ) -> None:
        """Handle a FetchSnapshot response by storing its chunk. An unexpected chunk aborts the download.

        After the last chunk, the log restarts at the snapshot's end offset, unless the snapshot is corrupt.
        """
        follower.deadline_ms = self._fetch_deadline()
        end_offset, epoch = snapshot
        data, position = chunk.unaligned_records or b"", self._snapshot_position
        if (chunk.snapshot_id.end_offset, chunk.snapshot_id.epoch) != snapshot or chunk.position != position:
            self._ignore(f"the leader sent a snapshot chunk other than the requested one at position {position}")
            self._snapshot = None
            return
        self._snapshot_position += len(data)
        is_last = self._snapshot_position >= chunk.size
        self._write(events.StoreSnapshot(end_offset, epoch, position, data, is_last))
        if is_last:
            self._snapshot = None

    # Inbound requests

    def _on_request(self, event: RequestReceived) -> None:
        request = event.request
        response: RaftResponse
        match request:
            case FetchRequestData():
                self._on_fetch(event, request)
                return
            case FetchSnapshotRequestData():
                response = self._on_fetch_snapshot(event, request)
            case DescribeQuorumRequestData():
                response = self._on_describe_quorum(event, request)
            case VoteRequestData():
                response = self._on_vote(event, request)
            case BeginQuorumEpochRequestData():
                response = self._on_begin_quorum_epoch(event, request)
            case EndQuorumEpochRequestData():
                response = self._on_end_quorum_epoch(event, request)
        self._effects.append(Reply(event.token, response))

    def _leader(self, event: RequestReceived, endpoint_from: int) -> Leader:
        """Return the leader's id and epoch for a response, with its endpoint from version `endpoint_from` on."""
        endpoint = self.leader_endpoint(event.listener) if event.api_version >= endpoint_from else None
        return Leader(-1 if self.leader_id is None else self.leader_id, self.epoch, endpoint)

    def _is_other_cluster(self, cluster_id: str | None) -> bool:
        return cluster_id is not None and cluster_id != self._config.cluster_id

    def _on_fetch(self, event: RequestReceived, request: FetchRequestData) -> None:
        if self._is_other_cluster(request.cluster_id):
            self._effects.append(Reply(event.token, FetchResponseData(error_code=ErrorCode.INCONSISTENT_CLUSTER_ID)))
            return
        if not responses.fetches_metadata_partition(request):
            self._effects.append(Reply(event.token, FetchResponseData(error_code=ErrorCode.INVALID_REQUEST)))
            return
        partition = request.topics[0].partitions[0]
        if (
            request.max_wait_ms < 0
            or partition.fetch_offset < 0
            or not 0 <= partition.last_fetched_epoch <= partition.current_leader_epoch
        ):
            self._reject_fetch(event, ErrorCode.INVALID_REQUEST)
            return
        self._complete_fetch(event, request, max_wait_ms=request.max_wait_ms)

    def _complete_fetch(self, event: RequestReceived, request: FetchRequestData, *, max_wait_ms: int) -> None:
        """Respond to a Fetch, or park it if it is valid, there is nothing new and it may wait."""
        partition = request.topics[0].partitions[0]
        error = self._leader_only_error(partition.current_leader_epoch)
        leader = self._state
        if error is not ErrorCode.NONE or not isinstance(leader, LeaderState):
            self._reject_fetch(event, error)
            return
        offset, end_offset = partition.fetch_offset, self._log.end_offset
        verdict = fetch_verdict(self._log, offset, partition.last_fetched_epoch)
        if not isinstance(verdict, Valid):
            response = responses.fetch(
                self._leader(event, 17),
                ErrorCode.NONE,
                log_start_offset=self._log.start_offset,
                high_watermark=leader.high_watermark,
                verdict=verdict,
            )
            self._effects.append(Reply(event.token, response))
            return
        replica_id = request.replica_id if request.replica_id != -1 else request.replica_state.replica_id
        if replica_id == self._config.node_id:
            self._reject_fetch(event, ErrorCode.UNKNOWN_SERVER_ERROR)
            return
        key = ReplicaKey(replica_id, partition.replica_directory_id)
        before = leader.high_watermark
        if leader.fetched(key, offset, end_offset, self._now_ms):
            self._on_leader_commit(leader, before)
            self._wake_parked(leader)
        # Records are sent before they are committed. A replica whose last response had an older high watermark gets
        # the new one at once, also when it changes during the wait; Kafka lets the replica wait on.
        replica = leader.replica(key)
        if replica is not None:
            replica.latest_fetch = max(replica.latest_fetch, event.token)
        is_current = replica is None or replica.sent_high_watermark == leader.high_watermark
        if event.api_version >= FETCH_WITH_HIGH_WATERMARK and leader.high_watermark is not None:
            is_current &= partition.high_watermark >= leader.high_watermark
        if offset == end_offset and is_current and max_wait_ms > 0 and len(leader.parked) < PARKED_FETCHES_MAX:
            deadline_ms = self._now_ms + max_wait_ms
            leader.parked[event.token] = ParkedFetch(event, request, deadline_ms, leader.high_watermark)
            return
        if replica is not None and replica.latest_fetch == event.token:
            # An earlier parked Fetch belongs to a connection that the replica has abandoned, as after a restart.
            replica.sent_high_watermark = leader.high_watermark
        if offset < end_offset:
            bytes_max = requests.FETCH_BYTES_MAX
            if self._config.limits_fetch_sizes:
                bytes_max = max(1, min(bytes_max, request.max_bytes))
            self._effects.append(events.ReplyFetch(event.token, self._fetch_response(event), offset, bytes_max))
        else:
            self._effects.append(Reply(event.token, self._fetch_response(event)))

    def _wake_parked(self, leader: LeaderState) -> None:
        """Complete the parked fetches that now get records or a new high watermark."""
        for token, parked in list(leader.parked.items()):
            offset = parked.request.topics[0].partitions[0].fetch_offset
            is_due = parked.high_watermark != leader.high_watermark or offset < self._log.end_offset
            # A voter's Fetch can advance the high watermark, and so complete other fetches before their turn.
            if is_due and leader.parked.pop(token, None) is not None:
                self._complete_fetch(parked.event, parked.request, max_wait_ms=0)

    def _expire_parked(self) -> None:
        if isinstance(self._state, LeaderState):
            for token, parked in list(self._state.parked.items()):
                if parked.deadline_ms <= self._now_ms:
                    del self._state.parked[token]
                    self._effects.append(Reply(token, self._fetch_response(parked.event)))

    def _reject_parked(self, state: EpochState, error: ErrorCode) -> None:
        """Reject the fetches that a leader has parked, so that their replicas look for the next leader."""
        if isinstance(state, LeaderState):
            for parked in state.parked.values():
                self._reject_fetch(parked.event, error)
            state.parked.clear()

    def _fetch_response(self, event: RequestReceived) -> FetchResponseData:
        return responses.fetch(
            self._leader(event, 17),
            ErrorCode.NONE,
            log_start_offset=self._log.start_offset,
            high_watermark=self.high_watermark,
        )

    def _reject_fetch(self, event: RequestReceived, error: ErrorCode) -> None:
        leader = self._leader(event, 17)
        response = responses.fetch(leader, error, log_start_offset=self._log.start_offset)
        self._effects.append(Reply(event.token, response))

    def _on_fetch_snapshot(
        self, event: RequestReceived, request: FetchSnapshotRequestData
    ) -> FetchSnapshotResponseData:
        response = snapshot_requests.admit(
            request, self._config.cluster_id, self._leader(event, 1), self._leader_only_error, self._log.snapshots
        )
        if snapshot_requests.admitted(response) is not None and isinstance(self._state, LeaderState):
            key = ReplicaKey(request.replica_id, request.topics[0].partitions[0].replica_directory_id)
            self._state.fetched_snapshot(key, self._now_ms)
        return response

    def _leader_only_error(self, epoch: int) -> ErrorCode:
        if error := responses.leader_epoch_error(epoch, self.epoch):
            return error
        if self.role is not Role.LEADER:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        return ErrorCode.BROKER_NOT_AVAILABLE if self._is_shutting_down else ErrorCode.NONE

    def _on_describe_quorum(
        self, event: RequestReceived, request: DescribeQuorumRequestData
    ) -> DescribeQuorumResponseData:
        if not responses.names_metadata_partition(request.topics):
            error = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            reason = "This server does not host this topic-partition. Only the metadata partition has a quorum."
            return responses.describe_quorum_error(request, error, reason)
        if not isinstance(self._state, LeaderState):
            error = ErrorCode.NOT_LEADER_OR_FOLLOWER
            return responses.describe_quorum_error(request, error, f"The leader is {self.leader_id}.")
        return responses.describe_quorum(self._state, self.voters, event.api_version, self._now_ms)

    def _voter_only_error(self, remote_id: int, epoch: int) -> ErrorCode:
        if epoch < self.epoch:
            return ErrorCode.FENCED_LEADER_EPOCH
        if remote_id < 0:
            return ErrorCode.INVALID_REQUEST
        if self._config.rejects_non_voters and self.voters.get(remote_id) is None:
            return ErrorCode.INCONSISTENT_VOTER_SET
        if epoch > self.epoch:
            if not self.has_others and not self._history.names_others(self._me.id):
                return ErrorCode.INCONSISTENT_VOTER_SET
            if epoch > FOREIGN_EPOCH_MAX:
                return ErrorCode.INVALID_REQUEST
        return ErrorCode.NONE

    def _is_me(self, voter_id: int, directory_id: Uuid) -> bool:
        """Whether a request is addressed to this voter, or to no voter in particular."""
        if voter_id < 0:
            return True
        return voter_id == self._config.node_id and directory_id in (ZERO_UUID, self._config.directory_id)

    def _on_vote(self, event: RequestReceived, request: VoteRequestData) -> VoteResponseData:
        if self._is_other_cluster(request.cluster_id):
            return VoteResponseData(error_code=ErrorCode.INCONSISTENT_CLUSTER_ID)
        if not responses.names_metadata_partition(request.topics):
            return VoteResponseData(error_code=ErrorCode.INVALID_REQUEST)
        partition = request.topics[0].partitions[0]
        error = ErrorCode.INVALID_REQUEST
        # A pre-vote names the candidate's current epoch, a vote the next one.
        log_epoch_max = partition.candidate_epoch if partition.pre_vote else partition.candidate_epoch - 1
        if partition.last_offset >= 0 and 0 <= partition.last_offset_epoch <= log_epoch_max:
            error = self._voter_only_error(partition.candidate_id, partition.candidate_epoch)
        if error is ErrorCode.INCONSISTENT_VOTER_SET and not self._config.rejects_non_voters:
            # Kafka 3.8 and later have no error for a vote that is not granted.
            return responses.vote(self._leader(event, 1), ErrorCode.NONE)
        if error is not ErrorCode.NONE:
            return responses.vote(self._leader(event, 1), error)
        if partition.candidate_epoch > self.epoch:
            self._become_unattached(partition.candidate_epoch)
        if not self._is_me(request.voter_id, partition.voter_directory_id):
            return responses.vote(self._leader(event, 1), ErrorCode.INVALID_VOTER_KEY)
        candidate = ReplicaKey(partition.candidate_id, partition.candidate_directory_id)
        theirs = partition.last_offset_epoch, partition.last_offset
        ours = self._log.last_epoch, self._log.end_offset
        granted = self._grant_vote(candidate, is_up_to_date=theirs >= ours, is_pre_vote=partition.pre_vote)
        return responses.vote(self._leader(event, 1), ErrorCode.NONE, granted=granted)

    def _grant_vote(self, candidate: ReplicaKey, *, is_up_to_date: bool, is_pre_vote: bool) -> bool:
        """Return whether to grant a vote or pre-vote in the current epoch. A newly granted real vote is recorded."""
        state = self._state
        if is_pre_vote:
            has_fetched = isinstance(state, FollowerState) and state.has_fetched_from_leader
            return is_up_to_date and not has_fetched and state.role is not Role.LEADER
        if state.leader_id is not None or state.role is Role.CANDIDATE:
            return False
        if (voted := state.voted_key) is not None:
            return voted.id == candidate.id and voted.directory_id in (ZERO_UUID, candidate.directory_id)
        if is_up_to_date:
            self._become_voted(candidate)
        return is_up_to_date

    def _on_begin_quorum_epoch(
        self, event: RequestReceived, request: BeginQuorumEpochRequestData
    ) -> BeginQuorumEpochResponseData:
        if self._is_other_cluster(request.cluster_id):
            return BeginQuorumEpochResponseData(error_code=ErrorCode.INCONSISTENT_CLUSTER_ID)
        if not responses.names_metadata_partition(request.topics):
            return BeginQuorumEpochResponseData(error_code=ErrorCode.INVALID_REQUEST)
        partition = request.topics[0].partitions[0]
        error = self._voter_only_error(partition.leader_id, partition.leader_epoch)
        if error is ErrorCode.NONE:
            error = self._accept_leader(partition.leader_id, partition.leader_epoch, request.leader_endpoints)
        if error is ErrorCode.NONE and not self._is_me(request.voter_id, partition.voter_directory_id):
            error = ErrorCode.INVALID_VOTER_KEY
        return responses.begin_quorum_epoch(self._leader(event, 1), error)

    def _on_end_quorum_epoch(
        self, event: RequestReceived, request: EndQuorumEpochRequestData
    ) -> EndQuorumEpochResponseData:
        if self._is_other_cluster(request.cluster_id):
            return EndQuorumEpochResponseData(error_code=ErrorCode.INCONSISTENT_CLUSTER_ID)
        if not responses.names_metadata_partition(request.topics):
            return EndQuorumEpochResponseData(error_code=ErrorCode.INVALID_REQUEST)
        partition = request.topics[0].partitions[0]
        error = self._voter_only_error(partition.leader_id, partition.leader_epoch)
        if error is ErrorCode.NONE:
            error = self._accept_leader(partition.leader_id, partition.leader_epoch, request.leader_endpoints)
        state = self._state
        if error is ErrorCode.NONE and isinstance(state, FollowerState) and state.leader_id == partition.leader_id:
            state.has_fetched_from_leader = False
            successors = partition.preferred_successors or [c.candidate_id for c in partition.preferred_candidates]
            state.deadline_ms = self._now_ms + self._config.successor_backoff_ms(successors)
        return responses.end_quorum_epoch(self._leader(event, 1), error)

    def _accept_leader(self, leader_id: int, epoch: int, listeners: list[Any]) -> ErrorCode:
        """Follow a leader that announces itself in the current or a later epoch.

        An epoch cannot have two leaders: Kafka exits in this case; here the second one gets an error and nothing
        changes.
        """
        if leader_id == self._config.node_id:
            is_true = epoch == self.epoch and leader_id == self.leader_id
            return ErrorCode.NONE if is_true else ErrorCode.UNKNOWN_SERVER_ERROR
        if epoch == self.epoch and self.leader_id not in (None, leader_id):
            return ErrorCode.UNKNOWN_SERVER_ERROR
        endpoints = {listener.name: (listener.host, listener.port) for listener in listeners}
        if epoch == self.epoch and self.leader_id == leader_id and self.role is not Role.PROSPECTIVE:
            self._learn_leader_endpoints(endpoints)
        else:
            self._become_follower(leader_id, epoch, endpoints)
        return ErrorCode.NONE


def _persist_once(effects: list[Effect]) -> list[Effect]:
    """Keep only the last `PersistQuorumState` and move it first: no other effect may be visible before it."""
    states = [effect for effect in effects if isinstance(effect, events.PersistQuorumState)]
    if not states:
        return effects
    return [states[-1], *(effect for effect in effects if not isinstance(effect, events.PersistQuorumState))]


def _partition(response: RaftResponse) -> Any:
    """Return the metadata partition of a response; None if it has a top-level error or no partition."""
    topics: Sequence[Any] = response.responses if isinstance(response, FetchResponseData) else response.topics
    if response.error_code or not topics or not topics[0].partitions:
        return None
    return topics[0].partitions[0]


def _check_static_voters(config: QuorumConfig, stored: QuorumStateData | None) -> None:
    """Raise `VoterSetError` unless the configured voters match quorum-state and include this node.

    A node with bootstrap servers need not be a voter. Kafka has dropped the comparison with quorum-state in 3.8. It
    stays here, because nodes that disagree about the voters can elect two leaders.
    """
    if config.node_id not in config.voters and not config.bootstrap:
        raise VoterSetError(
            f"controller.quorum.voters is {list(config.voters)}: it has to name this node, {config.node_id}"
        )
    before = [voter.voter_id for voter in (stored.current_voters or [])] if stored else []
    if before and sorted(before) != sorted(config.voters):
        raise VoterSetError(
            f"controller.quorum.voters is {list(config.voters)}, but quorum-state says that the voters are "
            f"{before}: set the same voters. If a majority is lost for good, {RECOVER_QUORUM}"
        )
