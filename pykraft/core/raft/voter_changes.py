"""Validates changes of the voter set: one voter at a time is added, removed or updated (KIP-853).

Source: raft/src/main/java/org/apache/kafka/raft/internals/AddVoterHandler.java, `RemoveVoterHandler.java`,
`UpdateVoterHandler.java`.
"""

from typing import Final

from pykraft.core.raft.node import RaftNode
from pykraft.core.raft.roles import Role
from pykraft.core.raft.voter_set import RECORDED, ReplicaKey, VoterNode, VoterSet
from pykraft.errors import PykraftError
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.uuids import ZERO_UUID

LAST_FETCH_AGE_MS_MAX: Final = 3_600_000
"""The maximum age of a caught-up replica's last Fetch for it to be added as a voter."""


class VoterChangeError(PykraftError):
    """A change of the voter set is invalid, or not possible yet."""

    def __init__(self, code: ErrorCode, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message


def check_leads(quorum: RaftNode) -> None:
    """Raises VoterChangeError unless this node leads."""
    if quorum.role is not Role.LEADER:
        raise VoterChangeError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"The leader is {quorum.leader_id}.")


def check_can_change(quorum: RaftNode) -> None:
    """Raise VoterChangeError unless this node leads at kraft.version 1 and the last voter change is committed."""
    check_leads(quorum)
    if quorum.high_watermark is None:
        raise VoterChangeError(
            ErrorCode.REQUEST_TIMED_OUT, "The leader has committed nothing in its epoch yet: try again."
        )
    recorded = quorum.recorded_voters
    if recorded is None:
        raise VoterChangeError(
            ErrorCode.UNSUPPORTED_VERSION,
            "Cluster doesn't support changing the voter set: its kraft.version is 0. Upgrade it with kafka-features"
            " first.",
        )
    if recorded.offset >= quorum.high_watermark:
        raise VoterChangeError(
            ErrorCode.REQUEST_TIMED_OUT,
            f"The voter set change at offset {recorded.offset} is not committed yet: try again.",
        )


def check_key(key: ReplicaKey) -> None:
    """Raise VoterChangeError if the key lacks a node id or a directory id."""
    if key.id < 0 or key.directory_id == ZERO_UUID:
        raise VoterChangeError(ErrorCode.INVALID_REQUEST, f"Voter {key} needs a node id and a directory id.")


def check_node(node: VoterNode, listener: str) -> None:
    """Raise VoterChangeError unless the voter has both ids, an endpoint for `listener` and kraft.version 1 support."""
    check_key(node.key)
    if listener not in node.endpoints:
        raise VoterChangeError(ErrorCode.INVALID_REQUEST, f"Voter {node.key} has no address for listener {listener}.")
    lowest, highest = node.kraft_versions
    if not lowest <= RECORDED <= highest:
        raise VoterChangeError(
            ErrorCode.INVALID_REQUEST, f"Voter {node.key} supports kraft.version {lowest} to {highest}, not {RECORDED}."
        )


def check_is_new(quorum: RaftNode, key: ReplicaKey) -> None:
    """Raises VoterChangeError if a voter has this node id already, whatever its directory."""
    if quorum.voters.get(key.id) is not None:
        raise VoterChangeError(ErrorCode.DUPLICATE_VOTER, f"Node {key.id} is a voter already: {quorum.voters}.")


def added(quorum: RaftNode, node: VoterNode, now_ms: int) -> VoterSet:
    """Return the voter set with a new voter, which must have caught up. Raises VoterChangeError."""
    check_can_change(quorum)
    check_is_new(quorum, node.key)
    progress = quorum.progress_of(node.key)
    if progress is None or progress.last_caught_up_ms < 0 or now_ms - progress.last_fetch_ms > LAST_FETCH_AGE_MS_MAX:
        raise VoterChangeError(
            ErrorCode.REQUEST_TIMED_OUT, f"Controller {node.key} has not caught up with the log yet: try again."
        )
    return quorum.voters.plus(node)


def removed(quorum: RaftNode, key: ReplicaKey) -> VoterSet:
    """Return the voter set without a voter, which may be the leader but not the last voter. Raises VoterChangeError."""
    check_can_change(quorum)
    if not quorum.voters.has(key) or len(quorum.voters) == 1:
        raise VoterChangeError(
            ErrorCode.VOTER_NOT_FOUND,
            f"Cannot remove voter {key}: the voters are {quorum.voters}, and the last voter cannot be removed.",
        )
    return quorum.voters.minus(key.id)


def announcement(quorum: RaftNode, own: VoterNode, *, joins: bool) -> VoterNode | ReplicaKey | None:
    """Return the voter set change that this node must request from the leader, or None.

    A VoterNode means that this node must be added or updated. A ReplicaKey means that its old entry, which has another
    directory id, must be removed first. A non-voter requests nothing unless `joins` is set.
    """
    known = quorum.voters.get(own.key.id)
    if quorum.is_voter:
        return None if known == own else own
    if not joins:
        return None
    return own if known is None else known.key


def check_is_voter(quorum: RaftNode, key: ReplicaKey) -> None:
    """Raises VoterChangeError for a replica that is not a voter."""
    if not quorum.voters.has(key):
        raise VoterChangeError(ErrorCode.VOTER_NOT_FOUND, f"{key} is not among the voters {quorum.voters}.")


def updated(quorum: RaftNode, node: VoterNode) -> VoterSet:
    """Return the voter set with new endpoints and versions for a voter. Raises VoterChangeError."""
    check_can_change(quorum)
    check_is_voter(quorum, node.key)
    return quorum.voters.plus(node)
