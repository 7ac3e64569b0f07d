"""Tests rolling back a migration after the metadata log was recovered or snapshotted."""

import shutil
from functools import partial

import pytest
import trio

from pykraft.cli.main import main
from pykraft.protocol.record_frame import encode_record
from pykraft.server import snapshots
from pykraft.testing import controller, kafka_migration, simulated_brokers
from pykraft.toolkit.log.recovery import repairs
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.toolkit.migration.orchestrator.actions import state_versions
from pykraft.toolkit.migration.progress.status_facts import status_facts
from tests.client.live_readers import set_quota, until

pytestmark = pytest.mark.integration


@pytest.mark.parametrize("epoch_step", [0, 3000], ids=["with the usual step", "with a large step"])
def test_a_rollback_needs_many_znode_writes_only_if_log_recovery_greatly_raised_partition_epochs(
    epoch_step, tmp_path, monkeypatch, caplog
):
    built, reported_at, set_data = [], [], state_versions.SetData

    def with_step(record, version):
        if hasattr(record, "partition_epoch"):
            record.partition_epoch += epoch_step
        return encode_record(record, version)

    def note(record):
        reported_at.extend([len(built)] * ("writes are left" in record.getMessage()))

    monkeypatch.setattr(repairs, "encode_record", with_step)
    monkeypatch.setattr(state_versions, "SetData", lambda *fields: built.append(1) or set_data(*fields))
    caplog.set_level("INFO", "pykraft.testing.migration")
    monkeypatch.setattr(caplog.handler, "emit", note)
    with kafka_migration(simulated=True, topics={"orders": 2}) as m:
        m.advance("dual-write")
        data = m.controller.data_directory
        for each in m.brokers:
            each.stop()
        m.controller.kill()
        unchecked = "--unchecked-broker=1", "--unchecked-broker=2"
        assert main(["log", "recover", str(data), "--to", str(tmp_path / "new"), *unchecked]) == 0
        shutil.rmtree(data)
        shutil.copytree(tmp_path / "new", data)
        m.controller.start()
        for each in m.brokers:
            each.start(wait=False)
        m.advance("dual-write")
        m.rollback()
    assert epoch_step <= len(built) < 2 * epoch_step + 100  # The controller raises the versions a part of the way.
    assert [each < state_versions.WRITES_PER_MULTI_MAX + 100 for each in reported_at[:1]] == [True] * bool(epoch_step)


@pytest.mark.parametrize("has_beginning", [True, False])
def test_a_broker_disk_formatted_for_kraft_is_detected_if_the_log_before_the_snapshot_is_retained(
    has_beginning, monkeypatch
):
    monkeypatch.setattr(snapshots, "CLEAN_INTERVAL_MS", 20)
    retention = {} if has_beginning else {"metadata_max_retention_bytes": 4000}
    with controller(metadata_log_max_record_bytes_between_snapshots=100, **retention) as c, simulated_brokers(c, [2]):
        registered, later = c.read(lambda image: image.offset), set()

        def has_later_snapshot():
            set_quota([c.address], f"user-{c.read(lambda image: image.offset)}")
            ends = [int(each.name[:20]) for each in c.data_directory.glob("*/*.checkpoint")]
            later.update(each for each in ends if each > registered + 1)
            return later and (has_beginning or min(later) not in ends)

        def is_snapshot_served():  # Its file exists before the controller serves it.
            return trio.run(status_facts, LeadersLog([c.address]), None).maybe_formatted

        until(has_later_snapshot, "a snapshot")
        until(is_snapshot_served, "a fetch that begins with the snapshot")
        log = LeadersLog([c.address])
        before, after = (trio.run(partial(status_facts, log, None, with_history=each)) for each in (False, True))
    assert before.maybe_formatted == [2]
    assert ([*after.formatted], after.maybe_formatted) == (([2], []) if has_beginning else ([], [2]))
