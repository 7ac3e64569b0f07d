"""Tests a controller with zookeeper.metadata.migration.enable=true, using real sockets and an in-memory ZooKeeper."""

import json
import logging
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from pykraft.broker.broker import SimulatedBroker
from pykraft.core.controller.activation import ActivationError
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.broker_registration_request import Feature
from pykraft.protocol.messages.controller_registration_request import ControllerRegistrationRequestData
from pykraft.protocol.messages.controller_registration_request import Listener as Controller
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.incremental_alter_configs_request import (
    AlterConfigsResource,
    IncrementalAlterConfigsRequestData,
)
from pykraft.protocol.messages.leader_and_isr_request import LeaderAndIsrRequestData
from pykraft.protocol.messages.leader_and_isr_response import LeaderAndIsrResponseData
from pykraft.protocol.messages.unregister_broker_request import UnregisterBrokerRequestData
from pykraft.server.migration import session
from pykraft.server.node import Node
from pykraft.server.storage import StorageError
from pykraft.testing import serve_controller
from pykraft.zookeeper.errors import ConnectTimeoutError
from pykraft.zookeeper.fake.server import FakeZooKeeper, FakeZooKeeperPort, Fault, FaultKind, On
from pykraft.zookeeper.kazoo_port import ZooKeeperConfig
from pykraft.zookeeper.ops import ensure_paths, get_data
from pykraft.zookeeper.port import ANY_VERSION, Create, SetData
from pykraft.zookeeper.znodes import ZnodeError
from tests.core.migration.migrating_controller import make
from tests.server.client import connected, envelope, heartbeat, registration
from tests.support.waiting import async_until

CLUSTER_ID = "X-9PC9aZTaKjyjLnbX3gmA"
HELLO = ApiVersionsRequestData(client_software_name="a", client_software_version="1")


class Port(FakeZooKeeperPort):
    """A fake ZooKeeper client that replaces `KazooPort`, including its `run` and `first_connect` methods."""

    server: FakeZooKeeper
    refused: trio.Event

    def __init__(self, config: ZooKeeperConfig) -> None:
        assert config.connect == "zk"
        super().__init__(self.server, False, frozenset(), 1 << 20, 10)
        self.server._ports.append(self)
        if self.server.running:
            self.server._open_session(self)

    async def run(self) -> None:
        await trio.sleep_forever()

    async def first_connect(self) -> None:
        with trio.move_on_after(0.05):
            await self.session.wait_connected()
            return
        self.refused.set()
        raise ConnectTimeoutError("no ZooKeeper at zk within 50 ms")


@pytest.fixture
def zookeeper(monkeypatch: pytest.MonkeyPatch) -> FakeZooKeeper:
    server = FakeZooKeeper()
    monkeypatch.setattr(Port, "server", server, raising=False)
    monkeypatch.setattr(Port, "refused", trio.Event(), raising=False)
    monkeypatch.setattr(session, "KazooPort", Port)
    monkeypatch.setattr(session, "CONNECT_INTERVAL_S", 0.01)
    return server


async def put(zookeeper: FakeZooKeeper, path: str, data: bytes) -> None:
    port = zookeeper.connect()
    await ensure_paths(port, [path.rpartition("/")[0]])
    await port.multi([Create(path, data)])
    port.close()


async def put_cluster_id(zookeeper: FakeZooKeeper, data: bytes | None = None) -> None:
    await put(zookeeper, "/cluster/id", data or json.dumps({"version": "1", "id": CLUSTER_ID}).encode())


async def migrating(nursery: trio.Nursery, zookeeper: FakeZooKeeper, **options: Any) -> Node:
    await put_cluster_id(zookeeper)
    return await serve_controller(nursery, zookeeper="zk", seed=1, **options)


def levels(low: int, high: int) -> list[Feature]:
    return [Feature(name="metadata.version", min_supported_version=low, max_supported_version=high)]


