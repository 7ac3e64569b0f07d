"""Tests how a follower handles snapshots and invalid responses."""

import pytest

from pykraft.core.raft import events
from pykraft.core.raft.roles import Role
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import fetch_response, fetch_snapshot_response, vote_response
from pykraft.protocol.messages.fetch_request import FetchRequestData
from tests.core.raft import quorum_samples as samples
from tests.core.raft.quorum_samples import NODE, of

LEADER, OTHER = NODE + 1, NODE + 2
VOTERS = (NODE, LEADER, OTHER)


class Follower:
    """A Raft follower in epoch 5 whose log has four records. `sent` is the last request that it sent."""

    def __init__(self):
        self.log = samples.FactLog([1, 1, 4, 4])
        self.node = samples.node(self.log, samples.stored(5, leader_id=LEADER, voters=VOTERS), voters=VOTERS)
        self.now_ms = 0
        self.step(events.Started())

    def step(self, event):
        effects = self.node.step(event, self.now_ms)
        if sent := of(events.SendRequest, effects):
            (self.sent,) = sent
        return effects

    def respond(self, response):
        return self.step(events.ResponseReceived(self.sent.request_id, response))

    def wait(self):
        self.now_ms = self.node.deadline_ms
        return self.step(events.Tick())


def fetched(leader=LEADER, epoch=5, **fields):
    partition = fetch_response.PartitionData(current_leader=fetch_response.LeaderIdAndEpoch(leader, epoch), **fields)
    return fetch_response.FetchResponseData(responses=[fetch_response.FetchableTopicResponse(partitions=[partition])])


def chunk(position, data, end_offset=20, **fields):
    m = fetch_snapshot_response
    partition = m.PartitionSnapshot(
        snapshot_id=m.SnapshotId(end_offset, 5),
        current_leader=m.LeaderIdAndEpoch(LEADER, 5),
        size=4,
        position=position,
        unaligned_records=data,
        **fields,
    )
    return m.FetchSnapshotResponseData(topics=[m.TopicSnapshot(partitions=[partition])])


@pytest.fixture
def follower():
    return Follower()


def test_a_snapshot_is_fetched_in_chunks_and_is_committed(follower):
    follower.respond(fetched(snapshot_id=fetch_response.SnapshotId(20, 5)))
    assert follower.respond(chunk(0, b"abc")) == [events.StoreSnapshot(20, 5, 0, b"abc", False)]
    follower.step(events.LogFlushed(4))
    assert follower.sent.request.topics[0].partitions[0].position == 3
    assert follower.respond(chunk(3, b"d")) == [events.StoreSnapshot(20, 5, 3, b"d", True)]
    follower.log.epochs, follower.log.start_offset, follower.log.snapshots = [], 20, [(20, 5)]
    assert events.HighWatermarkAdvanced(20) in follower.step(events.LogFlushed(20))
    assert follower.sent.request.topics[0].partitions[0].fetch_offset == 20


def test_a_corrupt_fetched_snapshot_does_not_advance_the_high_watermark(follower):
    follower.respond(fetched(snapshot_id=fetch_response.SnapshotId(20, 5)))
    follower.respond(chunk(0, b"abcd"))
    assert not of(events.HighWatermarkAdvanced, follower.step(events.LogFlushed(follower.log.end_offset)))


@pytest.mark.parametrize(
    "response",
    [
        chunk(1, b"b"),
        chunk(0, b"a", end_offset=21),
        chunk(0, b"", error_code=ErrorCode.SNAPSHOT_NOT_FOUND),
        fetch_snapshot_response.FetchSnapshotResponseData(error_code=ErrorCode.SNAPSHOT_NOT_FOUND),
    ],
)
def test_after_a_bad_snapshot_chunk_or_an_error_the_follower_fetches_the_log_again(follower, response):
    follower.respond(fetched(snapshot_id=fetch_response.SnapshotId(20, 5)))
    effects = follower.respond(response)
    assert not of(events.StoreSnapshot, effects)
    (sent,) = of(events.SendRequest, effects) or of(events.SendRequest, follower.wait())
    assert isinstance(sent.request, FetchRequestData)


