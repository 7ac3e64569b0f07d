"""Tests how a standby controller updates its metadata image and ACLs while it follows and when it becomes leader."""

from itertools import pairwise
from random import Random

import pytest
import trio
import trio.testing

from pykraft.core.controller.authorizer import AclOperation, AclPermission, AclResourceType, Authorizer, PatternType
from pykraft.core.controller.configs.controller_config import STANDARD_AUTHORIZER, ControllerConfig
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.core.image.model import Endpoint
from pykraft.core.log.batch import decode_batch, encode_batch
from pykraft.core.raft.events import LeaderChanged
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.abort_transaction_record import AbortTransactionRecord
from pykraft.protocol.records.access_control_entry_record import AccessControlEntryRecord
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.remove_access_control_entry_record import RemoveAccessControlEntryRecord
from pykraft.server import image_loader
from pykraft.server.image_loader import ImageLoader, replay
from pykraft.server.quorum.leadership import LeadershipTask
from pykraft.server.quorum.standby import Standby
from pykraft.server.writer import Writer
from tests.server.writer_harness import config, configs, writes

NODE_ID = 1
CONFIG = ControllerConfig(node_id=NODE_ID, authorizer_class_name=STANDARD_AUTHORIZER)
GRANT = AccessControlEntryRecord(
    id=bytes(range(16)),
    resource_type=AclResourceType.TOPIC,
    resource_name="orders",
    pattern_type=PatternType.LITERAL,
    principal="User:app",
    host="*",
    operation=AclOperation.DELETE,
    permission_type=AclPermission.ALLOW,
)


class Voter:
    """A node's writer, standby and leadership task. This object also serves as their fake log and quorum."""

    kraft_version = start_offset = end_offset = high_watermark = 0
    latest_snapshot = None
    voter_ids = (NODE_ID,)

    def __init__(self, directory, release=CONFIG.release):
        self.batches, self.progress, self.authorizer = [], trio.Event(), Authorizer(CONFIG)
        loader = ImageLoader(self, release, [self.authorizer])
        self.writer = Writer(
            config=CONFIG, cluster_id="cluster", rng=Random(1), log=self, reload=loader.reload, now_ms=lambda: 1
        )
        self.writer.subscribe(self.authorizer.update)
        shared = {"writer": self.writer, "loader": loader}
        self.standby = Standby(quorum=self, missing_registration=lambda _: None, on_caught_up=lambda: None, **shared)
        self.leadership = LeadershipTask(
            node_id=NODE_ID,
            incarnation_id=bytes(16),
            endpoints=[Endpoint("CONTROLLER", "localhost", 1, 0)],
            data_directory=directory,
            opened=self,
            report_ready=lambda: None,
            on_change=lambda *_: None,
            emit=lambda *_, **__: None,
            **shared,
        )
        self.fetch(FeatureLevelRecord(name=FEATURE_NAME, feature_level=MetadataVersion.IBP_3_9_IV0.value))

    def iter_batches(self, offset, end_offset=None, **_):
        end_offset = self.end_offset if end_offset is None else end_offset
        return [batch for batch in self.batches if offset < batch.header.next_offset <= end_offset]

    def announcement(self):
        return None

    async def wait_progress(self):
        await self.progress.wait()

    async def append(self, batches):
        self.commit(batches)

    def fetch(self, *records):
        for record in records:
            values = [encode_record(record, 0)]
            self.commit([encode_batch(values, base_offset=self.end_offset, leader_epoch=1, timestamp_ms=1)])

    def fetch_batch(self, count):
        values = [encode_record(*config(f"name-{number}")) for number in range(count)]
        self.commit([encode_batch(values, base_offset=self.end_offset, leader_epoch=1, timestamp_ms=1)])

    def commit(self, batches):
        self.batches += map(decode_batch, batches)
        self.end_offset = self.high_watermark = self.batches[-1].header.next_offset
        self.progress.set()
        self.progress = trio.Event()

    async def follow(self, nursery):
        await nursery.start(self.writer.run)
        nursery.start_soon(self.standby.run)
        await trio.testing.wait_all_tasks_blocked()

    async def lead(self):
        send, changes = trio.open_memory_channel(1)
        with send:
            send.send_nowait(LeaderChanged(NODE_ID, 2))
        await self.leadership.run(changes)

    @property
    def is_granted(self):
        return self.authorizer.authorize("User:app", "127.0.0.1", AclOperation.DELETE, AclResourceType.TOPIC, "orders")


