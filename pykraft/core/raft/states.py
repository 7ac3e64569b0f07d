"""The state of a Raft node: one class per role, with only that role's data and timer.

A transition replaces the object. Every state has `role`, `epoch`, `leader_id`, `leader_endpoints`, `voted_key` and
`deadline_ms`, which is when the role's timer expires.

Source: raft/src/main/java/org/apache/kafka/raft/EpochState.java and its implementations.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import ClassVar, Final

import msgspec

from pykraft.core.raft.events import RequestReceived, Token
from pykraft.core.raft.roles import Role
from pykraft.core.raft.voter_set import Endpoint, ReplicaKey
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.protocol.uuids import ZERO_UUID

OBSERVER_SESSION_TIMEOUT_MS: Final = 300_000
OBSERVERS_MAX: Final = 10_000

type Endpoints = Mapping[str, Endpoint]
_NO_ENDPOINTS: Final[Endpoints] = frozendict()


class UnattachedState(msgspec.Struct):
    """The node knows no leader and has not voted. `deadline_ms` is the election timeout, or None before startup."""

    role: ClassVar = Role.UNATTACHED
    leader_id: ClassVar[None] = None
    leader_endpoints: ClassVar = _NO_ENDPOINTS
    voted_key: ClassVar[None] = None

    epoch: int
    deadline_ms: int | None


class VotedState(msgspec.Struct):
    """The node has voted and knows no leader yet. The timer is the election timeout."""

    role: ClassVar = Role.VOTED
    leader_id: ClassVar[None] = None
    leader_endpoints: ClassVar = _NO_ENDPOINTS

    epoch: int
    deadline_ms: int
    voted_key: ReplicaKey


class FollowerState(msgspec.Struct):
    """The node replicates the leader's log. The timer is the fetch timeout."""

    role: ClassVar = Role.FOLLOWER
    voted_key: ClassVar[None] = None

    epoch: int
    deadline_ms: int
    leader_id: int
    leader_endpoints: Endpoints
    leader_high_watermark: int = -1
    has_fetched_from_leader: bool = False
    """Whether the leader responds to fetches. The follower rejects pre-votes as long as it does."""
    is_searching: bool = False
    """Whether the leader does not respond, so that the node asks others for a newer leader or a newer address."""


class ProspectiveState(msgspec.Struct):
    """The node collects pre-votes in its current epoch (KIP-996). The timer is the election timeout.

    `follower` is the state to return to if the node was a follower and the pre-vote fails.
    """

    role: ClassVar = Role.PROSPECTIVE

    epoch: int
    deadline_ms: int
    votes: dict[int, bool]
    voted_key: ReplicaKey | None
    follower: FollowerState | None

    @property
    def leader_id(self) -> int | None:
        return None if self.follower is None else self.follower.leader_id

    @property
    def leader_endpoints(self) -> Endpoints:
        return _NO_ENDPOINTS if self.follower is None else self.follower.leader_endpoints


class CandidateState(msgspec.Struct):
    """The node has voted for itself and collects votes. The timer is the election timeout, then the backoff."""

    role: ClassVar = Role.CANDIDATE
    leader_id: ClassVar[None] = None
    leader_endpoints: ClassVar = _NO_ENDPOINTS

    epoch: int
    deadline_ms: int
    votes: dict[int, bool]
    voted_key: ReplicaKey
    is_backing_off: bool = False


class ResignedState(msgspec.Struct):
    """The node led this epoch and sends EndQuorumEpoch to the other voters. The timer is the election timeout."""

    role: ClassVar = Role.RESIGNED
    voted_key: ClassVar[None] = None

    epoch: int
    deadline_ms: int
    leader_id: int
    leader_endpoints: Endpoints
    preferred_successors: Sequence[ReplicaKey] = ()
    notified_voters: set[int] = set()


class ParkedFetch(msgspec.Struct, frozen=True):
    """A Fetch that waits at the leader for records or a new high watermark."""

    event: RequestReceived
    request: FetchRequestData
    deadline_ms: int
    high_watermark: int | None


class ReplicaProgress(msgspec.Struct):
    """The offsets and fetch times (ms since 1970) of one replica, -1 for unknown.

    `latest_fetch` is the request id (`Token`) of its latest Fetch. `sent_high_watermark` is the last high watermark
    sent to it, or None. `last_snapshot_fetch_ms` counts only for check-quorum: as in Kafka, DescribeQuorum does not
    show it.
    """

    key: ReplicaKey
    end_offset: int = -1
    last_fetch_ms: int = -1
    last_caught_up_ms: int = -1
    leader_end_at_last_fetch: int = -1
    latest_fetch: int = -1
    sent_high_watermark: int | None = None
    last_snapshot_fetch_ms: int = -1

    def fetched(self, offset: int, leader_end_offset: int, now_ms: int) -> None:
        """Record a Fetch from `offset`, which shows that the replica has all earlier records.

        If it has reached the leader's end offset as of its previous fetch, it counts as caught up at that fetch's time.
        """
        if offset >= leader_end_offset:
            self.last_caught_up_ms = max(self.last_caught_up_ms, now_ms)
        elif 0 < self.leader_end_at_last_fetch <= offset:
            self.last_caught_up_ms = max(self.last_caught_up_ms, self.last_fetch_ms)
        self.leader_end_at_last_fetch = leader_end_offset
        self.last_fetch_ms = max(self.last_fetch_ms, now_ms)
        self.end_offset = offset


