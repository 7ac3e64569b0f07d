"""Tests a `RaftNode`'s startup and DescribeQuorum responses. Multi-step tests are in `scenarios/`."""

from typing import Any

import pytest

from pykraft.core.raft.config import VoterSetError
from pykraft.core.raft.events import AppendControlRecords, PersistQuorumState, ResignRequested, Started
from pykraft.core.raft.roles import Role
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.leader_change_message import LeaderChangeMessage
from pykraft.protocol.messages.quorum_state_data import QuorumStateData
from tests.core.raft.quorum_samples import (
    NODE,
    FactLog,
    ask,
    describe,
    fetch,
    led,
    node,
    of,
    partition,
    received,
    stored,
)

# Starting


def test_the_first_record_of_an_epoch_names_the_leader_and_who_voted() -> None:
    (append,) = of(AppendControlRecords, node().step(Started(), 0))
    ((control_type, value),) = append.records
    change = LeaderChangeMessage.decode(value, 0)
    assert (append.epoch, control_type, change.version, change.leader_id) == (1, 2, 0, NODE)
    assert [v.voter_id for v in change.voters] == [v.voter_id for v in change.granting_voters] == [NODE]


@pytest.mark.parametrize(
    ("state", "log_epoch", "epoch"),
    [
        (None, 0, 1),
        (None, 7, 8),
        (stored(4, leader_id=NODE), 4, 5),
        (stored(6, leader_id=NODE), 4, 7),
        (stored(4, leader_id=NODE), 9, 10),
        (stored(5, voted_id=NODE), 4, 6),
        (stored(5, voted_id=77), 4, 6),
        (stored(5, leader_id=77), 4, 6),
        (stored(5, voters=()), 5, 6),
        (QuorumStateData(leader_epoch=5, current_voters=None), 5, 6),
    ],
)
def test_a_sole_voter_starts_in_a_new_epoch(state: QuorumStateData | None, log_epoch: int, epoch: int) -> None:
    log = FactLog([log_epoch] * 3 if log_epoch else [])
    quorum = node(log, state)
    effects = quorum.step(Started(), 0)
    assert [type(effect) for effect in effects] == [PersistQuorumState, AppendControlRecords]
    assert effects[0] == PersistQuorumState(stored(epoch, leader_id=NODE))
    assert (quorum.role, quorum.epoch, quorum.epoch_start_offset) == (Role.LEADER, epoch, log.end_offset)


@pytest.mark.parametrize("voters", [(), (1,), (1, 2)])
def test_a_voter_set_without_this_node_is_refused(voters: tuple[int, ...]) -> None:
    with pytest.raises(VoterSetError, match="it has to name this node, 3000"):
        node(voters=voters)


def test_a_quorum_state_file_with_different_voters_raises_voter_set_error() -> None:
    with pytest.raises(VoterSetError, match=r"quorum-state says that the voters are \[1, 2, 3000\]"):
        node(stored=stored(3, leader_id=1, voters=(1, 2, NODE)))


# DescribeQuorum


@pytest.mark.parametrize("version", [0, 1, 2])
def test_the_describe_quorum_response_encodes_in_every_version(version: int) -> None:
    quorum = led()
    quorum.step(received(fetch(6, 4, epoch=5, directory_id=b"d" * 16)), 1000)
    response = ask(quorum, describe(0), now_ms=1700, version=version)
    assert response.encode(version)
    listeners = [(x.name, x.host, x.port) for described in response.nodes for x in described.listeners]
    assert listeners == ([("CONTROLLER", "127.0.0.1", 9093)] if version == 2 else [])


@pytest.mark.parametrize("request_", [describe(1), describe(0, 1), describe(0, topic="another")])
def test_describe_quorum_for_another_partition_gets_unknown_topic_or_partition(request_: Any) -> None:
    response = ask(led(), request_)
    errors = [found.error_code for found in response.topics[0].partitions]
    assert errors == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION] * len(request_.topics[0].partitions)


def test_describe_quorum_on_a_resigned_leader_gets_not_leader_or_follower() -> None:
    quorum = led()
    quorum.step(ResignRequested(5), 0)
    assert partition(ask(quorum, describe(0))).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
