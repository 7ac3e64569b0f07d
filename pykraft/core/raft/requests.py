"""Builds the requests that voters send one another, in the newest version; older ones lack some of the fields.

Source: raft/src/main/java/org/apache/kafka/raft/RaftUtil.java, `KafkaRaftClient.java` (Kafka 3.9).
"""

from collections.abc import Sequence
from typing import Final

from pykraft.core.raft.divergence import LogFacts
from pykraft.core.raft.voter_set import Endpoint, ReplicaKey, VoterNode
from pykraft.protocol.messages import (
    add_raft_voter_request,
    begin_quorum_epoch_request,
    describe_quorum_request,
    end_quorum_epoch_request,
    fetch_snapshot_request,
    update_raft_voter_request,
    vote_request,
)
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchRequestData, FetchTopic, ReplicaState
from pykraft.protocol.metadata_topic import METADATA_PARTITION, METADATA_TOPIC
from pykraft.protocol.uuids import METADATA_TOPIC_ID

FETCH_WAIT_MS: Final = 500
JOIN_TIMEOUT_MS: Final = 2_000
FETCH_BYTES_MAX: Final = 8 * 1024 * 1024


def vote(
    cluster_id: str, voter: ReplicaKey, candidate: ReplicaKey, epoch: int, log: LogFacts, *, pre_vote: bool
) -> vote_request.VoteRequestData:
    """Build a candidate's Vote request. `epoch` is the current epoch for a pre-vote, and the new epoch otherwise."""
    m = vote_request
    partition = m.PartitionData(
        partition_index=METADATA_PARTITION,
        candidate_epoch=epoch,
        candidate_id=candidate.id,
        candidate_directory_id=candidate.directory_id,
        voter_directory_id=voter.directory_id,
        last_offset_epoch=log.last_epoch,
        last_offset=log.end_offset,
        pre_vote=pre_vote,
    )
    topic = m.TopicData(topic_name=METADATA_TOPIC, partitions=[partition])
    return m.VoteRequestData(cluster_id=cluster_id, voter_id=voter.id, topics=[topic])


def is_pre_vote(request: object) -> bool:
    """Return whether a request is a pre-vote, which releases before 4.0 cannot read."""
    return isinstance(request, vote_request.VoteRequestData) and request.topics[0].partitions[0].pre_vote


def begin_quorum_epoch(
    cluster_id: str, voter: ReplicaKey, leader_id: int, epoch: int, endpoints: dict[str, Endpoint]
) -> begin_quorum_epoch_request.BeginQuorumEpochRequestData:
    """Build the request that tells a voter the leader and its endpoints."""
    m = begin_quorum_epoch_request
    partition = m.PartitionData(
        partition_index=METADATA_PARTITION,
        voter_directory_id=voter.directory_id,
        leader_id=leader_id,
        leader_epoch=epoch,
    )
    return m.BeginQuorumEpochRequestData(
        cluster_id=cluster_id,
        voter_id=voter.id,
        topics=[m.TopicData(topic_name=METADATA_TOPIC, partitions=[partition])],
        leader_endpoints=[
            m.LeaderEndpoint(name=name, host=host, port=port) for name, (host, port) in endpoints.items()
        ],
    )


def end_quorum_epoch(
    cluster_id: str, leader_id: int, epoch: int, successors: Sequence[ReplicaKey], endpoints: dict[str, Endpoint]
) -> end_quorum_epoch_request.EndQuorumEpochRequestData:
    """Build the request that tells a voter of the resignation and the preferred successors."""
    m = end_quorum_epoch_request
    partition = m.PartitionData(
        partition_index=METADATA_PARTITION,
        leader_id=leader_id,
        leader_epoch=epoch,
        preferred_successors=[each.id for each in successors],
        preferred_candidates=[
            m.ReplicaInfo(candidate_id=each.id, candidate_directory_id=each.directory_id) for each in successors
        ],
    )
    return m.EndQuorumEpochRequestData(
        cluster_id=cluster_id,
        topics=[m.TopicData(topic_name=METADATA_TOPIC, partitions=[partition])],
        leader_endpoints=[
            m.LeaderEndpoint(name=name, host=host, port=port) for name, (host, port) in endpoints.items()
        ],
    )


