"""Deliberate bugs in the Raft quorum, each with a seed at which the simulator must detect it."""

from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple

import pytest
from msgspec.structs import replace

from pykraft.core.raft import node, voter_changes
from pykraft.core.raft.divergence import Valid
from pykraft.core.raft.events import LeaderChanged, LogFlushed, PersistQuorumState, StoreSnapshot
from pykraft.core.raft.node import RaftNode
from pykraft.core.raft.request_manager import RequestManager
from pykraft.core.raft.roles import Role
from pykraft.core.raft.states import CandidateState, LeaderState, UnattachedState
from pykraft.simulator.disk import Disk, Record
from pykraft.simulator.process import Process


class Mutant(NamedTuple):
    """A deliberate bug. `change` injects it, and `seed` is the first seed of `scenario` that detects it."""

    seed: int
    change: Callable[[pytest.MonkeyPatch], None]
    scenario: str
    violation: str
    """Text that the failure message must contain, if one particular invariant has to detect the bug."""

    def is_found_by(self, outcome):
        return outcome.failure is not None and self.violation in outcome.failure


MUTANTS: Final[dict[str, Mutant]] = {}


def mutant(
    seed: int, scenario: str = "quorum", violation: str = ""
) -> Callable[[Callable[[pytest.MonkeyPatch], None]], Callable[[pytest.MonkeyPatch], None]]:
    """Return a decorator that registers a bug-injecting function in `MUTANTS` under its name."""

    def add(change: Callable[[pytest.MonkeyPatch], None]) -> Callable[[pytest.MonkeyPatch], None]:
        MUTANTS[change.__name__] = Mutant(seed, change, scenario, violation)
        return change

    return add


def _without(effect_class: type, method: Callable[..., None]) -> Callable[..., None]:
    """Wrap a `RaftNode` method so that its effects of `effect_class` are dropped."""

    def changed(self: Any, *arguments: Any) -> None:
        before = len(self._effects)
        method(self, *arguments)
        self._effects[before:] = [each for each in self._effects[before:] if not isinstance(each, effect_class)]

    return changed


def _append_at_once(self: Any, records: list[Record]) -> Any:
    """A faulty replacement for `Process._append` that reports records as flushed before they are on disk."""
    disk = self.disk
    self._invariants.writes(self.node_id, disk.end_offset, records)
    disk.records += records
    disk.at_risk = getattr(disk, "at_risk", 0) + len(records)
    self._world.read(self, lambda: setattr(disk, "at_risk", disk.at_risk - len(records)))
    yield 0
    return LogFlushed(disk.end_offset)


def _lose_unflushed(self: Any, _: Any) -> None:
    del self.records[self.end_offset - getattr(self, "at_risk", 0) :]
    self.at_risk = 0


