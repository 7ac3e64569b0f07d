"""Snapshots of a running controller: when they are written, what they contain, and who gets them."""

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.replay import apply_values
from pykraft.core.log.batch import encode_control_batch, iter_batches
from pykraft.core.log.checkpoint import CheckpointWriter, checkpoint_name, read_checkpoint
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.core.log.errors import LogWriteError
from pykraft.core.log.metadata_log import MetadataLog
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import fetch_snapshot_request as requests
from pykraft.protocol.messages.fetch_response import SnapshotId
from pykraft.protocol.messages.leader_change_message import LeaderChangeMessage
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord
from pykraft.server import snapshots as snapshots_module
from pykraft.server.image_loader import ImageLoader, replay
from pykraft.server.node import Node
from pykraft.server.snapshots import Snapshots
from pykraft.testing import serve_controller
from tests.server.client import Client, connected, fetch, register
from tests.server.writer_harness import Harness, config, configs, with_image, writes
from tests.support.waiting import async_until

BYTES_KEY = "metadata_log_max_record_bytes_between_snapshots"
INTERVAL_KEY = "metadata_log_max_snapshot_interval_ms"
DEADLINE_S = 10
until = partial(async_until, deadline_s=DEADLINE_S)
LARGE = "x" * 50
"""A `value` with which `Keeper.fill` writes a record large enough to make a snapshot due."""
FETCHED = OffsetAndEpoch(30, 1)


def has_snapshot(log: MetadataLog, offset: int) -> bool:
    """Whether the newest snapshot ends at the offset or after it."""
    return bool(log.snapshots) and log.snapshots[-1].offset >= offset


class Keeper(Harness):
    """A writer harness that also writes snapshots."""

    def __init__(self, directory: Path, **config: Any) -> None:
        super().__init__(directory)
        settings: dict[str, Any] = {BYTES_KEY: 1_000, INTERVAL_KEY: 0, **config}
        self.snapshots = Snapshots(self.writer, self.log, ControllerConfig(**settings), lambda: 1_700_000_000_000)

    async def fill(self, count: int = 20, value: str = "1") -> None:
        """Write `count` config records, about 2,000 bytes by default."""
        for number in range(count):
            await self.writer.write(writes(config(f"name-{number}", value * 60)))


@asynccontextmanager
async def keeping(tmp_path: Path, **config: Any) -> AsyncIterator[Keeper]:
    keeper = Keeper(tmp_path, **config)
    async with trio.open_nursery() as nursery:
        # The log has no LeaderChange batch here: the writer's batches have epoch 1, and so must the image.
        image = MetadataImage()
        image.epoch = 1
        await keeper.writer.lead(with_image(image), 1)
        await nursery.start(keeper.writer.run)
        nursery.start_soon(keeper.snapshots.run)
        await trio.testing.wait_all_tasks_blocked()
        yield keeper
        nursery.cancel_scope.cancel()
    keeper.log.close()


@pytest.fixture(autouse=True)
def _quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshots_module, "CHECK_INTERVAL_MS", 1)


