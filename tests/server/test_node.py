"""Tests a running controller: re-election, timers, and starting on a data directory written by Kafka."""

import shutil
from collections import Counter
from pathlib import Path
from typing import Any, cast

import pytest
import trio
import trio.testing

from pykraft.core.controller.activation import ActivationError
from pykraft.core.image.model import ResourceType, ZkMigrationState
from pykraft.core.log.batch import ControlRecordType, encode_batch, encode_control_batch, iter_batches
from pykraft.core.log.checkpoint import BOOTSTRAP_NAME, checkpoint_name
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.frame import encode_request
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.create_topics_request import CreatableTopicConfig
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData, DescribeConfigsResource
from pykraft.protocol.messages.fetch_snapshot_request import (
    FetchSnapshotRequestData,
    PartitionSnapshot,
    SnapshotId,
    TopicSnapshot,
)
from pykraft.protocol.messages.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequestData,
)
from pykraft.protocol.messages.snapshot_footer_record import SnapshotFooterRecord
from pykraft.protocol.messages.snapshot_header_record import SnapshotHeaderRecord
from pykraft.protocol.record_frame import decode_record, encode_record
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.server import snapshots
from pykraft.server.node import Node
from pykraft.server.quorum.driver import QuorumDriver
from pykraft.server.storage import StorageError
from pykraft.testing import serve_controller
from tests.server.client import connected, create, fetch, header, heartbeat, register, registration
from tests.support.timeouts import LONG_MS

KAFKAS_DIRECTORY = Path(__file__).parent.parent / "data" / "log" / "controller-3.9.1"
HELLO = ApiVersionsRequestData(client_software_name="a", client_software_version="1")
ELECTION_S_MAX = 2.0
"""A node without a leader starts an election within this time."""


async def test_a_leader_that_resigns_leads_again_and_has_lost_nothing(
    mock_clock: trio.testing.MockClock, nursery: trio.Nursery
) -> None:
    events: list[dict[str, object]] = []
    led_again = trio.Event()

    def emit(event: str, **fields: object) -> None:
        events.append({"event": event, **fields})
        if event == "leader" and fields["epoch"] == 2:
            led_again.set()

    node = await serve_controller(nursery, emit=emit)
    async with connected(node) as client:
        epoch = await register(client, node)
        assert (await client.ask(create("before"))).topics[0].error_code == ErrorCode.NONE
        await cast("QuorumDriver", node.services.quorum).resign(epoch=1)
        refused = await client.ask(create("between"))
        assert refused.topics[0].error_code == ErrorCode.NOT_CONTROLLER
        fetched = (await client.ask(fetch(node, 1))).responses[0].partitions[0]
        assert fetched.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert not led_again.is_set()
        mock_clock.jump(ELECTION_S_MAX)
        await led_again.wait()
        assert not (await heartbeat(client, 1, epoch, node)).is_fenced
        assert (await client.ask(create("after"))).topics[0].error_code == ErrorCode.NONE
    assert await node.writer.read(lambda image: sorted(image.topics_by_name)) == ["after", "before"]
    assert [event for event in events if event["event"] == "ready"] == events[:1]


async def test_an_idle_controller_appends_noop_records(nursery: trio.Nursery) -> None:
    node = await serve_controller(nursery, metadata_max_idle_interval_ms=20)
    async with connected(node) as client:
        end = node.log.end_offset
        response = await client.ask(fetch(node, end, max_wait_ms=9_000))
        batch = response.responses[0].partitions[0].records or b""
        if not batch:
            response = await client.ask(fetch(node, end, max_wait_ms=9_000))
            batch = response.responses[0].partitions[0].records
    names = {type(decode_record(value).message).__name__ for each in iter_batches(batch) for value in each.values}
    assert names == {"NoOpRecord"}


async def test_noop_records_are_not_written_if_the_metadata_version_is_below_3_3_iv1(nursery: trio.Nursery) -> None:
    node = await serve_controller(nursery, inter_broker_protocol_version="3.3-IV0", metadata_max_idle_interval_ms=1)
    end = node.log.end_offset
    async with connected(node) as client:
        await client.ask(fetch(node, end, max_wait_ms=50))
        await client.ask(fetch(node, end, max_wait_ms=50))
    assert node.log.end_offset == end


async def test_finalized_features_survive_a_restart(tmp_path: Path) -> None:
    for release in ("3.7-IV4", "3.9-IV0"):
        async with trio.open_nursery() as nursery:
            node = await serve_controller(nursery, release=release, data_directory=tmp_path)
            async with connected(node) as client:
                response = await client.ask(HELLO)
            levels = {each.name: each.max_version_level for each in response.finalized_features}
            assert levels == {"metadata.version": 19}
            assert response.finalized_features_epoch >= 4
            nursery.cancel_scope.cancel()