async def test_a_new_leader_forgets_the_acls_of_the_transaction_that_it_aborts(tmp_path, nursery):
    voter = Voter(tmp_path)
    await voter.follow(nursery)
    voter.fetch(BeginTransactionRecord(), GRANT)
    await voter.lead()
    assert not replay(voter).acls
    assert not voter.is_granted


@pytest.mark.parametrize("end", [AbortTransactionRecord, EndTransactionRecord])
async def test_a_standby_started_mid_transaction_applies_the_transactions_acls_only_on_commit(tmp_path, nursery, end):
    voter = Voter(tmp_path)
    voter.fetch(BeginTransactionRecord(), GRANT)
    await voter.follow(nursery)
    voter.fetch(end())
    await trio.testing.wait_all_tasks_blocked()
    assert voter.is_granted == (end is EndTransactionRecord)


async def test_an_acl_removal_fetched_while_a_standby_becomes_leader_is_applied_only_once(tmp_path, nursery, caplog):
    voter = Voter(tmp_path)
    voter.fetch(GRANT)
    await voter.follow(nursery)
    assert voter.is_granted
    # Hold the writer, so that the standby and then the new leader wait for it.
    async with voter.writer._lock:
        voter.fetch(RemoveAccessControlEntryRecord(id=GRANT.id))
        await trio.testing.wait_all_tasks_blocked()
        nursery.start_soon(voter.lead)
        await trio.testing.wait_all_tasks_blocked()
    await trio.testing.wait_all_tasks_blocked()
    assert voter.writer.is_active
    assert not voter.is_granted
    assert "failed" not in caplog.text


async def test_an_acl_stays_in_effect_if_the_transaction_that_removes_it_is_aborted(tmp_path, nursery):
    voter = Voter(tmp_path)
    await voter.follow(nursery)
    voter.fetch(GRANT, BeginTransactionRecord(), RemoveAccessControlEntryRecord(id=GRANT.id))
    await trio.testing.wait_all_tasks_blocked()
    await voter.lead()
    assert voter.is_granted


@pytest.fixture
def applied(monkeypatch):
    """Return a list that collects the number of records in each of the image loader's `apply_values` calls."""
    counts, apply_values = [], image_loader.apply_values

    def counting(image, values, *rest):
        counts.append(len(values))
        apply_values(image, values, *rest)

    monkeypatch.setattr(image_loader, "apply_values", counting)
    return counts


async def test_a_new_leader_replays_only_the_records_that_it_has_not_yet_applied(tmp_path, nursery, applied):
    voter = Voter(tmp_path)
    voter.fetch_batch(500)
    await voter.follow(nursery)
    applied.clear()
    voter.fetch(GRANT)
    await voter.lead()
    assert applied == [1]
    assert voter.is_granted
    assert len(await voter.writer.read(configs)) == 500


async def test_a_new_leader_drops_the_configs_that_its_release_does_not_have(tmp_path, nursery):
    voter = Voter(tmp_path, Release(4, 4))
    await voter.follow(nursery)
    voter.fetch(config("message.format.version", "2.8").message, config("retention.ms").message)
    await voter.lead()
    assert await voter.writer.read(configs) == {"retention.ms": "1"}


@pytest.mark.parametrize("is_start", [True, False])
async def test_other_tasks_run_while_one_large_batch_is_applied(tmp_path, nursery, applied, monkeypatch, is_start):
    monkeypatch.setattr(image_loader, "SLICE_RECORDS", 10)
    voter, seen = Voter(tmp_path), [0]
    if not is_start:
        await voter.follow(nursery)
    voter.fetch_batch(500)
    if is_start:
        await nursery.start(voter.writer.run)
        nursery.start_soon(voter.standby.run)
    while seen[-1] <= 500:
        await trio.lowlevel.checkpoint()
        seen.append(sum(applied))
    assert max(after - before for before, after in pairwise(seen)) <= 21


async def test_a_standby_rejects_writes_and_delays_reads_while_applying_a_large_batch(
    tmp_path, nursery, applied, monkeypatch
):
    monkeypatch.setattr(image_loader, "SLICE_RECORDS", 10)
    voter = Voter(tmp_path)
    await voter.follow(nursery)
    voter.fetch_batch(500)
    while sum(applied) < 10:
        await trio.lowlevel.checkpoint()
    with pytest.raises(ApiError) as rejected:
        await voter.writer.write(writes(config("a")))
    assert rejected.value.code is ErrorCode.NOT_CONTROLLER
    assert sum(applied) < 500
    assert len(await voter.writer.read(configs)) == 500