IV = {"3.3-IV0": 4, "3.3-IV3": 7, "3.4-IV0": 8, "3.6-IV1": 13, "3.9-IV0": 21}
MATRIX = [
    # metadata.version, migration on, migrating broker, range of metadata.version, answer
    ("3.4-IV0", False, True, ("3.3-IV0", "3.3-IV0"), ErrorCode.BROKER_ID_NOT_REGISTERED),
    ("3.4-IV0", False, True, None, ErrorCode.BROKER_ID_NOT_REGISTERED),
    ("3.4-IV0", False, True, ("3.4-IV0", "3.4-IV0"), ErrorCode.BROKER_ID_NOT_REGISTERED),
    ("3.4-IV0", False, False, ("3.4-IV0", "3.4-IV0"), ErrorCode.NONE),
    ("3.3-IV3", False, True, ("3.3-IV0", "3.3-IV3"), ErrorCode.BROKER_ID_NOT_REGISTERED),
    ("3.3-IV3", False, True, None, ErrorCode.BROKER_ID_NOT_REGISTERED),
    ("3.3-IV3", False, True, ("3.4-IV0", "3.4-IV0"), ErrorCode.BROKER_ID_NOT_REGISTERED),
    ("3.3-IV3", False, False, ("3.3-IV3", "3.4-IV0"), ErrorCode.NONE),
    ("3.6-IV1", True, True, ("3.4-IV0", "3.6-IV1"), ErrorCode.NONE),
    ("3.6-IV1", True, True, ("3.4-IV0", "3.4-IV0"), ErrorCode.UNSUPPORTED_VERSION),
    ("3.6-IV1", True, True, None, ErrorCode.UNSUPPORTED_VERSION),
    ("3.6-IV1", True, True, ("3.3-IV3", "3.3-IV3"), ErrorCode.UNSUPPORTED_VERSION),
    ("3.6-IV1", True, False, ("3.4-IV0", "3.4-IV0"), ErrorCode.BROKER_ID_NOT_REGISTERED),
    ("3.9-IV0", True, True, ("3.9-IV0", "3.9-IV0"), ErrorCode.NONE),
    ("3.9-IV0", True, False, ("3.9-IV0", "3.9-IV0"), ErrorCode.BROKER_ID_NOT_REGISTERED),
]


@pytest.mark.parametrize(("level", "enabled", "migrates", "features", "expected"), MATRIX)
async def test_c4_the_registration_response_depends_on_migration_mode_and_metadata_version(
    nursery: trio.Nursery,
    zookeeper: FakeZooKeeper,
    level: str,
    enabled: bool,
    migrates: bool,
    features: tuple[str, str] | None,
    expected: ErrorCode,
) -> None:
    # 3.4 is the first release that can be run as.
    settings: dict[str, Any] = {"release": max(level, "3.4"), "inter_broker_protocol_version": level}
    if enabled:
        node = await migrating(nursery, zookeeper, **settings)
    else:
        node = await serve_controller(nursery, **settings)
    request = registration(
        node,
        100,
        is_migrating_zk_broker=migrates,
        features=[] if features is None else levels(IV[features[0]], IV[features[1]]),
    )
    async with connected(node) as client:
        response = await client.ask(request)
        assert response.error_code == expected
        assert (response.broker_epoch >= 0) == (expected is ErrorCode.NONE)


async def test_a_node_takes_zookeepers_cluster_id_and_advertises_zk_migration_ready(
    nursery: trio.Nursery, zookeeper: FakeZooKeeper
) -> None:
    node = await migrating(nursery, zookeeper)
    assert node.cluster_id == CLUSTER_ID
    async with connected(node) as client:
        assert (await client.ask(HELLO, 4)).zk_migration_ready is True


async def test_c14_pre_migration_allows_registrations_but_rejects_topic_and_config_changes(
    nursery: trio.Nursery, zookeeper: FakeZooKeeper
) -> None:
    node = await migrating(nursery, zookeeper)
    topic = CreateTopicsRequestData(topics=[CreatableTopic(name="a", num_partitions=1, replication_factor=1)])
    async with connected(node) as client:
        registered = await client.ask(registration(node, 1, is_migrating_zk_broker=True, features=levels(21, 21)))
        assert registered.error_code == ErrorCode.NONE
        assert not (await heartbeat(client, 1, registered.broker_epoch, node)).is_fenced
        refused = await client.ask(topic)
        assert [each.error_code for each in refused.topics] == [ErrorCode.NOT_CONTROLLER]
        forwarded = await client.ask(envelope(topic, 7))
        assert (forwarded.error_code, forwarded.response_data) == (ErrorCode.NOT_CONTROLLER, None)
        configs = [AlterConfigsResource(resource_type=4, resource_name="1")]
        refused = await client.ask(IncrementalAlterConfigsRequestData(resources=configs))
        assert [each.error_code for each in refused.responses] == [ErrorCode.NOT_CONTROLLER]
        assert (await client.ask(UnregisterBrokerRequestData(broker_id=1))).error_code == ErrorCode.NONE
        other = ControllerRegistrationRequestData(3001, bytes(16), True, [Controller("CONTROLLER", "h", 9093, 0)])
        assert (await client.ask(other)).error_code == ErrorCode.NONE


