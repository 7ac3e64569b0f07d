"""Following a directory while a node appends, rolls, truncates and deletes segments."""

import os

import pytest

import pykraft
from pykraft.core.log.checkpoint import CheckpointWriter
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.core.log.segment import segment_name
from pykraft.toolkit.log.errors import DamagedLogError
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.timeline.follow import follow
from pykraft.toolkit.log.timeline.history import Selection
from pykraft.toolkit.log.timeline.points import Window
from tests.toolkit.log.logs import Log, config

BROKER = 4


class StopError(Exception):
    pass


def setting(value):
    return config(BROKER, "", "log.retention.ms", str(value))


def followed(log, *actions):
    """Follow the log from its end, and call the next of `actions` whenever there is nothing new to read.

    Return (offset, new value or else kind) for each change seen.
    """
    found, left = [], iter(actions)

    def wait(place):
        if (action := next(left, None)) is None:
            raise StopError
        action()

    changes = follow(pykraft.open_log(log.path).reader, Selection(), Window(first=log.offset + 1), wait)
    with pytest.raises(StopError):
        found.extend((each.offset, each.new or each.kind) for each in changes)
    return found


@pytest.fixture
def log(tmp_path):
    made = Log(tmp_path)
    made.add(setting(0))
    return made


@pytest.fixture
def segment(log):
    return log.path / segment_name(0)


def appended_elsewhere(log, segment, *records):
    """Append `records` to the log as one batch, then cut that batch off the segment file and return its bytes."""
    size = segment.stat().st_size
    log.add(*records)
    data = segment.read_bytes()[size:]
    os.truncate(segment, size)
    return data


def test_follow_yields_a_partly_written_batch_only_once_it_is_complete(log, segment):
    pending = []

    def begin():
        pending.append(appended_elsewhere(log, segment, setting(1)))
        segment.write_bytes(segment.read_bytes() + pending[0][:70])

    def finish():
        segment.write_bytes(segment.read_bytes() + pending[0][70:])

    assert followed(log, begin, finish, lambda: log.idle(5), lambda: log.add(setting(2))) == [(4, "1"), (10, "2")]


def test_follow_moves_to_the_next_segment_after_the_current_one_is_deleted(log, segment):
    def roll():
        (log.path / segment_name(4)).write_bytes(appended_elsewhere(log, segment, setting(1)))
        segment.unlink()

    assert followed(log, roll) == [(4, "1")]


@pytest.mark.parametrize("replacements", [0, 2, 3], ids=["shorter", "same size", "longer"])
def test_follow_reports_a_truncation_and_then_yields_the_new_records(replacements, log, segment):
    sizes = []

    def append():
        for value in (1, 2, 3):
            log.add(setting(value))
            sizes.append(segment.stat().st_size)

    def truncate():
        os.truncate(segment, sizes[0])
        log.offset, log.epoch = 4, 2
        for number in range(replacements):
            log.add(setting(7 + number))

    later = [(5 + number, str(7 + number)) for number in range(replacements)]
    assert followed(log, append, truncate) == [(4, "1"), (5, "2"), (6, "3"), (5, "truncation"), *later]


def test_following_a_log_reports_a_gap_if_a_snapshot_replaces_unread_records(log, segment):
    def install_snapshot():
        CheckpointWriter(log.path, OffsetAndEpoch(50, 1), last_contained_timestamp_ms=1, timestamp_ms=1).finish()
        log.offset = 49
        (log.path / segment_name(50)).write_bytes(appended_elsewhere(log, segment, setting(1)))
        segment.unlink()

    assert followed(log, install_snapshot) == [(50, "gap"), (50, "1")]


def test_following_a_log_raises_at_a_corrupt_batch(log, segment):
    def damage():
        size = segment.stat().st_size
        log.add(setting(1))
        log.add(setting(2))
        data = bytearray(segment.read_bytes())
        data[size + 70] ^= 1
        segment.write_bytes(data)

    with pytest.raises(DamagedLogError):
        followed(log, damage)


def test_following_goes_on_while_the_node_deletes_one_listed_segment_after_another(log, monkeypatch):
    for value in 1, 2, 3:
        log.roll()
        log.add(setting(value))
    log.snapshot()
    doomed, reopened = sorted(log.path.glob("*.log"))[:-1], StoredLog.reopened

    def list_and_delete(self):
        listed = reopened(self)
        if doomed:
            doomed.pop(0).unlink()
        return listed

    def go_on():
        log.add(setting(4))
        monkeypatch.setattr(StoredLog, "reopened", list_and_delete)

    assert followed(log, go_on) == [(log.offset, "4")]