@pytest.mark.parametrize("release", ["4.1", "4.2"])
async def test_an_obsolete_topic_config_is_dropped_at_startup_if_the_release_is_at_least_4_2(
    release: str, tmp_path: Path
) -> None:
    """As in Kafka, earlier releases keep the removed config and reject all changes to that topic's configs."""
    async with trio.open_nursery() as nursery:
        node = await serve_controller(nursery, data_directory=tmp_path)
        async with connected(node) as client:
            await register(client, node)
            request = create("orders")
            request.topics[0].configs = [CreatableTopicConfig(name="message.downconversion.enable", value="true")]
            assert (await client.ask(request)).topics[0].error_code == ErrorCode.NONE
        nursery.cancel_scope.cancel()
    change = AlterConfigsResource(
        resource_type=ResourceType.TOPIC,
        resource_name="orders",
        configs=[AlterableConfig(name="retention.ms", value="1000")],
    )
    async with trio.open_nursery() as nursery:
        node = await serve_controller(nursery, data_directory=tmp_path, release=release)
        async with connected(node) as client:
            result = (await client.ask(IncrementalAlterConfigsRequestData(resources=[change]))).responses[0]
        configs = await node.writer.read(lambda image: dict(image.topic_configs("orders")))
        nursery.cancel_scope.cancel()
    if release == "4.2":
        assert (result.error_code, configs) == (ErrorCode.NONE, {"retention.ms": "1000"})
    else:
        assert (result.error_code, configs) == (ErrorCode.INVALID_CONFIG, {"message.downconversion.enable": "true"})


async def test_a_node_starts_on_the_data_directory_of_a_kafka_controller(nursery: trio.Nursery, tmp_path: Path) -> None:
    directory = tmp_path / "data"
    shutil.copytree(KAFKAS_DIRECTORY, directory)
    properties = (directory / "meta.properties").read_bytes()
    node = await serve_controller(
        nursery, data_directory=directory, node_id=3000, pykraft_migration_finalize_force=True
    )
    assert node.cluster_id == "X-9PC9aZTaKjyjLnbX3gmA"
    assert (directory / "meta.properties").read_bytes() == properties

    def summary(image: Any) -> tuple[ZkMigrationState, list[int], int]:
        return image.zk_migration_state, sorted(image.brokers), len(image.topics_by_name)

    state, brokers, topics = await node.writer.read(summary)
    # The directory is from a migration in dual-write; a start without migration, if forced, finalizes it.
    assert (state, brokers) == (ZkMigrationState.POST_MIGRATION, [0, 1, 2])
    assert topics > 0
    async with connected(node) as client:
        result = (await client.ask(fetch(node, 0, epoch=2, last_epoch=0))).responses[0].partitions[0]
    assert (result.current_leader.leader_epoch, result.error_code) == (2, ErrorCode.NONE)


BOOTSTRAP = [
    FeatureLevelRecord(name="metadata.version", feature_level=19),
    UserScramCredentialRecord(name="admin", mechanism=1, salt=b"s", stored_key=b"k", server_key=b"v", iterations=4096),
]