@pytest.mark.parametrize(("high_watermark", "effect"), [(2, events.TruncateLog), (3, events.Ignored)])
def test_committed_records_are_never_truncated(follower, high_watermark, effect):
    follower.respond(fetched(high_watermark=high_watermark))
    effects = follower.respond(fetched(diverging_epoch=fetch_response.EpochEndOffset(epoch=1, end_offset=2)))
    assert list(map(type, effects)) == [effect]


@pytest.mark.parametrize(
    "response", [fetched(epoch=2**31 - 1), fetched(leader=OTHER), fetch_response.FetchResponseData()]
)
def test_an_invalid_fetch_response_is_ignored_and_leaves_the_leader_and_epoch_unchanged(follower, response):
    assert of(events.Ignored, follower.respond(response))
    assert (follower.node.leader_id, follower.node.epoch) == (LEADER, 5)


def test_a_follower_considers_the_leader_live_only_after_its_first_fetch_response(follower):
    assert not follower.node.has_live_leader
    follower.respond(fetched())
    assert follower.node.has_live_leader


@pytest.mark.parametrize(("voted_id", "role"), [(OTHER, Role.VOTED), (None, Role.UNATTACHED)])
def test_a_stored_vote_survives_a_restart_and_a_timed_out_pre_vote(voted_id, role):
    node = samples.node(None, samples.stored(5, voted_id=voted_id or -1, voters=VOTERS), voters=VOTERS, pre_votes=True)
    node.step(events.Started(), 0)
    assert (node.role, node.leader_address) == (role, None)
    node.step(events.Tick(), 60_000)
    assert node.role is Role.PROSPECTIVE
    node.step(events.Tick(), 120_000)
    assert (node.role, node.epoch, node.voted_id) == (role, 5, voted_id)


def test_a_candidate_follows_the_leader_named_in_a_rejected_vote_response():
    node = samples.node(samples.FactLog([1]), voters=VOTERS)
    node.step(events.Started(), 0)
    sent, _ = of(events.SendRequest, node.step(events.Tick(), 60_000))
    assert node.role is Role.CANDIDATE
    refusal = vote_response.PartitionData(leader_id=LEADER, leader_epoch=node.epoch, vote_granted=False)
    response = vote_response.VoteResponseData(topics=[vote_response.TopicData(partitions=[refusal])])
    node.step(events.ResponseReceived(sent.request_id, response), 60_000)
    assert (node.role, node.leader_id, node.epoch) == (Role.FOLLOWER, LEADER, refusal.leader_epoch)


@pytest.mark.parametrize(
    ("earlier", "response", "restarts"),
    [
        (fetched(), fetched(), True),
        (fetched(), fetched(snapshot_id=fetch_response.SnapshotId(20, 5)), True),
        (fetched(), fetched(diverging_epoch=fetch_response.EpochEndOffset(epoch=1, end_offset=2)), True),
        (fetched(snapshot_id=fetch_response.SnapshotId(20, 5)), chunk(0, b"abc"), True),
        (fetched(), fetched(error_code=ErrorCode.UNKNOWN_SERVER_ERROR), False),
    ],
    ids=["empty", "snapshot-id", "diverging", "chunk", "error"],
)
def test_a_successful_response_restarts_the_fetch_timeout(follower, earlier, response, restarts):
    follower.respond(earlier)
    follower.now_ms = 700
    if of(events.TruncateLog | events.StoreSnapshot, follower.respond(response)):
        follower.step(events.LogFlushed(follower.log.end_offset))
    timeout_at_ms = samples.CONFIG.fetch_timeout_ms + (700 if restarts else 0)
    follower.node.step(events.Tick(), timeout_at_ms - 1)
    assert follower.node.role is Role.FOLLOWER
    follower.node.step(events.Tick(), timeout_at_ms)
    assert follower.node.role is Role.CANDIDATE
