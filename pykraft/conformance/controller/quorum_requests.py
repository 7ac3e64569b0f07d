"""Requests about the metadata partition, as the nodes of a quorum send them."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from pykraft.client.metadata_log import fetch_request, set_replica
from pykraft.common.address import AddressError, HostPort
from pykraft.conformance.case import FailedError, expect, only, require
from pykraft.conformance.controller.metadata_log import metadata_partition
from pykraft.conformance.controller.target import Controller, Send
from pykraft.core.log.batch import HEADER_SIZE, BatchHeader, read_header
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages import (
    begin_quorum_epoch_request,
    describe_quorum_request,
    describe_quorum_response,
    end_quorum_epoch_request,
    vote_request,
)
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.protocol.messages.fetch_response import PartitionData
from pykraft.protocol.metadata_topic import METADATA_TOPIC

EPOCHS_BACK_MAX: Final = 8


def describe_request(topic: str = METADATA_TOPIC, partition: int = 0) -> Message:
    """Build a DescribeQuorum request."""
    m = describe_quorum_request
    return m.DescribeQuorumRequestData([m.TopicData(topic, [m.PartitionData(partition)])])


async def describe(controller: Controller, version: int | None = None) -> describe_quorum_response.PartitionData:
    """Send DescribeQuorum and return the metadata partition. Raises FailedError."""
    response = await controller.send(describe_request(), version)
    expect(response, error_code=ErrorCode.NONE)
    partition: describe_quorum_response.PartitionData = metadata_partition(response.topics)
    expect(partition, error_code=ErrorCode.NONE)
    return partition


async def leadership(controller: Controller) -> describe_quorum_response.PartitionData:
    """Return the leader, epoch and high watermark from DescribeQuorum, or from Fetch if that API is missing.

    With Fetch, the log end offset is taken to be the high watermark.
    """
    if controller.offers(ApiKey.DESCRIBE_QUORUM):
        return await describe(controller)
    partition, m = await controller.log.fetch(), describe_quorum_response
    leader = m.ReplicaState(replica_id=controller.quorum.leader_id, log_end_offset=partition.high_watermark)
    return m.PartitionData(
        leader_id=leader.replica_id,
        leader_epoch=controller.log.leader_epoch,
        high_watermark=partition.high_watermark,
        current_voters=[leader],
    )


def earlier_epochs(epoch: int) -> list[int]:
    """Return up to EPOCHS_BACK_MAX leader epochs before `epoch` in descending order, followed by epoch 0."""
    return [*range(epoch - 1, max(0, epoch - 1 - EPOCHS_BACK_MAX), -1), 0]


def fetch_from(
    controller: Controller, epoch: int, offset: int, last_epoch: int, max_wait_ms: int = 0
) -> FetchRequestData:
    """Build a metadata Fetch. The richer set-up (`controller.is_varied`) adds a ReplicaId, as a broker would."""
    request = fetch_request(epoch, offset, last_epoch, max_wait_ms=max_wait_ms)
    if controller.is_varied:
        set_replica(request, controller.version(ApiKey.FETCH), controller.observer_id)
    return request


async def log_end(controller: Controller) -> tuple[int, int]:
    """Return the leader's log end offset and its epoch."""
    quorum = await leadership(controller)
    leader = only([each for each in quorum.current_voters if each.replica_id == quorum.leader_id])
    return leader.log_end_offset, quorum.leader_epoch


async def fetch_at_end(controller: Controller, max_wait_ms: int = 0) -> FetchRequestData:
    """Build a Fetch request at the leader's log end offset."""
    offset, epoch = await log_end(controller)
    return fetch_from(controller, epoch, offset, epoch, max_wait_ms)


async def fetch(controller: Controller, request: FetchRequestData, version: int | None = None) -> PartitionData:
    """Send a Fetch and return the metadata partition. Raises FailedError when the response has none."""
    response = await controller.send(request, version)
    expect(response, error_code=ErrorCode.NONE)
    partition: PartitionData = metadata_partition(response.responses)
    return partition


def first_batch(partition: PartitionData) -> BatchHeader:
    """Return the header of the first batch. Raises FailedError when that batch is missing or incomplete."""
    expect(partition, error_code=ErrorCode.NONE)
    records = partition.records or b""
    require(
        len(records) >= HEADER_SIZE,
        "FetchResponse.responses[].partitions[].records",
        "records",
        f"{len(records)} bytes",
    )
    header = read_header(records)
    require(
        len(records) >= header.size,
        "FetchResponse.responses[].partitions[].records",
        f"a whole batch of {header.size} bytes",
        f"{len(records)} bytes",
    )
    return header


async def expect_leader_endpoint(controller: Controller, node_endpoints: Sequence[Any]) -> None:
    """Raises FailedError unless NodeEndpoints has the leader, at an address that accepts connections."""
    by_id, leader_id = {endpoint.node_id: endpoint for endpoint in node_endpoints}, controller.quorum.leader_id
    require(leader_id in by_id, "nodeEndpoints", f"an entry for node {leader_id}", list(by_id))
    leader = by_id[leader_id]
    await expect_reachable(controller, leader.host, leader.port)
    if len(controller.quorum.voters) > 1 and controller.offers(ApiKey.DESCRIBE_QUORUM):
        send = await controller.new_sender(str(HostPort(leader.host, leader.port)))
        code = metadata_partition((await send(describe_request())).topics).error_code
        require(not code, "endpoint", "the leader's address", "a follower's address")


async def expect_reachable(controller: Controller, host: str, port: int) -> None:
    """Raises FailedError unless the address responds to ApiVersions."""
    try:
        connection = await controller.connect(str(HostPort(host, port)))
    except (OSError, AddressError) as error:
        raise FailedError("an address that accepts connections", f"{host}:{port}: {error}", "endpoint") from error
    await connection.send(ApiVersionsRequestData(), 0)


def vote(topic: str = METADATA_TOPIC, cluster_id: str | None = None, **fields: Any) -> vote_request.VoteRequestData:
    """Build a Vote request with these partition fields."""
    m = vote_request
    return m.VoteRequestData(cluster_id, topics=[m.TopicData(topic, [m.PartitionData(**fields)])])


def begin_epoch(
    topic: str = METADATA_TOPIC, cluster_id: str | None = None, **fields: Any
) -> begin_quorum_epoch_request.BeginQuorumEpochRequestData:
    """Build a BeginQuorumEpoch request with these partition fields."""
    m = begin_quorum_epoch_request
    return m.BeginQuorumEpochRequestData(cluster_id, topics=[m.TopicData(topic, [m.PartitionData(**fields)])])


def end_epoch(
    topic: str = METADATA_TOPIC, cluster_id: str | None = None, **fields: Any
) -> end_quorum_epoch_request.EndQuorumEpochRequestData:
    """Build an EndQuorumEpoch request with these partition fields."""
    m = end_quorum_epoch_request
    return m.EndQuorumEpochRequestData(cluster_id, topics=[m.TopicData(topic, [m.PartitionData(**fields)])])


async def every_controller(controller: Controller) -> list[Send]:
    """Return one send function for the quorum leader, and one for each other reachable bootstrap controller."""
    senders: list[Send] = [controller.send]
    for address in controller.settings.addresses:
        if address != controller.address:
            with suppress(OSError):
                senders.append(await controller.new_sender(address))
    return senders
