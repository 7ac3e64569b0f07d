"""Builds the responses of the quorum's RPCs, and checks that a request names the metadata partition.

Source: raft/src/main/java/org/apache/kafka/raft/RaftUtil.java, `KafkaRaftClient.java` (Kafka 3.9).
"""

from collections.abc import Callable, Sequence
from types import ModuleType
from typing import Protocol

import msgspec

from pykraft.core.raft.divergence import Diverging, SnapshotNeeded, Verdict
from pykraft.core.raft.states import LeaderState, ReplicaProgress
from pykraft.core.raft.voter_set import Endpoint, VoterSet
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import (
    begin_quorum_epoch_response,
    describe_quorum_response,
    end_quorum_epoch_response,
    fetch_response,
    vote_response,
)
from pykraft.protocol.messages.describe_quorum_request import DescribeQuorumRequestData
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.protocol.metadata_topic import METADATA_PARTITION, METADATA_TOPIC
from pykraft.protocol.uuids import METADATA_TOPIC_ID


class Leader(msgspec.Struct, frozen=True):
    """The leader and its epoch in a response; `id` is -1 for an unknown leader.

    `endpoint` is where the client reaches the leader, None when that is unknown or the response has no field for
    it (Fetch before version 17, the others before 1).
    """

    id: int
    epoch: int
    endpoint: Endpoint | None = None


def node_endpoints[T](leader: Leader, node_endpoint: Callable[..., T]) -> list[T]:
    """Build the `NodeEndpoints` of a response: the leader's endpoint, or an empty list if that is unknown."""
    if leader.endpoint is None:
        return []
    host, port = leader.endpoint
    return [node_endpoint(node_id=leader.id, host=host, port=port)]


def leader_epoch_error(requested: int, own: int) -> ErrorCode:
    """Return FENCED_LEADER_EPOCH or UNKNOWN_LEADER_EPOCH if a request's epoch is not this node's, else NONE."""
    if requested == own:
        return ErrorCode.NONE
    return ErrorCode.FENCED_LEADER_EPOCH if requested < own else ErrorCode.UNKNOWN_LEADER_EPOCH


class _Partition(Protocol):
    @property
    def partition_index(self) -> int: ...


class _Topic(Protocol):
    @property
    def topic_name(self) -> str: ...

    @property
    def partitions(self) -> Sequence[_Partition]: ...


def names_metadata_partition(topics: Sequence[_Topic]) -> bool:
    """Whether a request is for the metadata partition and nothing else."""
    return (
        len(topics) == 1
        and topics[0].topic_name == METADATA_TOPIC
        and [partition.partition_index for partition in topics[0].partitions] == [METADATA_PARTITION]
    )


def fetches_metadata_partition(request: FetchRequestData) -> bool:
    """Return whether a Fetch is for the metadata partition alone. The topic is matched by id in all versions."""
    topics = request.topics
    return (
        len(topics) == 1
        and topics[0].topic_id == METADATA_TOPIC_ID
        and [partition.partition for partition in topics[0].partitions] == [METADATA_PARTITION]
    )


def fetch(
    leader: Leader,
    error: ErrorCode,
    *,
    log_start_offset: int,
    high_watermark: int | None = None,
    verdict: Verdict | None = None,
) -> fetch_response.FetchResponseData:
    """Build a Fetch response without records, which names the leader even with an error."""
    partition = fetch_response.PartitionData(
        partition_index=METADATA_PARTITION,
        error_code=error,
        high_watermark=-1 if high_watermark is None else high_watermark,
        log_start_offset=log_start_offset,
        current_leader=fetch_response.LeaderIdAndEpoch(leader_id=leader.id, leader_epoch=leader.epoch),
        records=b"",
    )
    match verdict:
        case Diverging(offset, epoch):
            partition.diverging_epoch = fetch_response.EpochEndOffset(epoch=epoch, end_offset=offset)
        case SnapshotNeeded(offset, epoch):
            partition.snapshot_id = fetch_response.SnapshotId(end_offset=offset, epoch=epoch)
    topic = fetch_response.FetchableTopicResponse(
        topic=METADATA_TOPIC, topic_id=METADATA_TOPIC_ID, partitions=[partition]
    )
    return fetch_response.FetchResponseData(
        responses=[topic], node_endpoints=node_endpoints(leader, fetch_response.NodeEndpoint)
    )


def vote(leader: Leader, error: ErrorCode, *, granted: bool = False) -> vote_response.VoteResponseData:
    return _election_response(vote_response, vote_response.VoteResponseData, leader, error, vote_granted=granted)


def begin_quorum_epoch(leader: Leader, error: ErrorCode) -> begin_quorum_epoch_response.BeginQuorumEpochResponseData:
    m = begin_quorum_epoch_response
    return _election_response(m, m.BeginQuorumEpochResponseData, leader, error)


def end_quorum_epoch(leader: Leader, error: ErrorCode) -> end_quorum_epoch_response.EndQuorumEpochResponseData:
    m = end_quorum_epoch_response
    return _election_response(m, m.EndQuorumEpochResponseData, leader, error)


def _election_response[T](m: ModuleType, response: Callable[..., T], leader: Leader, error: int, **fields: bool) -> T:
    partition = m.PartitionData(METADATA_PARTITION, error, leader.id, leader.epoch, **fields)
    return response(
        topics=[m.TopicData(METADATA_TOPIC, [partition])], node_endpoints=node_endpoints(leader, m.NodeEndpoint)
    )


def describe_quorum_error(
    request: DescribeQuorumRequestData, error: ErrorCode, message: str
) -> describe_quorum_response.DescribeQuorumResponseData:
    """Build a response with the error for every requested partition."""
    m = describe_quorum_response
    return m.DescribeQuorumResponseData(
        topics=[
            m.TopicData(
                topic_name=topic.topic_name,
                partitions=[
                    m.PartitionData(partition_index=partition.partition_index, error_code=error, error_message=message)
                    for partition in topic.partitions
                ],
            )
            for topic in request.topics
        ]
    )


def describe_quorum(
    leader: LeaderState, voters: VoterSet, version: int, now_ms: int
) -> describe_quorum_response.DescribeQuorumResponseData:
    """Build the leader's DescribeQuorum response. The leader always reports itself as caught up at `now_ms`."""
    m = describe_quorum_response

    def state(replica: ReplicaProgress) -> describe_quorum_response.ReplicaState:
        is_leader = replica.key.id == leader.leader_id
        found = m.ReplicaState(
            replica_id=replica.key.id,
            log_end_offset=replica.end_offset,
            last_fetch_timestamp=now_ms if is_leader else replica.last_fetch_ms,
            last_caught_up_timestamp=now_ms if is_leader else replica.last_caught_up_ms,
        )
        if version >= 2:
            found.replica_directory_id = replica.key.directory_id
        return found

    high_watermark = leader.high_watermark
    partition = m.PartitionData(
        partition_index=METADATA_PARTITION,
        leader_id=leader.leader_id,
        leader_epoch=leader.epoch,
        high_watermark=-1 if high_watermark is None else high_watermark,
        current_voters=[state(voter) for voter in leader.voters],
        observers=[state(observer) for observer in leader.observers(now_ms)],
    )
    response = m.DescribeQuorumResponseData(topics=[m.TopicData(topic_name=METADATA_TOPIC, partitions=[partition])])
    if version >= 2:
        response.nodes = [
            m.Node(
                node_id=voter.key.id,
                listeners=[
                    m.Listener(name=name, host=host, port=port) for name, (host, port) in voter.endpoints.items()
                ],
            )
            for voter in voters
        ]
    return response