class LeaderState:
    """The node leads, writes from `epoch_start_offset` on, and tracks the replicas and the high watermark.

    `deadline_ms` is the check-quorum timeout, counted from `check_quorum_start_ms` at the earliest. It is None in a
    single-voter quorum.
    """

    role: ClassVar = Role.LEADER
    voted_key: ClassVar[None] = None

    def __init__(
        self,
        leader_id: int,
        voters: Iterable[ReplicaKey],
        epoch: int,
        epoch_start_offset: int,
        leader_endpoints: Endpoints = _NO_ENDPOINTS,
    ) -> None:
        self.epoch = epoch
        self.deadline_ms: int | None = None
        self.leader_id = leader_id
        self.leader_endpoints = leader_endpoints
        self.check_quorum_start_ms = 0
        self.parked: dict[Token, ParkedFetch] = {}
        self.epoch_start_offset = epoch_start_offset
        self.high_watermark: int | None = None
        self._flushed_end = epoch_start_offset
        self._voters = {key.id: ReplicaProgress(key) for key in voters}
        self._observers: dict[ReplicaKey, ReplicaProgress] = {}

    @property
    def voters(self) -> list[ReplicaProgress]:
        return list(self._voters.values())

    def set_voters(self, keys: Iterable[ReplicaKey]) -> None:
        """Replace the voter set. A replica keeps its progress when it changes between voter and observer."""
        before, self._voters = self._voters, {}
        for key in keys:
            known = before.pop(key.id, None)
            if known is not None and known.key.directory_id not in (ZERO_UUID, key.directory_id):
                self._observers[known.key], known = known, None
            progress = known or self._observers.pop(key, None) or ReplicaProgress(key)
            progress.key = key
            self._voters[key.id] = progress
        self._observers |= {each.key: each for each in before.values() if each.key.id != self.leader_id}

    def successors(self) -> list[ReplicaKey]:
        """Return the other voters, by descending log end offset."""
        others = [voter for voter in self._voters.values() if voter.key.id != self.leader_id]
        return [voter.key for voter in sorted(others, key=lambda voter: -voter.end_offset)]

    def majority_fetch_ms(self) -> int:
        """Return the latest time since which a majority has sent a Fetch or FetchSnapshot, or -1.

        The leader counts towards that majority if it is a voter.
        """
        others = (voter for voter in self._voters.values() if voter.key.id != self.leader_id)
        times = sorted(max(voter.last_fetch_ms, voter.last_snapshot_fetch_ms) for voter in others)
        return times[-(len(self._voters) // 2 + (self.leader_id not in self._voters))]

    def observers(self, now_ms: int) -> list[ReplicaProgress]:
        """Observers that fetched within the last `OBSERVER_SESSION_TIMEOUT_MS`; removes the others."""
        for key, observer in list(self._observers.items()):
            if now_ms - observer.last_fetch_ms >= OBSERVER_SESSION_TIMEOUT_MS:
                del self._observers[key]
        return list(self._observers.values())

    def flushed(self, end_offset: int) -> bool:
        """Record the leader's flushed log end offset, and return whether the high watermark advanced."""
        self._flushed_end = end_offset
        if self.leader_id in self._voters:
            self._voters[self.leader_id].end_offset = end_offset
        return self._advance()

    def fetched(self, key: ReplicaKey, offset: int, leader_end_offset: int, now_ms: int) -> bool:
        """Record a replica's valid Fetch, and return whether the high watermark advanced.

        A reader with a negative id is anonymous and not recorded. At `OBSERVERS_MAX`, a new observer replaces the one
        whose last fetch is the oldest.
        """
        if key.id < 0:
            return False
        voter = self._voter(key)
        if voter is not None:
            voter.fetched(offset, leader_end_offset, now_ms)
            return self._advance()
        # Ordered by last fetch: the first one has the oldest.
        observer = self._observers.pop(key, None) or ReplicaProgress(key)
        if len(self._observers) >= OBSERVERS_MAX:
            del self._observers[next(iter(self._observers))]
        self._observers[key] = observer
        observer.fetched(offset, leader_end_offset, now_ms)
        return False

    def fetched_snapshot(self, key: ReplicaKey, now_ms: int) -> None:
        """Record the time of a voter's valid FetchSnapshot, which counts for check-quorum."""
        if (voter := self._voter(key)) is not None:
            voter.last_snapshot_fetch_ms = now_ms

    def replica(self, key: ReplicaKey) -> ReplicaProgress | None:
        """Return the fetch progress of a voter or observer, or None if the replica is not tracked."""
        return self._voter(key) or self._observers.get(key)

    def _voter(self, key: ReplicaKey) -> ReplicaProgress | None:
        """The voter with this key; a voter without a directory id is matched by its node id alone."""
        voter = self._voters.get(key.id)
        if voter is None or voter.key.directory_id not in (ZERO_UUID, key.directory_id):
            return None
        return voter

    def _advance(self) -> bool:
        """Advance the high watermark to the offset that a majority has, and return whether it moved.

        It moves only once the majority has the first record of this epoch.
        """
        ends = sorted((voter.end_offset for voter in self._voters.values()), reverse=True)
        # A record can change the voter set, so nothing is committed before the leader has processed its own flush.
        replicated = min(ends[len(ends) // 2], self._flushed_end)
        known = self.epoch_start_offset if self.high_watermark is None else self.high_watermark
        if replicated <= known:
            return False
        self.high_watermark = replicated
        return True


type EpochState = (
    UnattachedState | VotedState | FollowerState | ProspectiveState | CandidateState | LeaderState | ResignedState
)
