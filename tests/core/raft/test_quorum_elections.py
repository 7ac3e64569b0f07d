"""A node's responses to Vote, BeginQuorumEpoch and EndQuorumEpoch."""

import copy
from typing import Any

import pytest

from pykraft.core.raft.events import AppendControlRecords, Reply
from pykraft.core.raft.roles import Role
from pykraft.core.raft.voter_set import RecordedVoters, ReplicaKey, VoterNode, VoterSet
from pykraft.protocol.errors import ErrorCode
from tests.core.raft.quorum_samples import NODE, ask, begin, end, led, of, partition, received, vote

# Vote


@pytest.mark.parametrize(
    ("request_", "error"),
    [
        (vote(5), ErrorCode.NONE),
        (vote(4, last=(10, 3)), ErrorCode.FENCED_LEADER_EPOCH),
        (vote(6, last=(-1, 4)), ErrorCode.INVALID_REQUEST),
        (vote(6, last=(1, -1)), ErrorCode.INVALID_REQUEST),
        (vote(6, last=(1, 6)), ErrorCode.INVALID_REQUEST),
        (vote(6, -1), ErrorCode.INVALID_REQUEST),
    ],
)
def test_a_leader_rejects_vote_requests_and_returns_its_own_id_and_epoch(request_: Any, error: ErrorCode) -> None:
    quorum = led()
    response = ask(quorum, request_)
    result = partition(response)
    assert (result.error_code, result.vote_granted) == (error, False)
    assert (result.leader_id, result.leader_epoch) == (NODE, 5)
    assert response.node_endpoints[0].port == 9093
    assert ask(led(), copy.deepcopy(request_), version=0).node_endpoints == []
    assert quorum.role is Role.LEADER


@pytest.mark.parametrize(
    ("last", "granted"), [((10, 5), True), ((11, 5), True), ((9, 5), False), ((100, 4), False), ((0, 6), True)]
)
def test_a_candidate_of_a_later_epoch_gets_the_vote_if_its_log_is_not_behind(
    last: tuple[int, int], granted: bool
) -> None:
    assert partition(ask(led(), vote(8, last=last))).vote_granted is granted


def test_releases_before_3_8_reject_election_requests_from_non_voters() -> None:
    quorum = led(rejects_non_voters=True)
    assert partition(ask(quorum, vote(8))).error_code == ErrorCode.INCONSISTENT_VOTER_SET
    assert partition(ask(quorum, begin(8, 7))).error_code == ErrorCode.INCONSISTENT_VOTER_SET
    assert partition(ask(quorum, end(8, 7))).error_code == ErrorCode.INCONSISTENT_VOTER_SET
    assert partition(ask(quorum, vote(4, last=(0, 0)))).error_code == ErrorCode.FENCED_LEADER_EPOCH
    assert (quorum.role, quorum.epoch) == (Role.LEADER, 5)


@pytest.mark.parametrize("request_of", [vote, begin, end])
@pytest.mark.parametrize("node_id", [7, NODE])
@pytest.mark.parametrize("epoch", [6, 2**31 - 2, 2**31 - 1])
def test_a_sole_voter_does_not_step_down(request_of: Any, node_id: int, epoch: int) -> None:
    """The sole voter stays the leader whichever node id the sender claims."""
    quorum = led(follows_others=False)
    (reply,) = quorum.step(received(request_of(epoch, node_id)), 0)
    assert isinstance(reply, Reply)
    result = partition(reply.response)
    refusal = ErrorCode.NONE if request_of is vote else ErrorCode.INCONSISTENT_VOTER_SET
    assert (result.error_code, result.leader_id, result.leader_epoch) == (refusal, NODE, 5)
    assert not getattr(result, "vote_granted", False)
    assert (quorum.role, quorum.epoch, quorum.high_watermark) == (Role.LEADER, 5, 10)