async def test_a_snapshot_is_written_after_the_configured_number_of_bytes(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    async with keeping(tmp_path) as keeper:
        await keeper.fill(5)
        await trio.sleep(0.05)
        assert keeper.log.snapshots == []
        await keeper.fill(1, LARGE)
        await until(lambda: keeper.log.snapshots == [(6, 1)])
        assert "because we have replayed at least 1000 bytes." in caplog.text
        await keeper.fill(5)
        await trio.sleep(0.05)
        assert keeper.log.snapshots == [(6, 1)]
        expected = configs(await keeper.writer.read(lambda image: image))
    with MetadataLog.open(tmp_path) as log:
        assert log.latest_snapshot is not None
        assert configs(replay(log)) == expected
    assert "Loading snapshot" in caplog.text


async def test_a_snapshot_is_written_after_the_interval_only_if_there_are_new_records(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    async with keeping(tmp_path, **{INTERVAL_KEY: 60, BYTES_KEY: 10**9}) as keeper:
        await trio.sleep(0.15)
        assert keeper.log.snapshots == []
        await keeper.fill(1)
        await until(lambda: keeper.log.snapshots == [(1, 1)])
        assert "because we have waited at least 0 minute(s)." in caplog.text


async def test_a_snapshot_is_consistent_while_writes_continue(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshots_module, "CHUNK_RECORDS", 1)
    async with keeping(tmp_path, **{BYTES_KEY: 10**9}) as keeper:
        await keeper.fill(30)
        expected = configs(await keeper.writer.read(lambda image: image))
        assert await keeper.writer.read(keeper.snapshots._begin)
        async with trio.open_nursery() as both:
            both.start_soon(keeper.snapshots._write, "the test says so")
            both.start_soon(keeper.fill, 30, "2")
        assert configs(await keeper.writer.read(lambda image: image)) != expected
        assert keeper.log.snapshots == [(30, 1)]
        # Only the snapshot, without the log after it.
        image = MetadataImage()
        values = read_checkpoint(keeper.log.directory / checkpoint_name(OffsetAndEpoch(30, 1)))
        apply_values(image, values, range(len(values)), 1)
        assert configs(image) == expected


async def test_a_snapshot_waits_for_the_end_of_a_transaction(tmp_path: Path) -> None:
    async with keeping(tmp_path) as keeper:
        await keeper.writer.write(writes(ApiMessageAndVersion(BeginTransactionRecord(name="x"), 0)))
        await keeper.fill()
        await trio.sleep(0.05)
        assert keeper.log.snapshots == []
        await keeper.writer.write(writes(ApiMessageAndVersion(EndTransactionRecord(), 0)))
        await until(lambda: keeper.log.snapshots == [(22, 1)])


async def test_a_snapshot_in_progress_waits_until_a_newly_begun_transaction_ends(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshots_module, "CHUNK_RECORDS", 1)
    async with keeping(tmp_path, **{BYTES_KEY: 10**9}) as keeper, trio.open_nursery() as nursery:
        await keeper.fill(3)
        assert await keeper.writer.read(keeper.snapshots._begin)
        await keeper.writer.write(writes(ApiMessageAndVersion(BeginTransactionRecord(name="x"), 0)))
        nursery.start_soon(keeper.snapshots._write, "the test says so")
        await keeper.fill(3, "2")
        await trio.sleep(0.05)
        assert keeper.log.snapshots == []
        await keeper.writer.write(writes(ApiMessageAndVersion(EndTransactionRecord(), 0)))
        await until(lambda: keeper.log.snapshots == [(3, 1)])


async def test_a_snapshot_is_abandoned_when_leadership_changes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshots_module, "CHUNK_RECORDS", 1)
    async with keeping(tmp_path, **{BYTES_KEY: 10**9}) as keeper:
        await keeper.fill(10)
        assert await keeper.writer.read(keeper.snapshots._begin)
        message = LeaderChangeMessage(leader_id=1).encode(0)
        keeper.log.append([encode_control_batch([(2, message)], base_offset=10, leader_epoch=2, timestamp_ms=1)])
        await keeper.writer.lead(with_image(replay(keeper.log)), 2)
        await keeper.snapshots._write("the test says so")
        assert keeper.log.snapshots == []
        assert list(keeper.log.directory.glob("*.checkpoint*")) == []


async def test_a_snapshot_is_abandoned_when_the_node_becomes_leader_and_drops_obsolete_configs(tmp_path, nursery):
    """A standby that becomes leader drops obsolete configs, which invalidates the snapshot that it is writing.

    The image's epoch stays the same here, because the standby has already applied the new epoch's first record.
    """
    standby = Keeper(tmp_path / "standby")
    loader = ImageLoader(standby.log, Release(4, 4), [])
    await nursery.start(standby.writer.run)
    await standby.writer.follow(partial(loader.catch_up, end_offset=0))
    async with keeping(tmp_path / "leader", **{BYTES_KEY: 10**9}) as leader:
        await leader.writer.write(writes(config("message.format.version", "3.0")))
    message = LeaderChangeMessage(leader_id=1).encode(0)
    election = encode_control_batch([(2, message)], base_offset=1, leader_epoch=2, timestamp_ms=1)
    standby.log.append([*leader.appends[0], election])
    await standby.writer.follow(partial(loader.catch_up, end_offset=2))
    assert await standby.writer.read(standby.snapshots._begin)
    await standby.writer.lead(partial(loader.take_over, end_offset=2), 2)
    await standby.snapshots._write("the test says so")
    assert standby.log.snapshots == []
    assert await standby.writer.read(standby.snapshots._begin)
    await standby.snapshots._write("the test says so")
    assert (standby.log.snapshots, configs(replay(standby.log))) == ([(2, 2)], {})


class FetchingStandby(Keeper):
    """A standby controller that receives its leader's snapshot (20 configs) while writing its own (10 configs)."""

    async def begin(self, nursery, leader_directory):
        async with keeping(leader_directory, **{BYTES_KEY: 10**9}) as leader:
            await leader.fill(10)
            self.log.append([batch for batches in leader.appends for batch in batches])
            await leader.fill(20, "2")
            assert await leader.writer.read(leader.snapshots._begin)
            await leader.snapshots._write("the test says so")
        self.fetched = (leader.log.directory / checkpoint_name(FETCHED)).read_bytes()
        self.loader = ImageLoader(self.log, ControllerConfig().release, [])
        await nursery.start(self.writer.run)
        await self.catch_up()
        assert await self.writer.read(self.snapshots._begin)

    async def catch_up(self):
        await self.writer.follow(partial(self.loader.catch_up, end_offset=self.log.end_offset))

    def fetch(self):
        self.log.receive_snapshot(FETCHED, 0, self.fetched, is_last=True)


@pytest.mark.parametrize("step", [None, "begin_snapshot", "add_snapshot"])
async def test_a_snapshot_is_abandoned_when_the_leaders_snapshot_replaces_the_log(tmp_path, nursery, monkeypatch, step):
    standby = FetchingStandby(tmp_path / "standby")
    await standby.begin(nursery, tmp_path / "leader")
    if step is None:
        standby.fetch()
    else:
        perform = getattr(standby.log, step)

        def after_the_fetch(*arguments):
            standby.fetch()
            return perform(*arguments)

        monkeypatch.setattr(standby.log, step, after_the_fetch)
    await standby.snapshots._write("the test says so")
    assert standby.log.snapshots == [FETCHED]
    assert [each.name for each in standby.log.directory.glob("*.checkpoint*")] == [checkpoint_name(FETCHED)]


async def test_a_snapshot_in_progress_takes_no_records_from_a_newly_fetched_snapshot(tmp_path, nursery, monkeypatch):
    monkeypatch.setattr(snapshots_module, "CHUNK_RECORDS", 1)
    standby = FetchingStandby(tmp_path / "standby")
    await standby.begin(nursery, tmp_path / "leader")
    cursor = standby.snapshots._cursor
    standby.fetch()
    await standby.catch_up()
    assert await standby.writer.read(lambda image: (image.offset + 1, image.epoch)) == (FETCHED.offset, cursor.epoch)
    assert await standby.snapshots._take(cursor) == []
    assert standby.snapshots._cursor is None


async def test_a_failed_snapshot_write_is_logged_and_retried(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    appends: list[int] = []
    real = CheckpointWriter.append

    def fail_once(file: CheckpointWriter, values: Any) -> None:
        appends.append(len(values))
        if len(appends) == 1:
            raise LogWriteError(tmp_path, "No space left on device", usable=True)
        real(file, values)

    monkeypatch.setattr(CheckpointWriter, "append", fail_once)
    async with keeping(tmp_path) as keeper:
        await keeper.fill(1, LARGE)
        await until(lambda: bool(appends))
        await until(lambda: "The snapshot was not written: writing" in caplog.text)
        assert (keeper.log.snapshots, list(keeper.log.directory.glob("*.part"))) == ([], [])
        await keeper.fill(1, LARGE)
        await until(lambda: keeper.log.snapshots == [(2, 1)])


async def test_retention_deletes_old_snapshots(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshots_module, "CLEAN_INTERVAL_MS", 1)
    async with keeping(tmp_path, metadata_max_retention_bytes=100) as keeper:
        await keeper.fill()
        await until(lambda: bool(keeper.log.snapshots))
        first = keeper.log.snapshots[0]
        await keeper.fill()
        await until(lambda: keeper.log.start_offset > first.offset)
        assert keeper.log.snapshots[0].offset == keeper.log.start_offset


def piece(node: Node, snapshot: SnapshotId, position: int, max_bytes: int) -> requests.FetchSnapshotRequestData:
    requested = requests.PartitionSnapshot(
        current_leader_epoch=1,
        position=position,
        snapshot_id=requests.SnapshotId(end_offset=snapshot.end_offset, epoch=snapshot.epoch),
    )
    topics = [requests.TopicSnapshot(name="__cluster_metadata", partitions=[requested])]
    return requests.FetchSnapshotRequestData(
        cluster_id=node.cluster_id, replica_id=7, max_bytes=max_bytes, topics=topics
    )


async def ask_piece(client: Client, node: Node, snapshot: SnapshotId, position: int, max_bytes: int) -> Any:
    return (await client.ask(piece(node, snapshot, position, max_bytes))).topics[0].partitions[0]


async def test_a_broker_fetching_from_offset_0_gets_a_snapshot_id_and_downloads_it_in_chunks(
    nursery: trio.Nursery,
) -> None:
    node = await serve_controller(nursery, metadata_log_max_record_bytes_between_snapshots=100)
    async with connected(node) as client:
        await register(client, node, 1)
        await until(lambda: bool(node.log.snapshots))
        result = (await client.ask(fetch(node, 0))).responses[0].partitions[0]
        named = result.snapshot_id
        assert (named.end_offset, named.epoch) in node.log.snapshots
        assert (result.records, result.error_code) == (b"", ErrorCode.NONE)
        content = b""
        while True:
            got = await ask_piece(client, node, named, len(content), 100)
            assert (got.error_code, got.position, got.snapshot_id.end_offset) == (0, len(content), named.end_offset)
            content += got.unaligned_records
            if len(content) == got.size:
                break
            assert len(got.unaligned_records) == 100
        assert (await ask_piece(client, node, named, 0, -1)).unaligned_records == b""
        path = node.log.directory / checkpoint_name(OffsetAndEpoch(named.end_offset, named.epoch))
        assert content == path.read_bytes()
        assert next(iter_batches(content)).control_types == [3, 5, 6]
        for position in (-1, got.size, got.size + 1):
            refused = await ask_piece(client, node, named, position, 100)
            assert refused.error_code == ErrorCode.POSITION_OUT_OF_RANGE
        after = (await client.ask(fetch(node, named.end_offset, last_epoch=named.epoch))).responses[0].partitions[0]
        assert after.snapshot_id.end_offset == -1
        before = (await client.ask(fetch(node, 1, last_epoch=1))).responses[0].partitions[0]
        assert before.records
        path.unlink()
        gone = await ask_piece(client, node, named, 0, 100)
        assert gone.error_code == ErrorCode.SNAPSHOT_NOT_FOUND


async def test_a_restarted_controller_loads_its_snapshot(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    facts: list[Any] = []
    for _ in range(2):
        async with trio.open_nursery() as nursery:
            node = await serve_controller(
                nursery,
                data_directory=tmp_path,
                metadata_log_max_record_bytes_between_snapshots=300,
                metadata_max_idle_interval_ms=50,
            )
            if not facts:
                async with connected(node) as client:
                    await register(client, node, 1)
                await until(partial(has_snapshot, node.log, 8))
            facts.append(await node.writer.read(lambda image: (dict(image.features), set(image.brokers))))
            nursery.cancel_scope.cancel()
    assert facts[0] == facts[1]
    assert "Loading snapshot" in caplog.text
