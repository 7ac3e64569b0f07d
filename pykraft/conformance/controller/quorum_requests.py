"""Requests about the metadata partition, as the nodes of a quorum send them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from pykraft.conformance.case import FailedError, expect, only, require
from pykraft.conformance.controller.metadata_log import fetch_request, metadata_partition
from pykraft.conformance.controller.target import Controller
from pykraft.log.batch import HEADER_SIZE, BatchHeader, read_header
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import (
    begin_quorum_epoch_request,
    describe_quorum_request,
    describe_quorum_response,
    end_quorum_epoch_request,
    vote_request,
)
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.fetch_request import FetchRequestData, ReplicaState
from pykraft.protocol.messages.fetch_response import PartitionData
from pykraft.protocol.metadata_topic import METADATA_TOPIC

REPLICA_STATE_SINCE_VERSION: Final = 15
"""From this version on a Fetch has its replica id in another field (KIP-903)."""


def describe_request(
    topic: str = METADATA_TOPIC, partition: int = 0
) -> describe_quorum_request.DescribeQuorumRequestData:
    """A DescribeQuorum."""
    m = describe_quorum_request
    return m.DescribeQuorumRequestData([m.TopicData(topic, [m.PartitionData(partition)])])


async def describe(controller: Controller, version: int | None = None) -> describe_quorum_response.PartitionData:
    """What the leader says of its quorum. Raises FailedError."""
    answer = await controller.ask(describe_request(), version)
    expect(answer, error_code=ErrorCode.NONE)
    partition: describe_quorum_response.PartitionData = metadata_partition(answer.topics)
    expect(partition, error_code=ErrorCode.NONE)
    return partition


async def fetch_at_end(controller: Controller, max_wait_ms: int = 0) -> FetchRequestData:
    """A Fetch of what comes next, which can be changed before it is sent."""
    quorum = await describe(controller)
    leader = only([each for each in quorum.current_voters if each.replica_id == quorum.leader_id])
    return fetch_request(quorum.leader_epoch, leader.log_end_offset, quorum.leader_epoch, max_wait_ms=max_wait_ms)


async def fetch(controller: Controller, request: FetchRequestData, version: int | None = None) -> PartitionData:
    """The partition in the answer to a Fetch. Raises FailedError when there is none."""
    answer = await controller.ask(request, version)
    expect(answer, error_code=ErrorCode.NONE)
    partition: PartitionData = metadata_partition(answer.responses)
    return partition


def first_batch(partition: PartitionData) -> BatchHeader:
    """The header of its first batch. Raises FailedError when there is none, or only a part of it."""
    expect(partition, error_code=ErrorCode.NONE)
    records = partition.records or b""
    require(len(records) >= HEADER_SIZE, "records", f"{len(records)} bytes")
    header = read_header(records)
    require(len(records) >= header.size, f"a whole batch of {header.size} bytes", f"{len(records)} bytes")
    return header


async def leads_to_the_leader(controller: Controller, node_endpoints: Sequence[Any]) -> None:
    """Raises FailedError unless an answer has the leader's address, and that accepts connections."""
    leader = only(node_endpoints)
    expect(leader, node_id=controller.quorum.leader_id)
    await accepts_connections(controller, leader.host, leader.port)


async def accepts_connections(controller: Controller, host: str, port: int) -> None:
    """Raises FailedError unless somebody answers there."""
    try:
        connection = await controller.connect(f"{host}:{port}")
    except OSError as error:
        raise FailedError("an address that accepts connections", f"{host}:{port}: {error}") from error
    await connection.ask(ApiVersionsRequestData(), 0)


def set_replica(request: FetchRequestData, replica_id: int, version: int) -> None:
    """Who fetches, where that version has it."""
    if version < REPLICA_STATE_SINCE_VERSION:
        request.replica_id = replica_id
    else:
        request.replica_state = ReplicaState(replica_id=replica_id)


def vote(topic: str = METADATA_TOPIC, cluster_id: str | None = None, **fields: Any) -> vote_request.VoteRequestData:
    """A Vote with these fields of its partition."""
    m = vote_request
    return m.VoteRequestData(cluster_id, topics=[m.TopicData(topic, [m.PartitionData(**fields)])])


def begin_epoch(
    topic: str = METADATA_TOPIC, cluster_id: str | None = None, **fields: Any
) -> begin_quorum_epoch_request.BeginQuorumEpochRequestData:
    """A BeginQuorumEpoch with these fields of its partition."""
    m = begin_quorum_epoch_request
    return m.BeginQuorumEpochRequestData(cluster_id, topics=[m.TopicData(topic, [m.PartitionData(**fields)])])


def end_epoch(
    topic: str = METADATA_TOPIC, cluster_id: str | None = None, **fields: Any
) -> end_quorum_epoch_request.EndQuorumEpochRequestData:
    """An EndQuorumEpoch with these fields of its partition."""
    m = end_quorum_epoch_request
    return m.EndQuorumEpochRequestData(cluster_id, topics=[m.TopicData(topic, [m.PartitionData(**fields)])])
