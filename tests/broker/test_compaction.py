"""What happens to a log during and after a compaction.

tests/with_kafka/oracle/test_cleaner.py compares the results with Kafka.
"""

import pytest

from pykraft.broker.storage.compaction import compact, compact_now
from pykraft.broker.storage.compression import Compression, compress
from pykraft.broker.storage.log_validator import LogConfig
from pykraft.broker.storage.record_batch import Marker, encode_batch, encode_marker, stamped
from pykraft.broker.storage.replica_log import SimulatedLog, Storage
from pykraft.conformance.endpoint.generator.batches import batch_of, record
from pykraft.core.log.batch import read_header
from tests.client_libraries.raw_records import batch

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


def test_a_compaction_keeps_concurrent_appends_and_updates_the_log_size():
    log = log_of("a a b", storage := Storage())
    for _ in compact_now(log, CONFIG, 0):
        append(log, b"b")
    assert offsets(log) == [1, 2, 3, 4]
    whole = log.read(0, log.end_offset, 10_000, has_one_batch=True)
    assert storage.used_bytes == log.size_bytes == len(whole) == log.readable_bytes(0, log.end_offset, 10_000)
    assert log.read(0, log.end_offset, 100, has_one_batch=True) == whole[:100]


@pytest.mark.parametrize(("change", "expected"), [("truncate", [0, 1]), ("delete_before", [2, 3])])
def test_a_compaction_is_aborted_when_its_batches_are_truncated_or_deleted(change, expected):
    log = log_of("a a a a")
    log.split_segment(4)
    steps = compact(log, CONFIG, 4, 0)
    next(steps)
    getattr(log, change)(2)
    list(steps)
    assert offsets(log) == expected


def test_truncating_into_a_compacted_gap_moves_the_end_offset_back_to_the_previous_batch():
    log = log_of("a b b b")
    list(compact_now(log, CONFIG, 0))
    log.truncate(2)
    assert (offsets(log), log.end_offset, log.high_watermark) == ([0], 1, 1)
    append(log, b"a")
    log.high_watermark = 2
    list(compact_now(log, CONFIG, 0))
    assert offsets(log) == [1]


def test_duplicate_detection_for_a_compacted_batch_survives_a_truncation():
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


def compacted(log, now_ms, *batches, **configs):
    """Append `batches`, compact the log, and return (base offset, record count) for each remaining batch."""
    for each in batches:
        log.append(stamped(each, log.end_offset, 0))
    log.high_watermark = log.end_offset
    list(compact_now(log, CONFIG._replace(delete_retention_ms=10, **configs), now_ms))
    return [(each.base_offset, each.record_count) for each in log.headers(0, log.end_offset)]


def keyed(key, value=b"v", producer=None, timestamp_ms=1):
    return encode_batch([(key, value)], timestamp_ms, producer)


def test_a_tombstone_stays_for_delete_retention_ms_after_its_first_compaction():
    log = log_of("a b")
    assert compacted(log, 100, keyed(b"a", None)) == compacted(log, 109) == [(1, 1), (2, 1)]
    assert compacted(log, 110) == [(1, 1), (2, 0)], "the last batch stays, or no reader would reach the end"
    assert compacted(log, 111, keyed(b"c")) == [(1, 1), (3, 1)]


def test_a_record_within_min_compaction_lag_is_kept_and_replaces_no_older_record():
    batches = [keyed(b"a", timestamp_ms=each) for each in (98, 99, 100, 100)]
    assert compacted(log_of(""), 100, *batches, min_compaction_lag_ms=1) == [(1, 1), (2, 1), (3, 1)]


@pytest.mark.parametrize(("commits", "kept"), [(True, [(1, 1), (2, 1)]), (False, [(0, 1), (1, 0), (2, 1)])])
def test_a_transactional_record_replaces_an_older_one_in_compaction_only_if_committed(commits, kept):
    log = log_of("a")
    assert compacted(log, 100, keyed(b"a", producer=(4, 0))) == [(0, 1), (1, 1)]
    assert compacted(log, 100, encode_marker(Marker(4, 0, commits, 0), 1)) == compacted(log, 999) == kept


