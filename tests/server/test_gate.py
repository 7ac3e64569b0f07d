"""Tests a node's `Gate`, where interceptors can observe or fail Kafka requests, log writes and ZooKeeper requests."""

from collections.abc import Awaitable, Callable
from typing import Any

import pytest
import trio

from pykraft.broker.broker import SimulatedBroker
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.log.disk import DiskOperation, DiskStep
from pykraft.core.migration.propagator import Propagator
from pykraft.core.raft.events import LogFlushed
from pykraft.gate import Gate, KilledError
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.frame import decode_request, decode_response, encode_response
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.protocol.records.register_broker_record import BrokerEndpoint, RegisterBrokerRecord
from pykraft.server.migration.broker_channels import BrokerChannels
from pykraft.server.node import Node
from pykraft.testing import serve_controller
from pykraft.toolkit.replay.server import RecordedMetadata
from pykraft.transport import KafkaRequest
from pykraft.zookeeper.errors import (
    ConnectionLossError,
    NotConnectedError,
    RequestFailedError,
    SessionExpiredError,
    ZkCode,
    ZooKeeperError,
)
from pykraft.zookeeper.fake.server import FakeZooKeeper, Fault, FaultKind
from pykraft.zookeeper.gated_port import (
    BrokenConnectionError,
    GatedPort,
    ZooKeeperAclReads,
    ZooKeeperReads,
    ZooKeeperTransaction,
)
from pykraft.zookeeper.ops import get_data
from pykraft.zookeeper.port import Create, failed_index
from tests.server.client import connected, create, register, registration

Deliver = Callable[[Any], Awaitable[Any]]


async def test_an_interceptor_can_observe_and_reject_broker_requests(node: Node) -> None:
    seen: list[str] = []

    async def refuse_heartbeats(message: Any, deliver: Deliver) -> Any:
        if not isinstance(message, KafkaRequest):
            return await deliver(message)
        header, _, request = decode_request(message.frame)
        seen.append(type(request).__name__)
        assert message.is_incoming
        assert message.peer.startswith("127.0.0.1:")
        if not isinstance(request, BrokerHeartbeatRequestData):
            return await deliver(message)
        refusal = BrokerHeartbeatResponseData(error_code=ErrorCode.NOT_CONTROLLER)
        return encode_response(request.API_KEY, header.request_api_version, header.correlation_id, refusal)

    async with connected(node) as client:
        epoch = await register(client, node)
        node.services.gate.interceptors = (refuse_heartbeats,)
        heartbeat = BrokerHeartbeatRequestData(broker_id=1, broker_epoch=epoch, current_metadata_offset=1)
        assert (await client.ask(heartbeat)).error_code == ErrorCode.NOT_CONTROLLER
        assert (await client.ask(create("orders"))).topics[0].error_code == 0
        node.services.gate.interceptors = ()
        assert (await client.ask(heartbeat)).error_code == 0
    assert seen == ["BrokerHeartbeatRequestData", "CreateTopicsRequestData"]


async def test_an_interceptor_sees_append_fsync_and_flush_in_order(node: Node) -> None:
    seen: list[Any] = []

    async def collect(message: Any, deliver: Deliver) -> Any:
        seen.append(message)
        return await deliver(message)

    async with connected(node) as client:
        node.services.gate.interceptors = (collect,)
        await register(client, node)
        node.services.gate.interceptors = ()
    assert isinstance(seen[0], KafkaRequest)
    assert [each.step for each in seen[1:3]] == [DiskStep.APPEND, DiskStep.FSYNC]
    assert seen[3] == LogFlushed(seen[3].end_offset)


async def test_a_node_killed_by_an_interceptor_stops_without_sending_a_response() -> None:
    async def kill(message: Any, deliver: Deliver) -> Any:
        if isinstance(message, DiskOperation):
            raise KilledError
        return await deliver(message)

    with pytest.RaisesGroup(KilledError, flatten_subgroups=True):
        async with trio.open_nursery() as nursery:
            node = await serve_controller(nursery, seed=1)
            async with connected(node) as client:
                node.services.gate.interceptors = (kill,)
                with pytest.raises(EOFError):
                    await client.ask(registration(node))


