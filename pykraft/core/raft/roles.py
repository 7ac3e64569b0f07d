"""The roles of a Raft node and the table of the legal transitions.

Source: raft/src/main/java/org/apache/kafka/raft/QuorumState.java (Kafka 3.4 to 4.4; since 3.9 Voted is an
Unattached node with a vote, and Prospective is there since 4.0).
"""

from enum import Enum
from typing import Final


class Role(Enum):
    """The role of a node in its epoch. An observer is normally Unattached or Follower."""

    UNATTACHED = "Unattached"
    VOTED = "Voted"
    PROSPECTIVE = "Prospective"
    CANDIDATE = "Candidate"
    LEADER = "Leader"
    FOLLOWER = "Follower"
    RESIGNED = "Resigned"


_R = Role

TRANSITIONS: Final[dict[Role, frozenset[Role]]] = {
    _R.UNATTACHED: frozenset({_R.UNATTACHED, _R.VOTED, _R.PROSPECTIVE, _R.CANDIDATE, _R.FOLLOWER}),
    _R.VOTED: frozenset({_R.UNATTACHED, _R.PROSPECTIVE, _R.CANDIDATE, _R.FOLLOWER}),
    _R.PROSPECTIVE: frozenset({_R.UNATTACHED, _R.VOTED, _R.CANDIDATE, _R.FOLLOWER}),
    _R.CANDIDATE: frozenset({_R.UNATTACHED, _R.PROSPECTIVE, _R.CANDIDATE, _R.LEADER, _R.FOLLOWER}),
    _R.LEADER: frozenset({_R.UNATTACHED, _R.FOLLOWER, _R.RESIGNED}),
    _R.FOLLOWER: frozenset({_R.UNATTACHED, _R.PROSPECTIVE, _R.CANDIDATE, _R.FOLLOWER}),
    _R.RESIGNED: frozenset({_R.UNATTACHED, _R.CANDIDATE, _R.FOLLOWER}),
}
"""The roles that each role may change to. A transition to the same role needs a later epoch."""

CAUSES: Final[dict[Role, str]] = {
    _R.UNATTACHED: "sees a later epoch",
    _R.VOTED: "grants its vote",
    _R.PROSPECTIVE: "election or fetch timeout",
    _R.CANDIDATE: "wins the pre-vote, or has none",
    _R.LEADER: "wins the election",
    _R.FOLLOWER: "discovers the leader",
    _R.RESIGNED: "shutdown, check-quorum or removal",
}
"""The cause of a transition to each role, for the state diagram."""


class IllegalTransitionError(Exception):
    """A Raft role change that TRANSITIONS does not allow. The node keeps its state."""

    def __init__(self, current: Role, wanted: Role, epoch: int) -> None:
        super().__init__(f"a Raft node cannot become {wanted.value} from {current.value} in epoch {epoch}")
        self.current = current
        self.wanted = wanted
        self.epoch = epoch


def check_transition(current: Role, wanted: Role, epoch: int) -> None:
    """Raises `IllegalTransitionError` unless `wanted` may follow `current`."""
    if wanted not in TRANSITIONS[current]:
        raise IllegalTransitionError(current, wanted, epoch)