@mutant(72)
def a_vote_is_not_stored(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(RaftNode, "_become_voted", _without(PersistQuorumState, RaftNode._become_voted))


@mutant(3)
def a_candidacy_is_not_stored(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(RaftNode, "_become_candidate", _without(PersistQuorumState, RaftNode._become_candidate))


@mutant(27)
def a_vote_is_sent_before_it_is_stored(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(
        node, "_persist_once", lambda effects: sorted(effects, key=lambda each: isinstance(each, PersistQuorumState))
    )


@mutant(1)
def a_log_that_is_behind_gets_votes(patch: pytest.MonkeyPatch) -> None:
    class Nothing:
        end_offset = last_epoch = 0

    usual = RaftNode._on_vote

    def on_vote(self: Any, event: Any, request: Any) -> Any:
        log, self._log = self._log, Nothing()
        try:
            return usual(self, event, request)
        finally:
            self._log = log

    patch.setattr(RaftNode, "_on_vote", on_vote)


@mutant(71)
def only_the_length_of_a_log_counts(patch: pytest.MonkeyPatch) -> None:
    usual = RaftNode._on_vote

    def on_vote(self: Any, event: Any, request: Any) -> Any:
        partition_data = request.topics[0].partitions[0]
        if partition_data.last_offset >= self._log.end_offset:
            partition_data.last_offset_epoch = max(
                partition_data.last_offset_epoch, min(self._log.last_epoch, partition_data.candidate_epoch - 1)
            )
        return usual(self, event, request)

    patch.setattr(RaftNode, "_on_vote", on_vote)


@mutant(21)
def half_of_the_votes_are_enough(patch: pytest.MonkeyPatch) -> None:
    def count_votes(self: Any, state: Any) -> None:
        granting = [each for each, yes in state.votes.items() if yes]
        if len(granting) >= len(self.voters) / 2:
            self._become_candidate() if self.role is Role.PROSPECTIVE else self._become_leader(granting)

    patch.setattr(RaftNode, "_count_votes", count_votes)


@mutant(1)
def refusals_count_as_votes(patch: pytest.MonkeyPatch) -> None:
    usual = RaftNode._count_votes

    def count_votes(self: Any, state: Any) -> None:
        state.votes = dict.fromkeys(state.votes, True)
        usual(self, state)

    patch.setattr(RaftNode, "_count_votes", count_votes)


@mutant(1)
def an_election_is_held_in_the_same_epoch(patch: pytest.MonkeyPatch) -> None:
    def become_candidate(self: Any) -> None:
        self._transition(CandidateState(max(1, self.epoch), self._election_deadline(), self._own_vote(), self._me))
        self._count_votes(self._state)

    patch.setattr(RaftNode, "_become_candidate", become_candidate)


@mutant(1)
def a_restarted_leader_keeps_its_epoch(patch: pytest.MonkeyPatch) -> None:
    """Let a restarted leader keep its epoch, and send records before they are flushed.

    Sending early is safe only if a node never leads the same epoch again.
    """
    usual = RaftNode._on_started

    def on_started(self: Any) -> None:
        stored = self._stored
        if stored is not None and stored.leader_id == self._me.id and stored.leader_epoch >= self._log.last_epoch:
            self._state = CandidateState(stored.leader_epoch, 0, {}, self._me)
            self._become_leader([self._me.id])
        else:
            usual(self)

    patch.setattr(RaftNode, "_on_started", on_started)
    patch.setattr(Process, "_append", _append_at_once)
    patch.setattr(Disk, "crash", _lose_unflushed)


@mutant(1)
def one_follower_is_enough_for_a_commit(patch: pytest.MonkeyPatch) -> None:
    def advance(self: Any) -> bool:
        replicated = max(each.end_offset for each in self._voters.values())
        known = self.epoch_start_offset if self.high_watermark is None else self.high_watermark
        if replicated <= known:
            return False
        self.high_watermark = replicated
        return True

    patch.setattr(LeaderState, "_advance", advance)


@mutant(335)
def records_of_earlier_epochs_are_committed_by_themselves(patch: pytest.MonkeyPatch) -> None:
    def advance(self: Any) -> bool:
        ends = sorted((each.end_offset for each in self._voters.values()), reverse=True)
        replicated = ends[len(ends) // 2]
        if replicated <= (self.high_watermark or 0):
            return False
        self.high_watermark = replicated
        return True

    patch.setattr(LeaderState, "_advance", advance)


@mutant(31)
def the_high_watermark_falls(patch: pytest.MonkeyPatch) -> None:
    def advance(self: Any) -> bool:
        ends = sorted((each.end_offset for each in self._voters.values()), reverse=True)
        replicated = ends[len(ends) // 2]
        if replicated <= self.epoch_start_offset or replicated == self.high_watermark:
            return False
        self.high_watermark = replicated
        return True

    patch.setattr(LeaderState, "_advance", advance)


@mutant(9)
def a_follower_fetches_before_it_has_flushed(patch: pytest.MonkeyPatch) -> None:
    """Let a follower fetch before it has flushed, although its fetch offset promises that the records are on disk."""

    patch.setattr(Process, "_append", _append_at_once)
    patch.setattr(Disk, "crash", _lose_unflushed)


@mutant(1)
def a_write_is_acknowledged_before_the_commit(patch: pytest.MonkeyPatch) -> None:
    usual = Process._append

    def append(self: Any, records: Any) -> Any:
        event = yield from usual(self, records)
        while self._unacknowledged:
            self._invariants.acknowledges(*self._unacknowledged.popleft())
        return event

    patch.setattr(Process, "_append", append)


@mutant(1)
def a_follower_commits_all_that_it_has(patch: pytest.MonkeyPatch) -> None:
    usual = RaftNode._commit

    def commit(self: Any, follower: Any) -> None:
        follower.leader_high_watermark = self._log.end_offset
        usual(self, follower)

    patch.setattr(RaftNode, "_commit", commit)


@mutant(1)
def the_leader_detects_no_divergence(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(node, "fetch_verdict", lambda *_: Valid())


@mutant(37)
def truncation_ignores_the_followers_own_epochs(patch: pytest.MonkeyPatch) -> None:
    class AsTheLeader:
        def __init__(self, log: Any) -> None:
            self._log = log

        def __getattr__(self, name: str) -> Any:
            return getattr(self._log, name)

        def end_offset_for_epoch(self, epoch: int) -> tuple[int, int]:
            return self._log.end_offset, epoch

    usual = RaftNode._truncate

    def truncate(self: Any, end_offset: int, epoch: int) -> None:
        log, self._log = self._log, AsTheLeader(self._log)
        try:
            usual(self, end_offset, epoch)
        finally:
            self._log = log

    patch.setattr(RaftNode, "_truncate", truncate)


@mutant(10)
def a_higher_epoch_in_a_response_is_ignored(patch: pytest.MonkeyPatch) -> None:
    usual = RaftNode._on_common_response

    def learn(self: Any, voter_id: int, error: int, leader_id: int, epoch: int, endpoints: Any) -> bool:
        return usual(self, voter_id, error, leader_id, min(epoch, self.epoch), endpoints)

    patch.setattr(RaftNode, "_on_common_response", learn)


@mutant(1)
def votes_of_earlier_elections_count(patch: pytest.MonkeyPatch) -> None:
    sent, destinations = RequestManager.on_sent, dict[tuple[int, int], int]()

    def remember(self: Any, voter_id: int, now_ms: int) -> int:
        request_id = sent(self, voter_id, now_ms)
        destinations[id(self), request_id] = voter_id
        return request_id

    def learn(self: Any, voter_id: int, error: int, leader_id: int, epoch: int, endpoints: Any) -> bool:
        return usual(self, voter_id, error, leader_id, max(epoch, self.epoch), endpoints)

    usual = RaftNode._on_common_response
    patch.setattr(RequestManager, "on_sent", remember)
    patch.setattr(RequestManager, "on_completed", lambda self, request_id: destinations.get((id(self), request_id)))
    patch.setattr(RaftNode, "_on_common_response", learn)


@mutant(3)
def a_deposed_leader_stays_active(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(RaftNode, "_become_unattached", _without(LeaderChanged, RaftNode._become_unattached))
    patch.setattr(RaftNode, "_become_follower", _without(LeaderChanged, RaftNode._become_follower))


@mutant(1)
def a_leader_writes_no_first_record(patch: pytest.MonkeyPatch) -> None:
    usual = RaftNode._become_leader

    def become_leader(self: Any, granting: Iterable[int]) -> None:
        usual(self, granting)
        self._effects.pop()

    patch.setattr(RaftNode, "_become_leader", become_leader)


@mutant(1)
def a_start_forgets_the_epoch_of_the_log(patch: pytest.MonkeyPatch) -> None:
    usual = RaftNode._on_started

    def on_started(self: Any) -> None:
        self._stored = None
        usual(self)

    patch.setattr(RaftNode, "_on_started", on_started)


@mutant(11)
def candidates_never_wait_for_each_other(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(RaftNode, "_back_off", lambda self, _: self._become_candidate())
    patch.setattr(RaftNode, "_election_deadline", lambda self: self._now_ms + self._config.election_timeout_ms)


@mutant(1)
def a_follower_never_leaves_its_leader(patch: pytest.MonkeyPatch) -> None:
    usual = RaftNode._on_timeout
    patch.setattr(RaftNode, "_on_timeout", lambda self: None if self.role is Role.FOLLOWER else usual(self))


@mutant(1)
def a_log_that_differs_counts_as_committed(patch: pytest.MonkeyPatch) -> None:
    usual = RaftNode._truncate

    def truncate(self: Any, end_offset: int, epoch: int) -> None:
        usual(self, end_offset, epoch)
        self._state.leader_high_watermark = self._log.end_offset

    patch.setattr(RaftNode, "_truncate", truncate)


@mutant(13)
def candidates_wait_for_equally_long(patch: pytest.MonkeyPatch) -> None:
    """Give all candidates the same maximum backoff, as Kafka does after several lost elections."""

    def back_off(self: Any, candidate: Any) -> None:
        candidate.is_backing_off = True
        candidate.deadline_ms = self._now_ms + self._config.election_backoff_max_ms

    patch.setattr(RaftNode, "_back_off", back_off)


@mutant(106)
def a_snapshot_counts_before_it_is_whole(patch: pytest.MonkeyPatch) -> None:
    usual = RaftNode._write

    def write(self: Any, effect: Any) -> None:
        usual(self, replace(effect, is_last=True) if isinstance(effect, StoreSnapshot) else effect)

    patch.setattr(RaftNode, "_write", write)


@mutant(1)
def a_voter_has_a_vote_for_each_request(patch: pytest.MonkeyPatch) -> None:
    usual = RaftNode._on_vote

    def on_vote(self: Any, event: Any, request: Any) -> Any:
        if self.role is Role.VOTED:
            self._state = UnattachedState(self.epoch, self._state.deadline_ms)
        return usual(self, event, request)

    patch.setattr(RaftNode, "_on_vote", on_vote)


@mutant(7)
def a_leader_counts_itself_twice(patch: pytest.MonkeyPatch) -> None:
    usual = LeaderState._advance

    def advance(self: Any) -> bool:
        own = self._voters[self.leader_id]
        self._voters[-1] = own
        try:
            return usual(self)
        finally:
            del self._voters[-1]

    patch.setattr(LeaderState, "_advance", advance)


@mutant(1)
def a_candidate_votes_for_others_too(patch: pytest.MonkeyPatch) -> None:
    usual = RaftNode._on_vote

    def on_vote(self: Any, event: Any, request: Any) -> Any:
        if self.role is Role.CANDIDATE:
            self._state = UnattachedState(self.epoch, self._state.deadline_ms)
        return usual(self, event, request)

    patch.setattr(RaftNode, "_on_vote", on_vote)


@mutant(15)
def a_follower_with_a_live_leader_grants_pre_votes(patch: pytest.MonkeyPatch) -> None:
    usual = RaftNode._on_vote

    def on_vote(self: Any, event: Any, request: Any) -> Any:
        if self.role is Role.FOLLOWER:
            self._state.has_fetched_from_leader = False
        return usual(self, event, request)

    patch.setattr(RaftNode, "_on_vote", on_vote)


@mutant(2)
def an_election_begins_without_pre_votes(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(RaftNode, "_become_prospective", RaftNode._become_candidate)


@mutant(2)
def a_pre_vote_is_a_vote(patch: pytest.MonkeyPatch) -> None:
    """Count pre-votes as real votes in the current epoch, which already has a leader."""
    usual = RaftNode._count_votes

    def count_votes(self: Any, state: Any) -> None:
        if self.role is Role.PROSPECTIVE:
            state = self._state = CandidateState(state.epoch, state.deadline_ms, state.votes, self._me)
        usual(self, state)

    patch.setattr(RaftNode, "_count_votes", count_votes)


@mutant(2)
def pre_votes_are_never_given_up(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(RaftNode, "_abandon_pre_vote", lambda self, _: None)


@mutant(1)
def a_leader_commits_alone(patch: pytest.MonkeyPatch) -> None:
    def advance(self: Any) -> bool:
        own_end_offset = self._voters[self.leader_id].end_offset
        is_more = bool(own_end_offset > max(self.epoch_start_offset, self.high_watermark or 0))
        self.high_watermark = own_end_offset if is_more else self.high_watermark
        return is_more

    patch.setattr(LeaderState, "_advance", advance)


@mutant(101)
def voters_change_before_the_last_change_is_committed(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(voter_changes, "check_can_change", voter_changes.check_leads)


@mutant(28)
def a_removed_leader_stays(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(RaftNode, "_is_removed", False)


@mutant(120)
def an_observer_becomes_a_candidate(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(RaftNode, "_can_be_candidate", True)


@mutant(70)
def only_a_voter_by_its_own_log_stands_for_election(patch: pytest.MonkeyPatch) -> None:
    """Let a node be a candidate only if its own log lists it as a voter, as in Kafka.

    This can leave the quorum without any electable node.
    """
    patch.setattr(RaftNode, "_can_be_candidate", property(lambda self: self.is_voter))


@mutant(23)
def a_leader_keeps_counting_the_voters_that_elected_it(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(LeaderState, "set_voters", lambda *_: None)


@mutant(1339)
def a_former_follower_keeps_rejecting_pre_votes(patch: pytest.MonkeyPatch) -> None:
    """Make a node that has ever fetched from a leader reject pre-votes until it starts a pre-vote itself."""
    transition, on_timeout, grant_vote = RaftNode._transition, RaftNode._on_timeout, RaftNode._grant_vote

    def remember(self: Any) -> None:
        self.has_heard = getattr(self, "has_heard", False) or getattr(self._state, "has_fetched_from_leader", False)

    def changed_transition(self: Any, state: Any, **options: Any) -> None:
        remember(self)
        self.has_heard &= state.role is not Role.PROSPECTIVE
        transition(self, state, **options)

    def changed_on_timeout(self: Any) -> None:
        remember(self)
        on_timeout(self)

    def changed_grant_vote(self: Any, candidate: Any, **facts: Any) -> bool:
        return not (facts["is_pre_vote"] and getattr(self, "has_heard", False)) and grant_vote(self, candidate, **facts)

    patch.setattr(RaftNode, "_transition", changed_transition)
    patch.setattr(RaftNode, "_on_timeout", changed_on_timeout)
    patch.setattr(RaftNode, "_grant_vote", changed_grant_vote)
