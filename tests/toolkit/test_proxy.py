"""Tests the proxy in front of a controller: rewriting controller addresses, and recording or intercepting requests."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import pytest
import trio
from msgspec.structs import replace

from pykraft.core.log.batch import ControlRecordType, encode_batch, encode_control_batch, iter_batches
from pykraft.gate import Gate, NoResponseError
from pykraft.journal.journal import Journal
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.frame import decode_request, decode_response, encode_request, encode_response
from pykraft.protocol.messages import fetch_response as fetched
from pykraft.protocol.messages import fetch_snapshot_request as questions
from pykraft.protocol.messages import fetch_snapshot_response as answers
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.describe_cluster_request import DescribeClusterRequestData
from pykraft.protocol.messages.describe_quorum_request import DescribeQuorumRequestData, PartitionData, TopicData
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.protocol.messages.snapshot_header_record import SnapshotHeaderRecord
from pykraft.protocol.messages.voters_record import Endpoint, Voter, VotersRecord
from pykraft.server.node import Node
from pykraft.toolkit.proxy.controller_addresses import ControllerAddresses
from pykraft.toolkit.proxy.relay import Route, run_proxy
from pykraft.transport import KafkaRequest
from tests.server.client import Client, connected, create, envelope, fetch, header, register

Deliver = Callable[[Any], Awaitable[Any]]


async def proxied(nursery: trio.Nursery, node: Node, *interceptors: Any) -> str:
    """The address of a proxy in front of a node."""
    controller = (node.services.endpoint.host, node.services.endpoint.port)
    route = Route(("127.0.0.1", 0), controller)
    [(host, port)] = await nursery.start(run_proxy, [route], Gate(*interceptors))
    return f"{host}:{port}"


async def test_proxied_requests_are_served_and_recorded_in_the_journal(nursery: trio.Nursery, node: Node) -> None:
    journal = Journal()
    async with connected(await proxied(nursery, node, journal)) as client:
        await register(client, node)
        response = await client.ask(envelope(create("orders"), 7))
        assert response.error_code == 0
    assert [each.api for each in journal] == ["BrokerRegistration", "BrokerHeartbeat", "Envelope", "CreateTopics"]
    *_, created = journal
    assert created.response.topics[0].name == "orders"


async def test_controller_addresses_in_responses_are_replaced_by_the_proxys(nursery: trio.Nursery, node: Node) -> None:
    address = await proxied(nursery, node)
    async with connected(address) as client:
        response = await client.ask(fetch(node, 0))
        assert [f"{each.host}:{each.port}" for each in response.node_endpoints] == [address]
        records = response.responses[0].partitions[0].records
        voters = [
            VotersRecord.decode(value, 0)
            for batch in iter_batches(records)
            for control_type, value in zip(batch.control_types, batch.values, strict=False)
            if control_type == ControlRecordType.KRAFT_VOTERS
        ]
        ends = {f"{end.host}:{end.port}" for record in voters for voter in record.voters for end in voter.endpoints}
        assert ends == {address}
        cluster = await client.ask(DescribeClusterRequestData(endpoint_type=2), 1)
        assert [f"{each.host}:{each.port}" for each in cluster.brokers] == [address]
        quorum = await client.ask(DescribeQuorumRequestData([TopicData("__cluster_metadata", [PartitionData(0)])]), 2)
        assert {f"{each.host}:{each.port}" for found in quorum.nodes for each in found.listeners} == {address}


async def test_a_controller_address_without_a_proxy_route_is_logged_once(
    nursery: trio.Nursery, node: Node, caplog: pytest.LogCaptureFixture
) -> None:
    async def onward(stream: trio.SocketStream) -> None:
        host, port = node.address.split(":")
        async with stream, await trio.open_tcp_stream(host, int(port)) as controller:
            while data := await stream.receive_some():
                await controller.send_all(data)
                await stream.send_all(await controller.receive_some())

    [alias] = await nursery.start(partial(trio.serve_tcp, onward, 0, host="127.0.0.1"))
    route = Route(("127.0.0.1", 0), ("127.0.0.1", alias.socket.getsockname()[1]))
    [(host, port)] = await nursery.start(run_proxy, [route], Gate())
    async with connected(f"{host}:{port}") as client:
        await client.ask(DescribeClusterRequestData(endpoint_type=2), 1)
        await client.ask(DescribeClusterRequestData(endpoint_type=2), 1)
    assert caplog.text.count(f"a controller is at {node.address}, which is not proxied") == 1


@pytest.mark.parametrize("api", ["BrokerHeartbeat", "CreateTopics"])
async def test_an_interceptor_can_reject_a_request_with_an_error_code(
    nursery: trio.Nursery, node: Node, api: str
) -> None:
    journal = Journal()

    async def refuse(message: KafkaRequest, /, deliver: Deliver) -> Any:
        found = list(journal)[-1]
        return await deliver(replace(message, error=ErrorCode.NOT_CONTROLLER) if found.api == api else message)

    async with connected(await proxied(nursery, node, journal, refuse)) as client:
        beat = await client.ask(BrokerHeartbeatRequestData(broker_id=1, broker_epoch=5))
        refused = ErrorCode.NOT_CONTROLLER if api == "BrokerHeartbeat" else ErrorCode.STALE_BROKER_EPOCH
        assert beat.error_code == refused
        forwarded = await client.ask(envelope(create("orders"), 7))
        # So that the broker asks again.
        assert forwarded.error_code == (ErrorCode.NOT_CONTROLLER if api == "CreateTopics" else 0)


async def test_interceptors_can_close_the_connection(nursery: trio.Nursery, node: Node) -> None:
    async def close(message: KafkaRequest, /, deliver: Deliver) -> Any:
        raise NoResponseError(closes=True)

    client = await Client.open(await proxied(nursery, node, close))
    async with client.stream:
        with pytest.raises(EOFError):
            await client.ask(BrokerHeartbeatRequestData(broker_id=1))


async def test_the_proxy_closes_the_connection_if_the_controller_is_unreachable(nursery: trio.Nursery) -> None:
    [(host, port)] = await nursery.start(run_proxy, [Route(("127.0.0.1", 0), ("127.0.0.1", 1))], Gate())
    async with connected(f"{host}:{port}") as client:
        assert await client.is_closed()


def test_voter_addresses_are_rewritten_in_a_snapshot_fetched_in_chunks() -> None:
    """The proxy's address can be longer than the voter's, which shifts all later bytes of the snapshot."""
    voters = VotersRecord(voters=[Voter(voter_id=1, endpoints=[Endpoint("CONTROLLER", "c1", 9093)])])
    records = [(3, SnapshotHeaderRecord().encode(0)), (6, voters.encode(0))]
    first = encode_control_batch(records, base_offset=0, leader_epoch=1, timestamp_ms=7)
    others = [encode_batch([bytes([1, 2, 3])], base_offset=each, leader_epoch=1, timestamp_ms=7) for each in (2, 3)]
    snapshot = b"".join([first, *others])
    addresses = ControllerAddresses({("c1", 9093): ("the-proxy.example.com", 19093)})

    def ask(position: int, size: int) -> answers.PartitionSnapshot:
        """Return the snapshot chunk that a broker gets through the proxy for a FetchSnapshot at `position`."""
        wanted = questions.PartitionSnapshot(snapshot_id=questions.SnapshotId(4, 1), position=position)
        topics = [questions.TopicSnapshot(name="__cluster_metadata", partitions=[wanted])]
        request = encode_request(header(59, 0), questions.FetchSnapshotRequestData(topics=topics))
        body: Any = decode_request(addresses.asked(request)).body
        own = body.topics[0].partitions[0].position
        piece = answers.PartitionSnapshot(
            snapshot_id=answers.SnapshotId(4, 1),
            size=len(snapshot),
            position=own,
            unaligned_records=snapshot[own : own + size],
        )
        response = answers.FetchSnapshotResponseData(topics=[answers.TopicSnapshot("__cluster_metadata", [piece])])
        found: Any = decode_response(addresses.replaced(request, encode_response(59, 0, 1, response)), 59, 0).body
        partition: answers.PartitionSnapshot = found.topics[0].partitions[0]
        return partition

    read, size = b"", 1
    while len(read) < size:
        piece = ask(len(read), len(first) + 10)
        assert piece.position == len(read)
        assert piece.unaligned_records
        read, size = read + piece.unaligned_records, piece.size
    assert len(read) > len(snapshot)
    control, *rest = iter_batches(read)
    endpoint = VotersRecord.decode(control.values[1], 0).voters[0].endpoints[0]
    assert (endpoint.host, endpoint.port) == ("the-proxy.example.com", 19093)
    assert [batch.header.base_offset for batch in rest] == [2, 3]


def test_the_proxy_forwards_corrupt_batches_unchanged() -> None:
    voters = VotersRecord(voters=[Voter(voter_id=1, endpoints=[Endpoint("CONTROLLER", "c1", 9093)])]).encode(0)
    batches = [encode_control_batch([(6, voters)], base_offset=each, leader_epoch=1, timestamp_ms=7) for each in (0, 1)]
    damaged = batches[1][:-3] + b"???"
    partition = fetched.PartitionData(records=batches[0] + damaged)
    response = fetched.FetchResponseData(responses=[fetched.FetchableTopicResponse(partitions=[partition])])
    request = encode_request(header(1, 17), FetchRequestData())
    addresses = ControllerAddresses({("c1", 9093): ("proxy", 1)})
    found: Any = decode_response(addresses.replaced(request, encode_response(1, 17, 1, response)), 1, 17).body
    records = found.responses[0].partitions[0].records
    assert b"proxy" in records
    assert records.endswith(damaged)