def test_a_sole_voter_steps_down_for_a_later_epoch_of_a_former_voter() -> None:
    """If the leader ignored the later epoch, a voter that is unaware of its removal would keep starting elections."""
    other = ReplicaKey(7, b"another disk id!")
    own = ReplicaKey(NODE, b"our directory id")
    both, alone = (VoterSet(map(VoterNode, keys)) for keys in ((own, other), (own,)))
    quorum = led(recorded=(RecordedVoters(-1, both), RecordedVoters(0, alone)), follows_others=False)
    result = partition(ask(quorum, vote(8, 7, last=(0, 0))))
    assert (result.error_code, result.vote_granted, result.leader_epoch) == (ErrorCode.NONE, False, 8)
    assert quorum.role is Role.UNATTACHED


@pytest.mark.parametrize("request_of", [vote, begin, end])
@pytest.mark.parametrize("epoch", [2**30 + 1, 2**31 - 2, 2**31 - 1])
def test_an_epoch_close_to_overflow_is_rejected_and_not_stored(request_of: Any, epoch: int) -> None:
    quorum = led()
    (reply,) = quorum.step(received(request_of(epoch, 7)), 0)
    assert isinstance(reply, Reply)
    assert partition(reply.response).error_code == ErrorCode.INVALID_REQUEST
    assert (quorum.role, quorum.epoch) == (Role.LEADER, 5)


# BeginQuorumEpoch, EndQuorumEpoch


@pytest.mark.parametrize("request_of", [begin, end])
@pytest.mark.parametrize(
    ("epoch", "leader_id", "error"),
    [
        (5, NODE, ErrorCode.NONE),
        (4, 7, ErrorCode.FENCED_LEADER_EPOCH),
        (5, -1, ErrorCode.INVALID_REQUEST),
        (5, 7, ErrorCode.UNKNOWN_SERVER_ERROR),
        (6, NODE, ErrorCode.UNKNOWN_SERVER_ERROR),
    ],
)
def test_a_leader_stays_leader_if_another_node_claims_its_epoch(
    request_of: Any, epoch: int, leader_id: int, error: ErrorCode
) -> None:
    quorum = led()
    result = partition(ask(quorum, request_of(epoch, leader_id)))
    assert (result.error_code, result.leader_id, result.leader_epoch) == (error, NODE, 5)
    assert (quorum.role, quorum.epoch, quorum.high_watermark) == (Role.LEADER, 5, 10)


@pytest.mark.parametrize(
    ("successors", "wait_ms"),
    [([NODE], 0), ([NODE, 1], 0), ([1, NODE], 500), ([1, NODE, 2], 250), ([1, 2, NODE], 500), ([1, 2], 1000), ([], 0)],
)
def test_the_preferred_candidates_of_end_quorum_epoch_set_the_election_backoff(
    successors: list[int], wait_ms: int
) -> None:
    quorum = led()
    ask(quorum, begin(8, 7), now_ms=100)
    assert partition(ask(quorum, end(8, 7, successors), now_ms=300)).error_code == ErrorCode.NONE
    assert quorum.deadline_ms == 300 + wait_ms


@pytest.mark.parametrize("request_of", [vote, begin, end])
def test_election_requests_with_a_wrong_cluster_id_or_partition_get_a_top_level_error(request_of: Any) -> None:
    request = request_of(8, 7)
    request.cluster_id = "other"
    response = ask(led(), request)
    assert (response.error_code, response.topics) == (ErrorCode.INCONSISTENT_CLUSTER_ID, [])
    request.cluster_id = None
    request.topics[0].topic_name = "another"
    response = ask(led(), request)
    assert (response.error_code, response.topics) == (ErrorCode.INVALID_REQUEST, [])
    request.topics[0].topic_name = "__cluster_metadata"
    request.topics[0].partitions[0].partition_index = 1
    assert ask(led(), request).error_code == ErrorCode.INVALID_REQUEST


def test_a_sole_voter_does_not_elect_itself_while_handling_a_request() -> None:
    """If the node elected itself, the request could end the new epoch before its LeaderChange record is appended."""
    quorum = led()
    ask(quorum, end(6, 7, [NODE]))
    effects = quorum.step(received(vote(8)), 1)
    assert not of(AppendControlRecords, effects)
    assert (quorum.role, quorum.epoch) == (Role.UNATTACHED, 8)
