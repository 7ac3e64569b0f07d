"""Tests which address a voter uses to reach its leader, and which address it reports for itself."""

import pytest

from pykraft.core.raft import responses
from pykraft.core.raft.events import RequestFailed, ResponseReceived, SendRequest, Started, Tick
from pykraft.core.raft.voter_set import RecordedVoters, ReplicaKey, VoterNode, VoterSet
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.begin_quorum_epoch_request import LeaderEndpoint
from tests.core.raft import quorum_samples as samples
from tests.core.raft.quorum_samples import LISTENER, NODE

LEADER = NODE + 1
OLD = {LISTENER: ("old", 9093)}


def follower(**config):
    node = samples.node(**config)
    node.step(Started(), 0)
    announced = [LeaderEndpoint("BROKERS", "new", 9094), LeaderEndpoint(LISTENER, "new", 9093)]
    node.step(samples.received(samples.begin(5, LEADER, leader_endpoints=announced)), 0)
    return node


def test_a_follower_prefers_the_leaders_announced_address_to_the_one_in_the_voter_set():
    voters = VoterSet([VoterNode(ReplicaKey(NODE)), VoterNode(ReplicaKey(LEADER), OLD)])
    node = follower(voters=(), recorded=(RecordedVoters(-1, voters),))
    assert node.leader_address == ("new", 9093)
    assert node.leader_endpoint("BROKERS") == ("new", 9094)


def test_the_leader_of_a_static_quorum_is_reached_at_its_configured_address():
    assert follower(voters=(NODE, LEADER), other_endpoints={LEADER: OLD}).leader_address == ("old", 9093)


@pytest.mark.parametrize(("configured", "reported"), [(("name", 9093), ("name", 9093)), (("name", 0), ("bound", 1))])
def test_a_static_voter_reports_its_configured_address_or_its_bound_address_for_port_0(configured, reported):
    node = samples.node(endpoints={LISTENER: ("bound", 1)}, other_endpoints={NODE: {LISTENER: configured}})
    assert node.voters.get(NODE).endpoints == {LISTENER: reported}


BOOTSTRAP, NEW = ("bootstrap", 9093), ("new", 9093)


def restarted(voter_ids, **config):
    """Return a node that stored LEADER as its leader, in a dynamic quorum whose log has only outdated addresses."""
    voters = VoterSet(VoterNode(ReplicaKey(each), OLD) for each in voter_ids)
    recorded = (RecordedVoters(-1, voters),) if voter_ids else ()
    stored = samples.stored(5, leader_id=LEADER, voters=())
    return samples.node(None, stored, voters=(), recorded=recorded, bootstrap=(BOOTSTRAP,), **config)


def test_a_follower_learns_the_address_of_its_stored_leader_from_begin_quorum_epoch():
    node = restarted((NODE, NODE + 2))
    node.step(Started(), 0)
    node.step(samples.received(samples.begin(5, LEADER, leader_endpoints=[LeaderEndpoint(LISTENER, *NEW)])), 0)
    assert node.leader_address == NEW


@pytest.mark.parametrize(
    ("voter_ids", "pre_votes", "old_address_refuses"),
    [
        pytest.param((), True, True, id="a joining node with an empty log"),
        pytest.param((NODE, LEADER, NODE + 2), True, True, id="a voter"),
        pytest.param((NODE, LEADER, NODE + 2), False, True, id="a voter without pre-votes"),
        pytest.param((NODE, LEADER, NODE + 2), True, False, id="a voter whose requests get lost"),
    ],
)
def test_a_follower_finds_its_leader_through_a_bootstrap_server(voter_ids, pre_votes, old_address_refuses):
    node, asked = restarted(voter_ids, pre_votes=pre_votes), set()
    redirect = responses.fetch(responses.Leader(LEADER, 5, NEW), ErrorCode.NOT_LEADER_OR_FOLLOWER, log_start_offset=0)
    for now_ms in range(0, 60_000, 20):
        effects = node.step(Tick() if now_ms else Started(), now_ms)
        while sent := samples.of(SendRequest, effects):
            effects = []
            for each in sent:
                asked.add(each.endpoint)
                if each.endpoint == BOOTSTRAP:
                    effects += node.step(ResponseReceived(each.request_id, redirect), now_ms)
                elif each.endpoint != NEW and old_address_refuses:
                    effects += node.step(RequestFailed(each.request_id), now_ms)
        if NEW in asked:
            break
    assert NEW in asked
    assert (node.epoch, node.leader_id) == (5, LEADER)
