"""Tests of simulated brokers, against a running controller and with the requests that ZooKeeper-mode brokers get."""

import socket
import struct
import time
from contextlib import suppress
from functools import partial
from itertools import count

import pytest
import trio

import pykraft.testing
from pykraft.broker.broker import SimulatedBroker, running
from pykraft.broker.state import SimulatedBrokerError
from pykraft.core.log.batch import iter_headers
from pykraft.protocol import frame
from pykraft.protocol.api import ApiKey
from pykraft.protocol.message import Message
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.leader_and_isr_request import (
    LeaderAndIsrPartitionState,
    LeaderAndIsrRequestData,
    LeaderAndIsrTopicState,
)
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.protocol.messages.stop_replica_request import (
    StopReplicaPartitionState,
    StopReplicaRequestData,
    StopReplicaTopicState,
)
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataBroker, UpdateMetadataRequestData
from pykraft.server import maintenance
from pykraft.transport import FrameStream
from tests.support.waiting import until

DEADLINE_S = 15.0


def address(text: str) -> tuple[str, int]:
    host, _, port = text.rpartition(":")
    return host, int(port)


def ask(port: int, key: ApiKey, version: int, request: Message) -> Message:
    """Send one request to the broker at `port` as a controller would, and return the response."""
    header = RequestHeaderData(request_api_key=key, request_api_version=version, correlation_id=7, client_id="c")
    data = frame.encode_request(header, request)
    with socket.create_connection(("127.0.0.1", port), DEADLINE_S) as connection, connection.makefile("rb") as reader:
        connection.sendall(struct.pack(">i", len(data)) + data)
        (length,) = struct.unpack(">i", reader.read(4))
        response_header, _, body = frame.decode_response(reader.read(length), key, version)
    assert response_header.correlation_id == 7
    return body


@pytest.mark.integration
def test_kraft_brokers_register_and_are_unfenced() -> None:
    with pykraft.testing.controller() as controller:
        brokers = [
            SimulatedBroker(each, controller.cluster_id, address(controller.address), rack=f"r{each}")
            for each in (0, 2)  # another id than the controller has
        ]
        with running(brokers):
            until(lambda: not any(broker.fenced for broker in brokers), "all brokers are unfenced")
            racks = controller.read(lambda image: {number: each.rack for number, each in image.brokers.items()})
            epochs = controller.read(lambda image: {number: each.epoch for number, each in image.brokers.items()})
    assert racks == {0: "r0", 2: "r2"}
    assert epochs == {broker.broker_id: broker.epoch for broker in brokers}


@pytest.mark.integration
def test_a_broker_that_fetches_gets_the_whole_log() -> None:
    batches: dict[int, list[bytes]] = {2: [], 3: []}  # another id than the controller has

    def tap(broker_id: int, arrived_s: float, key: ApiKey, data: bytes) -> None:
        assert key is ApiKey.FETCH
        assert arrived_s <= time.monotonic()
        batches[broker_id].append(data)

    with pykraft.testing.controller() as controller:
        brokers = [
            SimulatedBroker(each, controller.cluster_id, address(controller.address), tap=tap) for each in batches
        ]
        with running(brokers):
            until(lambda: not any(broker.fenced for broker in brokers), "all brokers are unfenced")
            brokers[1].silent = True
            end_offset = controller.read(lambda image: image.offset) + 1
            until(
                lambda: all(broker.fetched_offset >= end_offset for broker in brokers), "all brokers have the whole log"
            )
    for fetched in batches.values():
        headers = [header for data in fetched for _, header in iter_headers(data)]
        assert [header.base_offset for header in headers] == [0, *(header.next_offset for header in headers[:-1])]


