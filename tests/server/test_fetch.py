"""Fetch, FetchSnapshot and the quorum's RPCs over the wire."""

from collections import Counter
from typing import Any

import pytest
import trio
import trio.testing

from pykraft.core.controller.activation import no_op_record
from pykraft.core.log.batch import iter_batches
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import add_raft_voter_request, update_raft_voter_request
from pykraft.protocol.messages.add_raft_voter_request import AddRaftVoterRequestData
from pykraft.protocol.messages.begin_quorum_epoch_request import BeginQuorumEpochRequestData
from pykraft.protocol.messages.describe_quorum_request import DescribeQuorumRequestData, PartitionData, TopicData
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchTopic, ReplicaState
from pykraft.protocol.messages.fetch_snapshot_request import (
    FetchSnapshotRequestData,
    PartitionSnapshot,
    SnapshotId,
    TopicSnapshot,
)
from pykraft.protocol.messages.remove_raft_voter_request import RemoveRaftVoterRequestData
from pykraft.protocol.messages.update_raft_voter_request import UpdateRaftVoterRequestData
from pykraft.protocol.messages.vote_request import VoteRequestData
from pykraft.protocol.record_frame import decode_record
from pykraft.server.node import Node
from pykraft.server.quorum.driver import FETCHES_AT_ONCE
from pykraft.testing import serve_controller
from tests.server.client import connected, fetch, register

TOPIC = "__cluster_metadata"


def partition(response: Any) -> Any:
    assert response.error_code == ErrorCode.NONE
    ((only,),) = [topic.partitions for topic in response.responses]
    return only


@pytest.mark.parametrize("version", [13, 14, 15, 16, 17])
async def test_an_observer_reads_the_log_from_its_start(node: Node, version: int) -> None:
    request = fetch(node, 0)
    if version < 15:
        request.replica_id, request.replica_state = 7, ReplicaState()
    async with connected(node) as client:
        response = await client.ask(request, version)
    result = partition(response)
    batches = list(iter_batches(result.records))
    assert batches[0].header.is_control
    assert [batch.header.base_offset for batch in batches] == sorted(batch.header.base_offset for batch in batches)
    names = [type(decode_record(v).message).__name__ for b in batches if not b.header.is_control for v in b.values]
    assert names[:5] == [
        "BeginTransactionRecord",
        "FeatureLevelRecord",
        "ZkMigrationStateRecord",
        "EndTransactionRecord",
        "RegisterControllerRecord",
    ]
    assert result.high_watermark == batches[-1].header.next_offset
    assert (result.current_leader.leader_id, result.current_leader.leader_epoch) == (1, 1)
    endpoints = [(each.node_id, each.host, each.port) for each in response.node_endpoints]
    assert endpoints == ([(1, node.services.endpoint.host, node.services.endpoint.port)] if version >= 17 else [])


async def test_fetch_version_12_gets_invalid_request_as_in_kafka(node: Node) -> None:
    request = fetch(node, 0)
    request.topics[0].topic, request.replica_state = TOPIC, ReplicaState()
    async with connected(node) as client:
        assert (await client.ask(request, 12)).error_code == ErrorCode.INVALID_REQUEST


async def test_a_fetch_at_the_log_end_waits_for_an_append(node: Node) -> None:
    async with connected(node) as observer, connected(node) as broker:
        end = partition(await observer.ask(fetch(node, 0))).high_watermark
        received: list[Any] = []

        async def wait() -> None:
            received.append(partition(await observer.ask(fetch(node, end, max_wait_ms=9_000))))

        async with trio.open_nursery() as fetching:
            fetching.start_soon(wait)
            await trio.sleep(0.01)
            epoch = await register(broker, node)
        result = received[0]
        assert result.records
        assert result.high_watermark > end
        assert epoch >= end


async def test_a_fetch_without_new_records_returns_after_max_wait_ms(node: Node) -> None:
    async with connected(node) as observer:
        end = partition(await observer.ask(fetch(node, node.log.end_offset))).high_watermark
        begun_s = trio.current_time()
        result = partition(await observer.ask(fetch(node, end, max_wait_ms=120)))
        assert trio.current_time() - begun_s == pytest.approx(0.12, abs=0.01)
        assert (result.records, result.high_watermark) == (b"", end)


async def test_a_waiting_fetch_does_not_block_other_connections(node: Node) -> None:
    async with connected(node) as waiting, connected(node) as other, trio.open_nursery() as nursery:
        nursery.start_soon(waiting.ask, fetch(node, node.log.end_offset, max_wait_ms=60_000))
        await trio.testing.wait_all_tasks_blocked()
        await register(other, node)
        nursery.cancel_scope.cancel()


async def test_a_fetch_gets_an_error_for_a_wrong_epoch_and_a_diverging_epoch_for_an_offset_past_the_end(
    node: Node,
) -> None:
    async with connected(node) as client:
        result = partition(await client.ask(fetch(node, 1, epoch=9, last_epoch=1)))
        assert result.error_code == ErrorCode.UNKNOWN_LEADER_EPOCH
        result = partition(await client.ask(fetch(node, 1, epoch=0, last_epoch=0)))
        assert result.error_code == ErrorCode.FENCED_LEADER_EPOCH
        result = partition(await client.ask(fetch(node, 10_000)))
        assert result.diverging_epoch.epoch == 1
        assert result.diverging_epoch.end_offset <= node.log.end_offset
        assert result.current_leader.leader_id == 1


