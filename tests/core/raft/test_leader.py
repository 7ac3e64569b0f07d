"""The leader of a quorum of two voters: waiting fetches, voter changes and FetchSnapshot."""

import pytest

from pykraft.core.raft import events, requests, voter_changes
from pykraft.core.raft.node import REMOVED_LEADER_GRACE_MS
from pykraft.core.raft.roles import Role
from pykraft.core.raft.voter_set import RecordedVoters, ReplicaKey, VoterNode, VoterSet
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import vote_response
from tests.core.raft import quorum_samples as samples
from tests.core.raft.quorum_samples import NODE, of

FOLLOWER, OBSERVER = NODE + 1, 1
VOTERS = VoterSet(VoterNode(ReplicaKey(node_id), {samples.LISTENER: ("host", node_id)}) for node_id in (NODE, FOLLOWER))
ELECTED_MS = 60_000


class Leader:
    """The leader of a quorum of two voters. With `commits`, its whole log is committed."""

    def __init__(self, *, commits=True):
        self.log = samples.FactLog([1])
        self.node = samples.node(self.log, voters=(), recorded=(RecordedVoters(0, VOTERS),))
        self.node.step(events.Started(), 0)
        (sent,) = of(events.SendRequest, self.node.step(events.Tick(), ELECTED_MS))
        vote = vote_response.PartitionData(leader_id=-1, leader_epoch=self.node.epoch, vote_granted=True)
        response = vote_response.VoteResponseData(topics=[vote_response.TopicData(partitions=[vote])])
        effects = self.node.step(events.ResponseReceived(sent.request_id, response), ELECTED_MS)
        samples.carry_out(self.node, self.log, effects, ELECTED_MS)
        if commits:
            self.fetch_the_end(FOLLOWER)
            assert self.node.high_watermark == self.log.end_offset

    def append(self, voters=None):
        recorded = () if voters is None else (RecordedVoters(self.log.end_offset, voters),)
        self.node.step(events.LogFlushed(self.log.append(self.node.epoch), recorded), ELECTED_MS)

    def fetch_the_end(self, replica_id, now_ms=ELECTED_MS):
        """Send a Fetch at the log's end offset, and return the ids of the replicas that get a response."""
        request = samples.fetch(self.log.end_offset, self.node.epoch, epoch=self.node.epoch, replica_id=replica_id)
        return {
            reply.token for reply in of(events.Reply, self.node.step(samples.received(request, replica_id), now_ms))
        }


def test_a_waiting_observer_learns_of_a_commit_at_once():
    leader = Leader()
    leader.append()
    leader.fetch_the_end(OBSERVER)
    assert leader.fetch_the_end(OBSERVER) == set()
    assert leader.fetch_the_end(FOLLOWER) == {FOLLOWER, OBSERVER}


def test_later_commits_do_not_put_off_the_resignation_of_a_removed_leader():
    leader = Leader()
    leader.append(VOTERS.minus(NODE))
    leader.fetch_the_end(FOLLOWER)
    leader.append()
    leader.fetch_the_end(FOLLOWER, ELECTED_MS + REMOVED_LEADER_GRACE_MS - 1)
    assert leader.node.role is Role.LEADER
    leader.node.step(events.Tick(), ELECTED_MS + REMOVED_LEADER_GRACE_MS)
    assert leader.node.role is Role.RESIGNED


def test_a_voter_is_updated_only_after_the_previous_change_is_committed():
    leader = Leader()
    moved = VoterNode(ReplicaKey(FOLLOWER), {samples.LISTENER: ("moved", 1)})
    leader.append(VOTERS)
    with pytest.raises(voter_changes.VoterChangeError, match=f"offset {leader.log.end_offset - 1}"):
        voter_changes.updated(leader.node, moved)
    leader.fetch_the_end(FOLLOWER)
    assert voter_changes.updated(leader.node, moved).get(FOLLOWER) == moved


def test_a_flush_without_new_records_leaves_a_fetch_waiting():
    leader = Leader()
    leader.fetch_the_end(OBSERVER)
    assert leader.fetch_the_end(OBSERVER) == set()
    assert leader.node.step(events.LogFlushed(leader.log.end_offset), ELECTED_MS) == []
    effects = leader.node.step(events.LogFlushed(leader.log.append(leader.node.epoch)), ELECTED_MS)
    assert [reply.token for reply in of(events.ReplyFetch, effects)] == [OBSERVER]


SNAPSHOT = (1, 1)


def fetch_snapshot(leader, replica_id, now_ms, snapshot=SNAPSHOT):
    """Send a FetchSnapshot request to the leader and return the error code."""
    request = requests.fetch_snapshot(None, ReplicaKey(replica_id), leader.node.epoch, snapshot, 0)
    (reply,) = of(events.Reply, leader.node.step(samples.received(request, version=1), now_ms))
    return reply.response.topics[0].partitions[0].error_code


def test_a_leader_serves_a_snapshot_before_its_first_commit():
    leader = Leader(commits=False)
    leader.log.snapshots = [SNAPSHOT]
    assert fetch_snapshot(leader, FOLLOWER, ELECTED_MS) == ErrorCode.NONE
    assert not leader.node.has_committed_as_leader


@pytest.mark.parametrize(
    ("replica_id", "snapshot", "role"),
    [(FOLLOWER, SNAPSHOT, Role.LEADER), (OBSERVER, SNAPSHOT, Role.RESIGNED), (FOLLOWER, (9, 1), Role.RESIGNED)],
)
def test_only_a_voters_valid_fetch_snapshot_counts_for_check_quorum(replica_id, snapshot, role):
    leader = Leader(commits=False)
    leader.log.snapshots = [SNAPSHOT]
    fetch_snapshot(leader, replica_id, ELECTED_MS + 2_900, snapshot)
    leader.node.step(events.Tick(), ELECTED_MS + 5_800)
    assert leader.node.role is role
