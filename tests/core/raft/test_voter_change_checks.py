"""A leader changes the voter set only after committing a record in its epoch and any previous voter change."""

import pytest

from pykraft.core.raft import voter_changes
from pykraft.core.raft.events import ResignRequested, Started
from pykraft.core.raft.voter_set import ReplicaKey, VoterNode
from pykraft.protocol.errors import ErrorCode
from tests.core.raft import quorum_samples as samples

KEY = ReplicaKey(7, b"d" * 16)


def error_of(check, *arguments):
    with pytest.raises(voter_changes.VoterChangeError) as refused:
        check(*arguments)
    return refused.value.code


def test_removing_a_voter_before_the_leaders_first_commit_gets_request_timed_out():
    node = samples.node()
    node.step(Started(), 0)
    assert error_of(voter_changes.removed, node, KEY) is ErrorCode.REQUEST_TIMED_OUT


def test_updating_a_voter_on_a_resigned_leader_gets_not_leader_or_follower():
    node = samples.led()
    node.step(ResignRequested(node.epoch), 0)
    assert error_of(voter_changes.updated, node, VoterNode(KEY)) is ErrorCode.NOT_LEADER_OR_FOLLOWER


def test_check_is_voter_fails_with_voter_not_found_for_a_non_voter():
    assert error_of(voter_changes.check_is_voter, samples.led(), KEY) is ErrorCode.VOTER_NOT_FOUND


@pytest.mark.parametrize("versions", [(0, 0), (2, 3)])
def test_a_new_voter_must_support_the_kraft_version(versions):
    node = VoterNode(KEY, {samples.LISTENER: ("host", 1)}, kraft_versions=versions)
    assert error_of(voter_changes.check_node, node, samples.LISTENER) is ErrorCode.INVALID_REQUEST
