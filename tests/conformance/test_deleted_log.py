"""Tests the controller suite with a target that replaces unread parts of its metadata log with a snapshot."""

import pytest

import pykraft.testing
from pykraft.conformance.controller import fetches, quorum_requests
from pykraft.conformance.controller.log_contents import leader_changes
from pykraft.conformance.controller.metadata_log import AFTER_FIRST_RECORD, MetadataLog
from pykraft.conformance.controller.target import Controller, Settings
from pykraft.conformance.report import Verdict
from pykraft.core.log.batch import CONTROL_ATTRIBUTE, iter_batches
from pykraft.protocol.messages.fetch_response import SnapshotId
from pykraft.protocol.messages.leader_change_message import LeaderChangeMessage
from tests.conformance.controller_runs import CASES, RELEASE, run_case
from tests.conformance.irregular_logs import batch
from tests.support.snapshots import served_snapshot
from tests.support.waiting import async_until

LEADER_CHANGE = b"\0\0\0\2"
"""The key of a control record that holds a LeaderChangeMessage."""

pytestmark = pytest.mark.integration


@pytest.fixture
def node():
    with pykraft.testing.controller(release=str(RELEASE), metadata_log_max_record_bytes_between_snapshots=1) as c:
        yield c


def latest_snapshot(node):
    """Return the id of the latest snapshot that the node serves, with an end offset of 0 if there is none."""
    return SnapshotId(*served_snapshot(node) or (0, 0))


def delete_unread_records(node, monkeypatch):
    """Make the suite's log reader get a snapshot that covers the committed records, in place of these records."""
    fetch = MetadataLog.fetch

    async def fetch_from_deleted_log(log):
        partition = await fetch(log)
        if log.end_offset < partition.high_watermark:
            await async_until(lambda: latest_snapshot(node).end_offset >= partition.high_watermark, deadline_s=30)
            partition.snapshot_id, partition.records = latest_snapshot(node), b""
        return partition

    monkeypatch.setattr(MetadataLog, "fetch", fetch_from_deleted_log)


async def test_a_snapshot_in_mid_run_replaces_the_batches_and_all_its_records_are_returned(node, monkeypatch):
    target = await Controller.find(Settings([node.address], release=RELEASE))
    async with target.case():
        log = target.log = MetadataLog(target.send, target.log.leader_epoch, AFTER_FIRST_RECORD)
        await target.fenced_broker()
        assert await log.read()
        assert log.batches
        await target.fenced_broker()
        delete_unread_records(node, monkeypatch)
        new_records = await log.read()
        assert (new_records, log.batches) == (log.records, [])


@pytest.mark.parametrize(
    ("case_id", "verdict"),
    [
        ("C-REG-17", Verdict.PASS),
        ("C-LOG-07", Verdict.PASS),
        ("C-FET-11", Verdict.SKIP),
    ],
)
def test_a_case_passes_or_is_skipped_if_a_snapshot_replaces_its_records(node, monkeypatch, case_id, verdict):
    delete_unread_records(node, monkeypatch)
    (case,) = (each for each in CASES if each.id == case_id)
    result = run_case([node], RELEASE, case)
    assert result.verdict is verdict, result.rows


def test_the_case_of_idle_heartbeats_is_skipped_if_a_snapshot_replaces_the_records_of_that_time(node, monkeypatch):
    read = MetadataLog.read

    async def read_after_next_snapshot(log):
        """Wait for a periodic NoOpRecord and its snapshot, since the heartbeats write no record."""
        await async_until(lambda: latest_snapshot(node).end_offset > log.end_offset, deadline_s=30)
        return await read(log)

    delete_unread_records(node, monkeypatch)
    monkeypatch.setattr(MetadataLog, "read", read_after_next_snapshot)
    (case,) = (each for each in CASES if each.id == "C-HB-14")
    result = run_case([node], RELEASE, case)
    assert (result.verdict, "snapshot" in result.reason) == (Verdict.SKIP, True)


@pytest.mark.parametrize("case_id", ["C-FET-02", "C-FET-10", "C-FET-11"])
@pytest.mark.parametrize(("log_start_offset", "verdict"), [(2**40, Verdict.SKIP), (0, Verdict.FAIL)])
def test_a_snapshot_id_in_place_of_records_fails_a_fetch_case_only_if_the_log_still_has_them(
    monkeypatch, case_id, log_start_offset, verdict
):
    async def fetch_with_snapshot_id(*arguments):
        partition = await quorum_requests.fetch(*arguments)
        partition.snapshot_id, partition.records = SnapshotId(2**40, 1), b""
        partition.log_start_offset = log_start_offset
        return partition

    monkeypatch.setattr(fetches, "fetch", fetch_with_snapshot_id)
    (case,) = (each for each in CASES if each.id == case_id)
    with pykraft.testing.controller(release=str(RELEASE)) as node:
        result = run_case([node], RELEASE, case)
    assert result.verdict is verdict, result.rows


async def test_the_leader_change_case_ignores_control_batches_from_before_a_snapshot(node, monkeypatch):
    target = await Controller.find(Settings([node.address], release=RELEASE))
    former_leader = LeaderChangeMessage(leader_id=target.quorum.leader_id + 1).encode(0)
    async with target.case():
        target.log.control_batches += iter_batches(batch([former_leader], flags=CONTROL_ATTRIBUTE, key=LEADER_CHANGE))
        delete_unread_records(node, monkeypatch)
        await leader_changes(target)
    assert target.log.control_batches == []