async def test_a_new_log_begins_with_the_records_of_kafkas_bootstrap_checkpoint(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    write_meta_properties(tmp_path, MetaProperties("MkU3OEVBNTcwNTJENDM2Qg", 1, b"a directory's id"))
    (tmp_path / BOOTSTRAP_NAME).write_bytes(checkpoint([encode_record(record, 0) for record in BOOTSTRAP], 0))
    node = await serve_controller(nursery, data_directory=tmp_path, release="3.9-IV0")

    def summary(image: Any) -> tuple[int, list[str]]:
        return int(image.metadata_version), [key.user for key in image.scram]

    assert await node.writer.read(summary) == (19, ["admin"])
    async with connected(node) as client:
        records = (await client.ask(fetch(node, 0))).responses[0].partitions[0].records
    names = [
        type(decode_record(v).message).__name__
        for b in iter_batches(records)
        for v in b.values
        if not b.header.is_control
    ]
    assert names[:5] == [
        "BeginTransactionRecord",
        "FeatureLevelRecord",
        "UserScramCredentialRecord",
        "ZkMigrationStateRecord",
        "EndTransactionRecord",
    ]


async def test_a_directory_formatted_for_4_1_bootstraps_only_the_supported_features(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    levels = {
        "metadata.version": 27,
        "eligible.leader.replicas.version": 1,
        "group.version": 1,
        "transaction.version": 1,
        "streams.version": 1,
    }
    (tmp_path / BOOTSTRAP_NAME).write_bytes(
        checkpoint(
            [encode_record(FeatureLevelRecord(name=name, feature_level=level), 0) for name, level in levels.items()], 0
        )
    )
    node = await serve_controller(nursery, data_directory=tmp_path, release="4.1")
    del levels["streams.version"]
    assert await node.writer.read(lambda image: dict(image.features)) == levels
    assert await node.writer.read(lambda image: image.configs) == {(4, ""): {"min.insync.replicas": "1"}}


FORMATTED_4_4 = Path(__file__).parents[1] / "data" / "log"
FEATURES_4_4 = {
    "metadata.version": 33,
    "eligible.leader.replicas.version": 1,
    "group.version": 1,
    "share.version": 2,
    "streams.version": 1,
    "transaction.version": 2,
}


@pytest.mark.parametrize(
    ("name", "settings"),
    [
        ("formatted-4.4.0", {}),
        ("formatted-standalone-4.4.0", {"controller_quorum_bootstrap_servers": "127.0.0.1:9093"}),
    ],
)
async def test_a_directory_formatted_by_kafka_4_4_bootstraps_its_features(
    nursery: trio.Nursery, tmp_path: Path, name: str, settings: dict[str, Any]
) -> None:
    """Kafka 4.4 stores the bootstrap records in the snapshot at offset 0."""
    data = tmp_path / name
    shutil.copytree(FORMATTED_4_4 / name, data)
    # The features that the directory was formatted with take precedence over the release's defaults.
    node = await serve_controller(nursery, data_directory=data, node_id=3000, release="4.4", **settings)
    assert await node.writer.read(lambda image: dict(image.features)) == FEATURES_4_4
    # Brokers begin at offset 0: they get all of it from the log.
    async with connected(node) as client:
        records = (await client.ask(fetch(node, 0))).responses[0].partitions[0].records
    replayed = [
        decode_record(value).message
        for batch in iter_batches(records)
        for value in batch.values
        if not batch.header.is_control
    ]
    written = {each.name: each.feature_level for each in replayed if isinstance(each, FeatureLevelRecord)}
    assert written == FEATURES_4_4


async def test_a_bootstrap_checkpoint_of_a_later_release_is_refused(tmp_path: Path) -> None:
    (tmp_path / BOOTSTRAP_NAME).write_bytes(
        checkpoint([encode_record(FeatureLevelRecord(name="metadata.version", feature_level=99), 0)], 0)
    )
    with pytest.RaisesGroup(pytest.RaisesExc(StorageError, match="metadata.version 99"), flatten_subgroups=True):
        async with trio.open_nursery() as nursery:
            await serve_controller(nursery, data_directory=tmp_path)


async def test_a_bootstrap_checkpoint_for_4_0_fails_a_3_9_start_and_suggests_the_release_option(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / BOOTSTRAP_NAME).write_bytes(
        checkpoint([encode_record(FeatureLevelRecord(name="metadata.version", feature_level=23), 0)], 0)
    )
    with pytest.RaisesGroup(pytest.RaisesExc(ActivationError, match="give --release 4.0"), flatten_subgroups=True):
        async with trio.open_nursery() as nursery:
            await serve_controller(nursery, data_directory=tmp_path, release="3.9")
    assert "stays off" not in caplog.text


def write_checkpoint(directory: Path, snapshot: OffsetAndEpoch) -> bytes:
    """Create a data directory whose log has only a snapshot, and return the snapshot's bytes."""
    metadata = directory / "__cluster_metadata-0"
    metadata.mkdir(parents=True)
    write_meta_properties(directory, MetaProperties("MkU3OEVBNTcwNTJENDM2Qg", 1, b"a directory's id"))
    records = [
        encode_record(FeatureLevelRecord(name="metadata.version", feature_level=21), 0),
        encode_record(TopicRecord(name="kept", topic_id=b"a topic's own id"), 0),
    ]
    data = checkpoint(records, snapshot.epoch)
    (metadata / checkpoint_name(snapshot)).write_bytes(data)
    return data


def checkpoint(records: list[bytes], epoch: int) -> bytes:
    """A checkpoint file as Kafka lays it out."""
    header = SnapshotHeaderRecord(version=0, last_contained_log_timestamp=1).encode(0)
    footer = SnapshotFooterRecord(version=0).encode(0)
    last = 1 + len(records)
    return b"".join(
        (
            encode_control_batch(
                [(ControlRecordType.SNAPSHOT_HEADER, header)], base_offset=0, leader_epoch=epoch, timestamp_ms=1
            ),
            encode_batch(records, base_offset=1, leader_epoch=epoch, timestamp_ms=1),
            encode_control_batch(
                [(ControlRecordType.SNAPSHOT_FOOTER, footer)], base_offset=last, leader_epoch=epoch, timestamp_ms=1
            ),
        )
    )


async def test_a_log_that_begins_with_a_snapshot_is_loaded_and_the_snapshot_served(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    snapshot = OffsetAndEpoch(100, 7)
    data = write_checkpoint(tmp_path, snapshot)
    node = await serve_controller(nursery, data_directory=tmp_path)
    assert await node.writer.read(lambda image: list(image.topics_by_name)) == ["kept"]
    async with connected(node) as client:
        result = (await client.ask(fetch(node, 0, epoch=8, last_epoch=0))).responses[0].partitions[0]
        assert OffsetAndEpoch(result.snapshot_id.end_offset, result.snapshot_id.epoch) == snapshot
        assert (await fetch_snapshot(client, snapshot, 0, 1_000_000))[0] == data
        first, size = await fetch_snapshot(client, snapshot, 0, 50)
        rest, _ = await fetch_snapshot(client, snapshot, 50, 1_000_000)
        assert (first + rest, size) == (data, len(data))
        assert await fetch_snapshot(client, snapshot, size, 10) == (ErrorCode.POSITION_OUT_OF_RANGE, size)
        assert await fetch_snapshot(client, OffsetAndEpoch(99, 7), 0, 10) == (ErrorCode.SNAPSHOT_NOT_FOUND, 0)
        after = (await client.ask(fetch(node, 100, epoch=8, last_epoch=7))).responses[0].partitions[0]
        assert after.records
        assert (await client.ask(registration(node))).error_code == ErrorCode.NONE


async def fetch_snapshot(client: Any, snapshot: OffsetAndEpoch, position: int, max_bytes: int) -> tuple[Any, int]:
    """Send a FetchSnapshot request. Return the bytes (or the error code) and the size of the snapshot."""
    requested = PartitionSnapshot(
        current_leader_epoch=8,
        snapshot_id=SnapshotId(end_offset=snapshot.offset, epoch=snapshot.epoch),
        position=position,
    )
    topics = [TopicSnapshot(name="__cluster_metadata", partitions=[requested])]
    response = await client.ask(FetchSnapshotRequestData(max_bytes=max_bytes, topics=topics))
    only = response.topics[0].partitions[0]
    return ErrorCode(only.error_code) if only.error_code else only.unaligned_records, only.size


@pytest.mark.integration
async def test_a_slow_reader_gets_its_responses_in_order(node: Node) -> None:
    count = 3_000
    async with connected(node) as lazy, connected(node) as other:

        async def send() -> None:
            for number in range(count):
                await lazy.send(encode_request(header(18, 0, number), ApiVersionsRequestData()))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(send)
            await register(other, node)
            seen = Counter[int]()
            for number in range(count):
                frame = await lazy.receive()
                seen[int.from_bytes(frame[:4], "big") - number] += 1
    assert seen == {0: count}


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
async def test_the_node_listens_on_the_configured_host(nursery: trio.Nursery, host: str) -> None:
    node = await serve_controller(nursery, host=host)
    assert node.services.endpoint.host == host
    async with connected(node) as client:
        assert (await client.ask(HELLO, 4)).error_code == ErrorCode.NONE


@pytest.mark.real_time  # With an interval of 0, the controller is never idle.
async def test_all_timers_fire_without_an_error(nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshots, "CLEAN_INTERVAL_MS", 1)
    node = await serve_controller(
        nursery,
        unclean_leader_election_interval_ms=1,
        leader_imbalance_check_interval_seconds=0,
        delegation_token_secret_key="secret",
        delegation_token_expiry_check_interval_ms=1,
        metadata_max_idle_interval_ms=1,
    )
    end = node.log.end_offset
    async with connected(node) as client:
        while node.log.end_offset < end + 20:
            await client.ask(fetch(node, node.log.end_offset, max_wait_ms=9_000))
        await register(client, node)


async def test_describe_configs_reports_the_static_configs_that_a_kafka_controller_would_have(node: Node) -> None:
    request = DescribeConfigsRequestData(
        resources=[DescribeConfigsResource(resource_type=ResourceType.BROKER, resource_name="1")]
    )
    async with connected(node) as client:
        [result] = (await client.ask(request)).results
    static = {each.name: each.value for each in result.configs if each.config_source == 4}
    assert static == {
        "broker.session.timeout.ms": str(LONG_MS),
        "process.roles": "controller",
        "node.id": "1",
        "broker.id": "1",
        "controller.listener.names": "CONTROLLER",
        "listeners": f"CONTROLLER://{node.address}",
        "controller.quorum.voters": f"1@{node.address}",
        "log.dirs": str(node.log.directory.parent),
        "inter.broker.protocol.version": "3.9-IV0",
    }