async def test_a_fetch_for_another_cluster_or_topic_is_rejected(node: Node) -> None:
    async with connected(node) as client:
        refused = await client.ask(fetch(node, 0, cluster_id="someone-elses-cluster-"))
        assert refused.error_code == ErrorCode.INCONSISTENT_CLUSTER_ID
        topics = [FetchTopic(topic_id=b"another topic id", partitions=[FetchPartition()])]
        assert (await client.ask(fetch(node, 0, topics=topics))).error_code == ErrorCode.INVALID_REQUEST
        assert (await client.ask(fetch(node, 0, topics=[]))).error_code == ErrorCode.INVALID_REQUEST


@pytest.mark.parametrize("version", [0, 1])
async def test_fetch_snapshot_rejects_an_unknown_snapshot_topic_epoch_or_cluster(node: Node, version: int) -> None:
    requested = PartitionSnapshot(current_leader_epoch=1, snapshot_id=SnapshotId(end_offset=3, epoch=1))
    request = FetchSnapshotRequestData(max_bytes=1024, topics=[TopicSnapshot(name=TOPIC, partitions=[requested])])
    async with connected(node) as client:
        only = (await client.ask(request, version)).topics[0].partitions[0]
        assert only.error_code == ErrorCode.SNAPSHOT_NOT_FOUND
        assert only.current_leader.leader_id == 1
        request.topics[0].name = "another"
        other = (await client.ask(request, version)).topics[0].partitions[0]
        assert other.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        request.topics[0].name, requested.current_leader_epoch = TOPIC, 5
        newer = (await client.ask(request, version)).topics[0].partitions[0]
        assert newer.error_code == ErrorCode.UNKNOWN_LEADER_EPOCH
        request.cluster_id = "someone-elses-cluster-"
        assert (await client.ask(request, version)).error_code == ErrorCode.INCONSISTENT_CLUSTER_ID


@pytest.mark.parametrize("version", [0, 1, 2])
async def test_describe_quorum_lists_a_fetching_broker_as_an_observer(node: Node, version: int) -> None:
    request = DescribeQuorumRequestData(topics=[TopicData(topic_name=TOPIC, partitions=[PartitionData()])])
    async with connected(node) as client:
        await client.ask(fetch(node, 0))
        result = (await client.ask(request, version)).topics[0].partitions[0]
        assert (result.error_code, result.leader_id, result.leader_epoch) == (0, 1, 1)
        assert [voter.replica_id for voter in result.current_voters] == [1]
        assert [observer.replica_id for observer in result.observers] == [7]
        assert result.current_voters[0].log_end_offset == result.high_watermark


async def test_invalid_vote_and_begin_quorum_epoch_requests_do_not_depose_the_leader(node: Node) -> None:
    async with connected(node) as client:
        assert (await client.ask(VoteRequestData(topics=[]))).error_code == ErrorCode.INVALID_REQUEST
        begin = BeginQuorumEpochRequestData(cluster_id="someone-elses-cluster-")
        assert (await client.ask(begin)).error_code == ErrorCode.INCONSISTENT_CLUSTER_ID
        await register(client, node)


async def test_a_static_voter_set_cannot_be_changed(nursery: trio.Nursery) -> None:
    node = await serve_controller(nursery, controller_quorum_voters="1@localhost:9093")
    async with connected(node) as client:
        voter: dict[str, Any] = {"cluster_id": None, "voter_id": 7, "voter_directory_id": b"d" * 16}
        listener = ("CONTROLLER", "localhost", 1)
        for request in (
            AddRaftVoterRequestData(**voter, listeners=[add_raft_voter_request.Listener(*listener)]),
            RemoveRaftVoterRequestData(**voter),
        ):
            assert (await client.ask(request)).error_code == ErrorCode.UNSUPPORTED_VERSION
            request.cluster_id = "someone-elses-cluster-"
            assert (await client.ask(request)).error_code == ErrorCode.INCONSISTENT_CLUSTER_ID
        update = UpdateRaftVoterRequestData(
            **voter,
            current_leader_epoch=1,
            listeners=[update_raft_voter_request.Listener(*listener)],
            kraft_version_feature=update_raft_voter_request.KRaftVersionFeature(0, 1),
        )
        response = await client.ask(update)
        assert response.error_code == ErrorCode.UNSUPPORTED_VERSION
        assert (response.current_leader.leader_id, response.current_leader.port) == (1, node.services.endpoint.port)
        update.current_leader_epoch = 2
        assert (await client.ask(update)).error_code == ErrorCode.UNKNOWN_LEADER_EPOCH


async def test_waiting_fetches_are_completed_in_small_groups_so_that_other_requests_are_not_starved(
    node: Node,
) -> None:
    """The sockets are polled for other requests after every `FETCHES_AT_ONCE` responses."""
    polls = Polls()
    poll_counts: list[int] = []

    async def ask(replica_id: int) -> None:
        request = fetch(node, end_offset, replica_state=ReplicaState(replica_id=replica_id), max_wait_ms=60_000)
        response: Any = None
        while response is None or not partition(response).records:  # the first response has only the high watermark
            response = await node.services.quorum.ask(request, 17, "CONTROLLER")
        poll_counts.append(polls.count)

    end_offset = node.log.end_offset
    trio.lowlevel.add_instrument(polls)
    async with trio.open_nursery() as replicas:
        for replica_id in range(100, 200):
            replicas.start_soon(ask, replica_id)
        await trio.testing.wait_all_tasks_blocked()
        await node.writer.write(no_op_record)
    trio.lowlevel.remove_instrument(polls)
    assert len(poll_counts) == 100
    assert max(Counter(poll_counts).values()) <= FETCHES_AT_ONCE


class Polls(trio.abc.Instrument):
    """Counts how often the event loop polls its sockets."""

    count = 0

    def before_io_wait(self, timeout: float) -> None:
        self.count += 1