def test_compaction_removes_expired_markers_but_leaves_an_empty_batch_for_a_producers_last_marker():
    log, markers = log_of(""), [encode_marker(Marker(4, epoch, False, 0), 1) for epoch in (0, 1)]
    assert compacted(log, 100, keyed(b"a", producer=(4, 0)), *markers, keyed(b"b")) == [(1, 1), (2, 1), (3, 1)]
    assert compacted(log, 200) == compacted(log, 209) == [(1, 1), (2, 0), (3, 1)]
    assert (compacted(log, 211), list(log.aborted_transactions(0, 1000))) == ([(2, 0), (3, 1)], [])


@pytest.mark.parametrize("now_ms", [0, 1064, 2**62])
def test_the_records_left_in_a_compacted_batch_keep_their_offsets_and_timestamps(now_ms):
    fields = (b"1", b"a", 900), (b"x" * 200, b"b", 64), (None, b"c", -65), (b"2", b"a", 0), (b"no key", None, 0)
    log = log_of("")
    log.append(batch_of(b"".join(record(offset, *each) for offset, each in enumerate(fields)), 5, 1000))
    before = list(log.records())
    assert (compacted(log, now_ms), list(log.records())) == ([(0, 3)], before[1:4])
    assert log.find_max_timestamp() == before[1]


def test_compacted_segments_are_merged_up_to_segment_bytes():
    log, size = log_of(""), len(keyed(b"0"))
    log.segments.bytes_max, log.segments.span_ms = 2 * size, 0
    compacted(log, 100, *(keyed(b"%d" % (each % 4), timestamp_ms=each) for each in range(5)))
    merged = [(each.base_offset, each.size_bytes) for each in log.segments.all]
    assert merged == [(0, size), (2, 2 * size), (4, size), (5, 0)]


@pytest.mark.parametrize("codec", Compression)
def test_a_compacted_batch_keeps_its_compression_codec_unless_it_becomes_empty(codec):
    log, body = log_of(""), compress(codec, record(0, b"v", b"a") + record(1, None, b"a", 5))
    compacted(log, 100, batch_of(body, 2, 50, attributes=codec))
    [header] = log.headers(0, 2)
    assert (header.attributes, header.base_timestamp_ms, list(log.records())) == (
        codec | 0x40,
        110,
        [(1, 55, b"a", None)],
    )
    compacted(log, 110)
    [header] = log.headers(0, 2)
    assert (header.attributes, header.base_timestamp_ms, header.size, header.next_offset) == (0, -1, 61, 2)


@pytest.mark.parametrize(("now_ms", "attributes"), [(2**63 - 11, 0x40), (2**63 - 10, 0)])
def test_compaction_omits_a_delete_horizon_that_would_overflow_its_field(now_ms, attributes):
    compacted(log := log_of(""), now_ms, keyed(b"a", None))
    assert [each.attributes for each in log.headers(0, 1)] == [attributes]


def test_a_cleaned_batch_is_encoded_as_a_producer_would_encode_its_records():
    deltas_ms = [0, -1, 63, 64, -64, -65, 8191, 8192, -8193, 2**40, -(2**40), 2**62, -(2**62)]
    kept = b"".join(record(at, bytes(at * 9), b"%d" % at, each) for at, each in enumerate(deltas_ms, 1))
    compacted(log := log_of(""), 0, batch_of(record(0, b"v", b"1") + kept, len(deltas_ms) + 1, 7))
    assert next(log.batches(0, log.end_offset))[61:] == kept


