"""What happens to a log during and after a compaction. tests/oracle/test_cleaner.py compares the results with Kafka."""

import pytest

from pykraft.broker.storage.compaction import compact, compact_now
from pykraft.broker.storage.log_validator import LogConfig
from pykraft.broker.storage.record_batch import stamped
from pykraft.broker.storage.replica_log import SimulatedLog, Storage
from pykraft.log.batch import read_header
from tests.clients.raw_records import batch

CONFIG = LogConfig(is_compacted=True)


def append(log, key, sequence=-1):
    producer = (-1, -1, -1) if sequence < 0 else (1, 0, sequence)
    log.append(stamped(batch(b"", key=key, producer=producer), log.end_offset, 0))


def log_of(keys, storage=None):
    log = SimulatedLog(storage or Storage())
    for key in keys.split():
        append(log, key.encode())
    log.high_watermark = log.end_offset
    return log


def offsets(log):
    return [each.offset for each in log.records()]


def test_appends_during_a_compaction_stay_and_the_freed_bytes_count():
    log = log_of("a a b", storage := Storage())
    for _ in compact_now(log, CONFIG, 0):
        append(log, b"b")
    assert offsets(log) == [1, 2, 3, 4]
    whole = log.read(0, log.end_offset, 10_000, has_one_batch=True)
    assert storage.used_bytes == log.size_bytes == len(whole) == log.readable_bytes(0, log.end_offset, 10_000)
    assert log.read(0, log.end_offset, 100, has_one_batch=True) == whole[:100]


@pytest.mark.parametrize(("change", "expected"), [("truncate", [0, 1]), ("delete_before", [2, 3])])
def test_a_compaction_gives_up_when_its_batches_go(change, expected):
    log = log_of("a a a a")
    log.split_segment(4)
    steps = compact(log, CONFIG, 4, 0)
    next(steps)
    getattr(log, change)(2)
    list(steps)
    assert offsets(log) == expected


def test_a_truncation_into_a_gap_ends_at_a_batch():
    log = log_of("a b b b")
    list(compact_now(log, CONFIG, 0))
    log.truncate(2)
    assert (offsets(log), log.end_offset, log.high_watermark) == ([0], 1, 1)
    append(log, b"a")
    log.high_watermark = 2
    list(compact_now(log, CONFIG, 0))
    assert offsets(log) == [1]


def test_a_truncation_remembers_the_sequence_of_a_batch_that_compaction_has_removed():
    log = log_of("")
    append(log, b"a", 0)
    append(log, b"b", 1)
    append(log, b"b")
    log.high_watermark = 3
    append(log, b"c", 2)
    list(compact_now(log, CONFIG, 0))
    log.truncate(3)
    assert offsets(log) == [0, 2]
    assert log.producers.check(read_header(batch(b"", producer=(1, 0, 2))), "t-0") is None
    assert log.producers.check(read_header(batch(b"", producer=(1, 0, 1))), "t-0").base_offset == 1
