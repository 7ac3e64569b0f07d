"""Tests opening a log at a time before its first batch's timestamp, or at an offset before its newest snapshot."""

import pytest

from pykraft import open_log
from pykraft.testing import replay
from pykraft.toolkit.log.errors import NotALogError, PointError
from pykraft.toolkit.log.files.reader import time_text
from tests.toolkit.log.logs import NOON_MS, Log, topic


def test_a_lookup_by_time_finds_a_change_whose_timestamp_precedes_the_first_batch(tmp_path):
    written = Log(tmp_path, brokers=[1])
    written.time_ms = NOON_MS - 1005
    written.add(*topic("early", [1]))
    offset = written.offset
    written.add(*topic("late", [1]))
    log, point = open_log(tmp_path), time_text(NOON_MS - 5)
    assert log.image(point).offset == offset
    assert list(log.history(until=point)) == list(log.history(until=offset))
    with pytest.raises(NotALogError, match="nothing that early"):
        log.image(time_text(NOON_MS - 6))


@pytest.mark.integration
def test_each_snapshot_of_a_log_without_segments_can_be_opened_by_offset(tmp_path):
    written, offsets, snapshots = Log(tmp_path), [], {}
    for name in "old", "new":
        offsets.append(written.add(*topic(name, [1])))
        written.compact()
        snapshots |= {path: path.read_bytes() for path in tmp_path.iterdir()}
    for path, content in snapshots.items():
        path.write_bytes(content)
    log, (older, newer) = open_log(tmp_path), offsets
    assert list(log.image(older).topics_by_name) == ["old"]
    with pytest.raises(NotALogError, match=f"{older}, {newer}"):
        log.image(older + 1)
    for point in {"start": older}, {"until": older}:
        with replay(log, **point) as r:
            assert (r.offset, r.last_offset) == (older, older)
    with pytest.raises(PointError, match="only snapshots"), replay(log, start=older, until=newer):
        pass