@pytest.mark.parametrize(("count", "steps"), [(1, 2), (4, 2), (5, 4), (8, 4), (9, 6)])
def test_compaction_yields_after_each_16_kib_that_it_scans_or_rewrites(count, steps):
    log, overhead = log_of(""), len(keyed(b"a", bytes(4000))) - 4000
    for offset in range(count):
        log.append(stamped(keyed(b"a", bytes(4096 - overhead)), offset, 0))
    log.high_watermark = count
    assert (len(list(compact_now(log, CONFIG, 0))), offsets(log)) == (steps, [count - 1])


def test_replicas_share_the_batches_that_compaction_has_rebuilt():
    logs = [log_of(""), log_of("")]
    for log in logs:
        log.append(stamped(encode_batch([(b"a", b"1"), (b"a", b"2")], 1), 0, 0))
        log.high_watermark = 2
        list(compact_now(log, CONFIG, 0, logs))
    assert next(logs[0].batches(0, 2)) is next(logs[1].batches(0, 2))


def test_compaction_removes_only_the_aborted_transactions_of_a_producer():
    batches = []
    for key, commits in (b"a", True), (b"b", False), (b"c", True), (b"d", False), (b"e", True):
        batches += keyed(key, producer=(4, 0)), encode_marker(Marker(4, 0, commits, 0), 1)
    assert [offset for offset, _ in compacted(log_of(""), 100, *batches)] == [0, 1, 3, 4, 5, 7, 8, 9]


def test_compact_now_starts_over_after_a_concurrent_deletion():
    log = log_of("a a a a")
    steps = compact_now(log, CONFIG, 0)
    next(steps)
    log.delete_before(1)
    list(steps)
    assert offsets(log) == [3]


def test_an_empty_log_is_not_compacted():
    log = log_of("a")
    log.delete_before(1)
    version = log.segments.version
    assert (list(compact_now(log, CONFIG, 0)), log.segments.version) == ([], version)


def test_the_log_size_stays_correct_through_several_compactions_and_a_truncation():
    log = log_of("a b c d e a b c d e a", storage := Storage())
    for key in (b"b", b"a long key", b"c"):
        compacted(log, 0, keyed(key))
        assert log.size_bytes == storage.used_bytes == sum(map(len, log.batches(0, log.end_offset)))
    log.truncate(11)
    assert log.size_bytes == log.readable_bytes(0, 11, 9999) == sum(map(len, log.batches(0, 11)))


@pytest.mark.parametrize("attributes", [0, 0x01, 0x08])
def test_compaction_keeps_a_non_transactional_batch_inside_an_aborted_transaction(attributes):
    body = compress(Compression(attributes & 7), record(0, b"v", b"plain"))
    plain = batch_of(body, 1, 1, attributes=attributes, producer=(4, 0, 1))
    log, abort = log_of(""), encode_marker(Marker(4, 0, False, 0), 1)
    compacted(log, 100, keyed(b"a", producer=(4, 0)), plain, abort, keyed(b"b"))
    assert [compacted(log, each) for each in (200, 300)][-1] == [(1, 1), (3, 1)]


@pytest.mark.parametrize(("size", "steps"), [(16 * 1024 - 1, 2), (16 * 1024, 4)])
def test_a_compaction_step_ends_exactly_at_16_kib(size, steps):
    log, overhead = log_of(""), len(keyed(b"a", bytes(16_000))) - 16_000
    log.append(stamped(keyed(b"a", bytes(size - overhead)), 0, 0))
    append(log, b"a")
    log.high_watermark = 2
    assert len(list(compact_now(log, CONFIG, 0))) == steps


@pytest.mark.parametrize(("spare", "bases"), [(0, [0, 2]), (-1, [0, 1, 2])])
def test_two_segments_are_merged_only_if_the_sum_of_their_sizes_fits(spare, bases):
    log = log_of("")
    log.segments.bytes_max, log.segments.span_ms = 2 * len(keyed(b"a")) + spare, 0
    compacted(log, 100, keyed(b"a", timestamp_ms=1), keyed(b"b", timestamp_ms=2))
    assert [each.base_offset for each in log.segments.all] == bases
