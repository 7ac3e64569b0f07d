"""When and how often a node reports that it has no leader."""

import errno
from types import SimpleNamespace

import pytest
import trio

from pykraft.core.raft.config import QuorumConfig
from pykraft.core.raft.voter_set import ReplicaKey, VoterNode, VoterSet
from pykraft.protocol.errors import ErrorCode
from pykraft.security.settings import HandshakeError
from pykraft.server.quorum.failures import Failure
from pykraft.server.quorum.leader_watch import describe_waiting, watch_leader

CONFIG = QuorumConfig(1, "cluster", ())
VOTERS = VoterSet(VoterNode(ReplicaKey(each), {"CONTROLLER": (f"c{each}", 9093)}) for each in (1, 2, 3))
DOWN = Failure.of_exception(ConnectionRefusedError(errno.ECONNREFUSED, ""))


def quorum(**changes):
    state = {"has_live_leader": False, "voters": VOTERS, "is_voter": True, "kraft_version": 1, "failures": {}}
    return SimpleNamespace(**state | changes)


async def test_short_elections_are_not_reported_and_an_outage_is_reported_with_backoff(autojump_clock, nursery):
    watched, times = quorum(), []
    nursery.start_soon(watch_leader, watched, CONFIG, lambda event, **_: times.append(trio.current_time()))
    for has_live_leader in (False, True) * 5:
        watched.has_live_leader = has_live_leader
        await trio.sleep(3)
    assert times == []
    watched.has_live_leader, lost = False, trio.current_time()
    await trio.sleep(1800)
    assert 3 <= times[0] - lost <= 4
    assert [each - times[0] for each in times] == [0, 30, 90, 210, 450, 930, 1530]
    watched.has_live_leader = True
    await trio.sleep(1)
    watched.has_live_leader = False
    await trio.sleep(5)
    assert len(times) == 8


def test_log_recover_is_not_suggested_while_a_majority_responds():
    waiting = describe_waiting(quorum(failures={("c2", 9093): None, ("c3", 9093): DOWN}), CONFIG)
    assert waiting.voter_ids == [3]
    assert "voter 3 at c3:9093 (Connection refused)" in waiting.reason
    assert "log recover" not in waiting.reason


def test_a_leaderless_node_reports_a_directory_id_mismatch_with_the_voter_set():
    waiting = describe_waiting(quorum(is_voter=False, failures={("c2", 9093): None}), CONFIG)
    assert "voter 1 has another directory.id" in waiting.reason
    assert "Start the missing voters" in waiting.reason


@pytest.mark.parametrize(
    ("failure", "named"),
    [
        (Failure.of_code(ErrorCode.CLUSTER_AUTHORIZATION_FAILED), "super.users"),
        (Failure.of_code(ErrorCode.UNKNOWN_SERVER_ERROR), "super.users"),
        (Failure.of_code(ErrorCode.INVALID_REQUEST), "voter's log"),
        (Failure.of_exception(HandshakeError("wrong password")), "TLS and SASL"),
    ],
)
def test_a_running_voter_that_rejects_this_node_is_not_called_missing(failure, named):
    waiting = describe_waiting(quorum(failures={("c2", 9093): failure, ("c3", 9093): DOWN}), CONFIG)
    assert waiting.voter_ids == [2, 3]
    assert named in waiting.reason
    assert "missing voters" not in waiting.reason
    assert "log recover" not in waiting.reason