async def test_an_interceptor_sees_requests_to_brokers(nursery: trio.Nursery) -> None:
    seen: list[tuple[str, str]] = []

    async def collect(message: KafkaRequest, deliver: Deliver) -> bytes:
        header, _, request = decode_request(message.frame)
        assert not message.is_incoming
        response_frame: bytes = await deliver(message)
        response = decode_response(response_frame, header.request_api_key, header.request_api_version)[2]
        seen.append((type(request).__name__, type(response).__name__))
        return response_frame

    broker = SimulatedBroker(1, "cluster", ("127.0.0.1", 1), silent=True)
    await nursery.start(broker.serve)
    image = MetadataImage()
    end = BrokerEndpoint(name="PLAINTEXT", host="127.0.0.1", port=broker.port)
    image.apply(RegisterBrokerRecord(broker_id=1, is_migrating_zk_broker=True, fenced=False, end_points=[end]), 0, 1)
    channels = BrokerChannels(Propagator(9, "PLAINTEXT"), RecordedMetadata(image), gate=Gate(collect))
    await nursery.start(channels.run)
    channels.publish_full(image, 1)
    with trio.fail_after(10):
        while len(seen) < 2:  # noqa: ASYNC110  the gate gives no event
            await trio.sleep(0.01)
    assert seen == [
        ("UpdateMetadataRequestData", "UpdateMetadataResponseData"),
        ("LeaderAndIsrRequestData", "LeaderAndIsrResponseData"),
    ]


async def test_an_interceptor_sees_every_request_to_zookeeper() -> None:
    seen: list[object] = []

    async def collect(message: object, deliver: Deliver) -> Any:
        seen.append(message)
        return await deliver(message)

    port = FakeZooKeeper().connect()
    gated = GatedPort(port, Gate(collect))
    multis = [[Create("/a", b"1")], [Create("/a/b", b"2"), Create("/a/c")]]
    for result in await gated.multi_pipelined(multis):
        assert not isinstance(result, ZooKeeperError)
        assert failed_index(result) is None
    found = await get_data(gated, "/a/b")
    assert found is not None
    assert found.data == b"2"
    await gated.read_acls(["/a"])
    assert [type(message) for message in seen] == [
        ZooKeeperTransaction,
        ZooKeeperTransaction,
        ZooKeeperReads,
        ZooKeeperAclReads,
    ]
    assert gated.session is port.session


async def test_a_zookeeper_pipeline_sends_no_more_transactions_after_a_connection_loss() -> None:
    async def lose_the_second(message: Any, deliver: Deliver) -> Any:
        if message.ops[0].path == "/b":
            raise ConnectionLossError("lost")
        return await deliver(message)

    port = FakeZooKeeper().connect()
    results = await GatedPort(port, Gate(lose_the_second)).multi_pipelined([[Create(f"/{name}")] for name in "abc"])
    assert [type(result) for result in results] == [list, ConnectionLossError, NotConnectedError]
    assert await get_data(port, "/c") is None
    with pytest.raises(ConnectionLossError):
        await GatedPort(port, Gate(lose_the_second)).multi([Create("/b")])


@pytest.mark.parametrize(
    ("error", "outcomes", "sessions"),
    [
        (RequestFailedError(ZkCode.NO_AUTH, "writing"), [RequestFailedError, list], 1),
        (BrokenConnectionError(expires=True), [SessionExpiredError, NotConnectedError], 2),
    ],
)
async def test_a_zookeeper_pipeline_continues_after_an_error_but_not_after_session_expiry(
    error, outcomes, sessions
) -> None:
    async def fail_the_first(message: Any, deliver: Deliver) -> Any:
        if message.ops[0].path == "/a":
            raise error
        return await deliver(message)

    port = FakeZooKeeper().connect()
    results = await GatedPort(port, Gate(fail_the_first)).multi_pipelined([[Create("/a")], [Create("/b")]])
    assert ([type(result) for result in results], port.session.status.sessions) == (outcomes, sessions)


async def test_zookeeper_transactions_are_pipelined_if_there_is_no_interceptor() -> None:
    server = FakeZooKeeper(faults=[Fault(FaultKind.LOSE_BEFORE_APPLY)])
    results = await GatedPort(server.connect(), Gate()).multi_pipelined([[Create("/a")], [Create("/b")]])
    assert [type(result) for result in results] == [ConnectionLossError] * 2