@pytest.mark.integration
def test_a_broker_that_stops_sending_heartbeats_is_fenced(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(maintenance, "FENCING_CHECK_INTERVAL_MS_MAX", 10)
    with pykraft.testing.controller(broker_session_timeout_ms=500) as controller:
        broker = SimulatedBroker(0, controller.cluster_id, address(controller.address))
        with running([broker]):
            until(lambda: not broker.fenced, "the broker is unfenced")
            broker.silent = True
            controller.wait_event("broker_fenced", DEADLINE_S, broker_id=0)


@pytest.mark.defect("the test is wrong")
def test_an_exception_in_a_custom_response_function_is_reported() -> None:
    def fail(request: object, usual: object) -> Message:
        raise ZeroDivisionError("the test is wrong")

    broker = SimulatedBroker(1, "cluster", ("127.0.0.1", 9), kind="zookeeper", answers={"LeaderAndIsr": fail})
    wrong = pytest.raises(SimulatedBrokerError, match=r"failed: ZeroDivisionError.*the test is wrong")
    with wrong, running([broker]):
        with suppress(struct.error, OSError):  # The connection closes without an answer.
            ask(broker.port, ApiKey.LEADER_AND_ISR, 7, LeaderAndIsrRequestData())
        broker.wait(lambda each: each.epoch >= 0)


def test_a_broker_with_a_tap_callback_passes_requests_to_it_without_applying_them() -> None:
    tapped: list[tuple[int, ApiKey, bytes]] = []
    broker = SimulatedBroker(
        1, "cluster", ("127.0.0.1", 9), tap=lambda broker_id, _, key, data: tapped.append((broker_id, key, data))
    )
    state = LeaderAndIsrPartitionState(partition_index=0, leader=1, isr=[1])
    topic = LeaderAndIsrTopicState(topic_name="orders", topic_id=b"0123456789abcdef", partition_states=[state])
    request = LeaderAndIsrRequestData(topic_states=[topic])
    with running([broker]):
        response = ask(broker.port, ApiKey.LEADER_AND_ISR, 7, request)
    assert response.error_code == 0  # type: ignore[attr-defined]
    [(broker_id, key, data)] = tapped
    assert (broker_id, key) == (1, ApiKey.LEADER_AND_ISR)
    assert frame.decode_request(data)[2] == request
    assert not broker.partitions


def test_a_migrating_broker_is_refused_by_a_controller_that_does_not_migrate() -> None:
    with pykraft.testing.controller() as controller:
        broker = SimulatedBroker(0, controller.cluster_id, address(controller.address), kind="zookeeper")
        with running([broker]):
            until(lambda: broker.refusals["BROKER_ID_NOT_REGISTERED"] > 0, "a heartbeat is refused")
    assert broker.epoch == -1


def test_a_broker_with_a_wrong_cluster_id_fails_with_inconsistent_cluster_id() -> None:
    with pykraft.testing.controller() as controller:
        broker = SimulatedBroker(0, "MkU3OEVBNTcwNTJENDM2Qg", address(controller.address))
        with pytest.raises(SimulatedBrokerError, match="INCONSISTENT_CLUSTER_ID"), running([broker]):
            until(lambda: broker.failure is not None, "the broker has failed")


def test_a_zookeeper_mode_broker_applies_leader_and_isr_update_metadata_and_stop_replica() -> None:
    broker = SimulatedBroker(1, "cluster", ("127.0.0.1", 9), kind="zookeeper")
    states = [LeaderAndIsrPartitionState(partition_index=each, leader=1, isr=[1]) for each in (0, 1)]
    topic = LeaderAndIsrTopicState(topic_name="orders", topic_id=b"0123456789abcdef", partition_states=states)
    with running([broker]):
        versions = ask(broker.port, ApiKey.API_VERSIONS, 3, ApiVersionsRequestData(client_software_name="c"))
        assert ApiKey.LEADER_AND_ISR in {each.api_key for each in versions.api_keys}  # type: ignore[attr-defined]
        for version in (4, 7):
            response = ask(broker.port, ApiKey.LEADER_AND_ISR, version, LeaderAndIsrRequestData(topic_states=[topic]))
            assert response.error_code == 0  # type: ignore[attr-defined]
        assert set(broker.partitions) == {("orders", 0), ("orders", 1)}
        alive = [UpdateMetadataBroker(id=each) for each in (1, 2)]
        ask(broker.port, ApiKey.UPDATE_METADATA, 8, UpdateMetadataRequestData(live_brokers=alive))
        assert broker.live_brokers == {1, 2}
        gone = StopReplicaTopicState(
            topic_name="orders", partition_states=[StopReplicaPartitionState(partition_index=1, delete_partition=True)]
        )
        ask(broker.port, ApiKey.STOP_REPLICA, 4, StopReplicaRequestData(topic_states=[gone]))
    assert set(broker.partitions) == {("orders", 0)}
    assert broker.requests["LeaderAndIsr"] == 2


async def test_a_broker_reconnects_after_an_undecodable_response_from_the_controller(nursery) -> None:
    connections, again = count(1), trio.Event()

    async def respond_with_nonsense(stream) -> None:
        if next(connections) == 2:
            again.set()
        frames = FrameStream(stream)
        with suppress(trio.BrokenResourceError):
            while await frames.read() is not None:
                await frames.write(b"?")

    listeners = await nursery.start(partial(trio.serve_tcp, respond_with_nonsense, 0, host="127.0.0.1"))
    broker = SimulatedBroker(2, "cluster", listeners[0].socket.getsockname(), fetches=False)
    await nursery.start(broker.serve)
    with trio.fail_after(DEADLINE_S):
        await again.wait()
    assert broker.running


def test_an_unsupported_request_closes_the_connection_and_the_broker_keeps_running() -> None:
    with pykraft.testing.controller() as c, pykraft.testing.simulated_brokers(c, release="3.9") as [broker]:
        with pytest.raises(struct.error):  # No length is read.
            ask(broker.port, ApiKey.METADATA, 4, MetadataRequestData())
        assert not ask(broker.port, ApiKey.API_VERSIONS, 0, ApiVersionsRequestData()).error_code
        assert broker.running


def test_a_simulated_broker_responds_to_metadata_after_serve_clients() -> None:
    with pykraft.testing.controller() as c:
        broker = SimulatedBroker(2, c.cluster_id, address(c.address), heartbeat_interval_s=0.02)
        broker.serve_clients()
        with running([broker]):
            broker.wait_unfenced()
            broker.create_topic("orders", 2)
            broker.wait(lambda each: len(each.leaders) == 2)
            [topic] = ask(broker.port, ApiKey.METADATA, 4, MetadataRequestData(topics=None)).topics
    assert (topic.name, [each.leader_id for each in topic.partitions]) == ("orders", [2, 2])