def fetch(
    cluster_id: str,
    replica: ReplicaKey,
    epoch: int,
    log: LogFacts,
    high_watermark: int | None,
    max_bytes: int = FETCH_BYTES_MAX,
) -> FetchRequestData:
    """Build a Fetch from the log end offset, which acknowledges that everything before it is flushed.

    A leader of 4.1 or later responds at once if `high_watermark` is behind its own (KIP-1166). Sending it keeps this
    node's fetch timer in step with Kafka's followers. Otherwise this node would time out just before them when the
    leader fails, have its pre-vote rejected, and lose the election.
    """
    partition = FetchPartition(
        partition=METADATA_PARTITION,
        current_leader_epoch=epoch,
        fetch_offset=log.end_offset,
        last_fetched_epoch=log.last_epoch,
        replica_directory_id=replica.directory_id,
        high_watermark=-1 if high_watermark is None else high_watermark,
    )
    return FetchRequestData(
        cluster_id=cluster_id,
        replica_state=ReplicaState(replica_id=replica.id),
        max_wait_ms=FETCH_WAIT_MS,
        max_bytes=max_bytes,
        topics=[FetchTopic(topic=METADATA_TOPIC, topic_id=METADATA_TOPIC_ID, partitions=[partition])],
    )


def describe_quorum() -> describe_quorum_request.DescribeQuorumRequestData:
    """Build a DescribeQuorum request for the metadata partition."""
    m = describe_quorum_request
    return m.DescribeQuorumRequestData([m.TopicData(METADATA_TOPIC, [m.PartitionData(METADATA_PARTITION)])])


def add_raft_voter(cluster_id: str, node: VoterNode) -> add_raft_voter_request.AddRaftVoterRequestData:
    """Build the request that adds a node to the voter set."""
    m = add_raft_voter_request
    return m.AddRaftVoterRequestData(
        cluster_id=cluster_id,
        timeout_ms=JOIN_TIMEOUT_MS,
        voter_id=node.key.id,
        voter_directory_id=node.key.directory_id,
        listeners=[m.Listener(name=name, host=host, port=port) for name, (host, port) in node.endpoints.items()],
    )


def update_raft_voter(
    cluster_id: str, node: VoterNode, epoch: int
) -> update_raft_voter_request.UpdateRaftVoterRequestData:
    """Build the request that tells the leader of `epoch` a voter's endpoints and kraft.version range."""
    m = update_raft_voter_request
    return m.UpdateRaftVoterRequestData(
        cluster_id=cluster_id,
        current_leader_epoch=epoch,
        voter_id=node.key.id,
        voter_directory_id=node.key.directory_id,
        listeners=[m.Listener(name=name, host=host, port=port) for name, (host, port) in node.endpoints.items()],
        kraft_version_feature=m.KRaftVersionFeature(*node.kraft_versions),
    )


def fetch_snapshot(
    cluster_id: str,
    replica: ReplicaKey,
    epoch: int,
    snapshot: tuple[int, int],
    position: int,
    max_bytes: int = FETCH_BYTES_MAX,
) -> fetch_snapshot_request.FetchSnapshotRequestData:
    """Build the request for the chunk of a snapshot (end offset, epoch) at a byte position."""
    m = fetch_snapshot_request
    end_offset, snapshot_epoch = snapshot
    partition = m.PartitionSnapshot(
        partition=METADATA_PARTITION,
        current_leader_epoch=epoch,
        snapshot_id=m.SnapshotId(end_offset=end_offset, epoch=snapshot_epoch),
        position=position,
        replica_directory_id=replica.directory_id,
    )
    return m.FetchSnapshotRequestData(
        cluster_id=cluster_id,
        replica_id=replica.id,
        max_bytes=max_bytes,
        topics=[m.TopicSnapshot(name=METADATA_TOPIC, partitions=[partition])],
    )
