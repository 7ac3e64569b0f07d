"""Tests which address a voter uses to reach its leader, and which address it reports for itself."""

import pytest

from pykraft.core.raft.events import Started
from pykraft.core.raft.voter_set import RecordedVoters, ReplicaKey, VoterNode, VoterSet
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