async def test_c37_heartbeats_are_served_while_metadata_is_copied_from_zookeeper(
    nursery: trio.Nursery, zookeeper: FakeZooKeeper
) -> None:
    """KAFKA-15441: if heartbeats had to wait, a copy longer than the session timeout would fence every broker."""
    make(zookeeper, {
        "/controller_epoch": "3", "/brokers/ids/1": "{}", "/admin/delete_topics": None,
        "/brokers/topics/t": '{"version":3,"topic_id":"AAAAAAAAAAAAAAAAAAAABw","partitions":{"0":[1]}}',
    })  # fmt: skip
    # The first read is the check before the claim.
    zookeeper.inject(Fault(FaultKind.SLOW, On.READ, "/brokers/topics/t/partitions", skip=1, delay_s=600))
    node = await migrating(nursery, zookeeper)
    async with connected(node) as client:
        registered = await client.ask(registration(node, 1, is_migrating_zk_broker=True, features=levels(21, 21)))
        with trio.fail_after(60):
            while not await node.writer.read(lambda image: image.in_transaction):  # noqa: ASYNC110  no event to await
                await trio.sleep(0.01)
        unfenced = await heartbeat(client, 1, registered.broker_epoch, node)
        assert (unfenced.error_code, unfenced.is_fenced) == (ErrorCode.NONE, False)
        other = registration(node, 2, is_migrating_zk_broker=True, features=levels(21, 21))
        assert (await client.ask(other)).error_code == ErrorCode.NONE
        assert await node.writer.read(lambda image: image.in_transaction), "the copy still waits for ZooKeeper"


@pytest.mark.integration
async def test_a_migrated_partition_gets_a_new_leader_if_the_old_leader_dies_before_being_unfenced(
    nursery: trio.Nursery, zookeeper: FakeZooKeeper
) -> None:
    """Migrated brokers keep their leaderships from ZooKeeper, but are fenced until they have read the migrated log."""
    make(zookeeper, {
        "/controller_epoch": "3", "/brokers/ids/1": "{}", "/brokers/ids/2": "{}", "/admin/delete_topics": None,
        "/brokers/topics/t": '{"version":3,"topic_id":"AAAAAAAAAAAAAAAAAAAABw","partitions":{"0":[1,2]}}',
        "/brokers/topics/t/partitions/0/state": '{"controller_epoch":3,"leader":1,"leader_epoch":0,"isr":[1,2]}',
    })  # fmt: skip
    node = await migrating(nursery, zookeeper, broker_session_timeout_ms=300)
    async with connected(node) as client:
        epochs = {
            id_: (await client.ask(registration(node, id_, is_migrating_zk_broker=True, features=levels(21, 21))))
            for id_ in (1, 2)
        }
        with trio.fail_after(60):
            leader = None
            while leader != 2:
                await heartbeat(client, 2, epochs[2].broker_epoch, node)
                await trio.sleep(0.05)
                leader = await node.writer.read(
                    lambda image: image.topics_by_name["t"].partitions[0].leader if image.topics_by_name else None
                )
    assert await node.writer.read(lambda image: image.brokers[1].fenced)


async def start_fails(kind: type[Exception], match: str, **options: Any) -> None:
    with pytest.RaisesGroup(pytest.RaisesExc(kind, match=match), flatten_subgroups=True):
        async with trio.open_nursery() as inner:
            await serve_controller(inner, zookeeper="zk", **options)


class Warnings(logging.Handler):
    """A logging handler that sets the event `seen` when a message at WARNING or above contains `text`."""

    def __init__(self, text: str) -> None:
        super().__init__(logging.WARNING)
        self._text = text
        self.seen = trio.Event()

    def emit(self, record: logging.LogRecord) -> None:
        if self._text in record.getMessage():
            self.seen.set()


@pytest.fixture
def waits() -> Iterator[trio.Event]:
    """Yield an event that is set when the node logs that it is waiting for /cluster/id in ZooKeeper."""
    warnings = Warnings("Waiting for /cluster/id in ZooKeeper zk")
    session.log.addHandler(warnings)
    yield warnings.seen
    session.log.removeHandler(warnings)


async def test_a_node_without_a_cluster_id_waits_until_zookeeper_has_one(
    nursery: trio.Nursery, zookeeper: FakeZooKeeper, waits: trio.Event
) -> None:
    async def first_broker() -> None:
        await waits.wait()
        await put_cluster_id(zookeeper)

    nursery.start_soon(first_broker)
    with trio.fail_after(60):
        node = await serve_controller(nursery, zookeeper="zk")
    assert node.cluster_id == CLUSTER_ID


async def test_a_node_with_a_configured_cluster_id_serves_requests_before_the_cluster_id_znode_exists(
    nursery: trio.Nursery, zookeeper: FakeZooKeeper, waits: trio.Event
) -> None:
    """Kafka's controller also keeps running, because it may be started before the first broker."""
    with trio.fail_after(60):
        node = await serve_controller(nursery, zookeeper="zk", cluster_id=CLUSTER_ID)
        await waits.wait()
        async with connected(node) as client:
            assert (await client.ask(registration(node, 1, is_migrating_zk_broker=True))).error_code == ErrorCode.NONE
        port = zookeeper.connect()
        assert await get_data(port, "/migration") is None
        await put_cluster_id(zookeeper)
        while await get_data(port, "/migration") is None:  # noqa: ASYNC110  no event to await
            await trio.sleep(0.01)


