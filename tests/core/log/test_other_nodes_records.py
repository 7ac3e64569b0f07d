"""A follower whose log differs from the leader's truncates it, or replaces it with the leader's snapshot."""

from pathlib import Path

import pytest

from pykraft.core.log.checkpoint import checkpoint_name
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.core.log.errors import OffsetOutOfRangeError
from pykraft.core.log.metadata_log import LogConfig, MetadataLog
from tests.core.log.samples import NO_OP, TIMESTAMP_MS, batch, write_checkpoint

WEEK_MS = 7 * 24 * 3_600_000
OLD_AND_NEW = LogConfig(segment_ms=WEEK_MS)


def fill(log: MetadataLog) -> None:
    """Append offsets 0 to 11 in batches of two. Epochs 1, 2 and 3 each start a segment, at offsets 0, 4 and 8."""
    for base_offset in range(0, 12, 2):
        epoch = base_offset // 4 + 1
        log.append([batch(base_offset, [NO_OP, NO_OP], epoch=epoch, at_ms=TIMESTAMP_MS + epoch * 2 * WEEK_MS)])


@pytest.mark.parametrize("end_offset", range(13))
def test_a_truncated_log_accepts_appends_and_reopens_intact(tmp_path: Path, end_offset: int) -> None:
    with MetadataLog.open(tmp_path, OLD_AND_NEW) as log:
        fill(log)
        cut = log.truncate(end_offset)
        assert cut == log.end_offset == end_offset // 2 * 2
        log.append([batch(cut, [b"other"], epoch=4)])
        before = [(each.header.base_offset, each.values) for each in log.iter_batches()]
        epochs = log.epochs
    with MetadataLog.open(tmp_path) as log:
        assert log.recovery.torn_tail is None
        assert [(each.header.base_offset, each.values) for each in log.iter_batches()] == before
        assert before[-1] == (cut, [b"other"])
        assert log.epochs == epochs == [(each, at) for each, at in ((1, 0), (2, 4), (3, 8)) if at < cut] + [(4, cut)]


def test_truncating_beyond_the_end_offset_is_rejected(tmp_path: Path) -> None:
    with MetadataLog.open(tmp_path) as log:
        fill(log)
        with pytest.raises(OffsetOutOfRangeError):
            log.truncate(13)


def snapshot_of_another_node(folder: Path) -> tuple[OffsetAndEpoch, bytes]:
    folder.mkdir()
    snapshot = OffsetAndEpoch(50, 7)
    return snapshot, write_checkpoint(folder, *snapshot).read_bytes()


def test_receiving_the_leaders_snapshot_restarts_the_log_at_its_offset(tmp_path: Path) -> None:
    snapshot, content = snapshot_of_another_node(tmp_path / "other")
    with MetadataLog.open(tmp_path / "own") as log:
        fill(log)
        for position in range(0, len(content), 100):
            assert log.end_offset == 12
            piece = content[position : position + 100]
            log.receive_snapshot(snapshot, position, piece, is_last=position + 100 >= len(content))
        assert (log.start_offset, log.end_offset, log.last_epoch, log.snapshots) == (50, 50, 7, [snapshot])
        log.append([batch(50, epoch=8)])
    with MetadataLog.open(tmp_path / "own") as log:
        assert (log.start_offset, log.end_offset, log.snapshots) == (50, 51, [snapshot])


def test_a_corrupt_snapshot_received_from_another_node_is_discarded(tmp_path: Path) -> None:
    snapshot, content = snapshot_of_another_node(tmp_path / "other")
    with MetadataLog.open(tmp_path / "own") as log:
        fill(log)
        damaged = content[:-5] + bytes([content[-5] ^ 1]) + content[-4:]
        assert log.receive_snapshot(snapshot, 0, damaged, is_last=True) == 12
        assert not log.snapshots
        assert not list(log.directory.glob(f"*{checkpoint_name(snapshot)[:20]}*"))