async def test_invalid_json_in_the_cluster_id_znode_fails_the_start(zookeeper: FakeZooKeeper) -> None:
    await put_cluster_id(zookeeper, b'{"version":"1","id":')
    await start_fails(ZnodeError, "/cluster/id")


async def test_a_configured_cluster_id_that_differs_from_zookeepers_fails_the_start(zookeeper: FakeZooKeeper) -> None:
    await put_cluster_id(zookeeper)
    await start_fails(StorageError, f"is that of cluster {CLUSTER_ID}", cluster_id="AAAAAAAAAAAAAAAAAAAAAA")


async def test_a_data_directory_of_another_cluster_stops_the_node(zookeeper: FakeZooKeeper, tmp_path: Path) -> None:
    async with trio.open_nursery() as first:
        await migrating(first, zookeeper, data_directory=tmp_path)
        first.cancel_scope.cancel()
    port = zookeeper.connect()
    other = json.dumps({"version": "1", "id": "MkU3OEVBNTcwNTJENDM2Qg"}).encode()
    await port.multi([SetData("/cluster/id", other, ANY_VERSION)])
    with pytest.RaisesGroup(pytest.RaisesExc(StorageError, match="another data directory"), flatten_subgroups=True):
        async with trio.open_nursery() as inner:
            await serve_controller(inner, zookeeper="zk", data_directory=tmp_path)
            await trio.sleep_forever()


async def test_a_metadata_version_too_low_to_migrate_fails_the_start(zookeeper: FakeZooKeeper) -> None:
    await put_cluster_id(zookeeper)
    await start_fails(ActivationError, "3.3-IV3", release="3.4", inter_broker_protocol_version="3.3-IV3")


async def test_a_node_waits_for_zookeeper_only_to_learn_its_cluster_id(
    nursery: trio.Nursery, zookeeper: FakeZooKeeper, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    await put_cluster_id(zookeeper)
    zookeeper.stop()
    async with trio.open_nursery() as first:

        async def come_back() -> None:
            await Port.refused.wait()
            zookeeper.start()

        first.start_soon(come_back)
        node = await serve_controller(first, zookeeper="zk", data_directory=tmp_path)
        assert node.cluster_id == CLUSTER_ID
        assert "Waiting for ZooKeeper: no ZooKeeper at zk" in caplog.text
        first.cancel_scope.cancel()
    zookeeper.stop()
    node = await serve_controller(nursery, zookeeper="zk", data_directory=tmp_path)
    async with connected(node) as client:
        assert (await client.ask(registration(node, 1, is_migrating_zk_broker=True))).error_code == ErrorCode.NONE


async def test_simulated_brokers_in_zookeeper_mode_migrate(
    nursery: trio.Nursery, zookeeper: FakeZooKeeper, caplog: pytest.LogCaptureFixture
) -> None:
    """Simulated brokers get the same control requests as real ones, and a test can script their responses."""
    make(zookeeper, {
        "/controller_epoch": "3", "/brokers/ids/1": "{}", "/brokers/ids/2": "{}", "/admin/delete_topics": None,
        "/brokers/topics/t": '{"version":3,"topic_id":"AAAAAAAAAAAAAAAAAAAABw","partitions":{"0":[1,2]}}',
        "/brokers/topics/t/partitions/0/state":
            '{"controller_epoch":3,"leader":1,"version":1,"leader_epoch":5,"isr":[1,2]}',
    })  # fmt: skip
    node = await migrating(nursery, zookeeper, node_id=3000)
    host, _, port = node.address.rpartition(":")

    def refuse(request: LeaderAndIsrRequestData, usual: LeaderAndIsrResponseData) -> LeaderAndIsrResponseData:
        assert request.is_kraft_controller
        return LeaderAndIsrResponseData(error_code=ErrorCode.STALE_BROKER_EPOCH, topics=usual.topics)

    brokers = [SimulatedBroker(each, node.cluster_id, (host, int(port)), kind="zookeeper") for each in (1, 2)]
    brokers[0].answers["LeaderAndIsr"] = refuse
    for broker in brokers:
        await nursery.start(broker.serve)
    for broker in brokers:
        await trio.to_thread.run_sync(
            broker.wait, lambda each: each.leaders and each.partitions and each.live_brokers == {1, 2}
        )
        assert broker.leaders == {("t", 0): 1}
        assert broker.partitions["t", 0].isr == [1, 2]
    await async_until(lambda: "Broker 1 rejected LeaderAndIsr: STALE_BROKER_EPOCH" in caplog.text, deadline_s=60)
