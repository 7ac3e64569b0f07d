"""A replica's log reads like a plain list of its batches, and has Kafka's epochs, segments and retention."""

from random import Random

import pytest

from pykraft.broker.storage.committed import count_committed, last_committed_batch
from pykraft.broker.storage.compaction import due_offset
from pykraft.broker.storage.compression import Compression, compress
from pykraft.broker.storage.log_validator import LogConfig
from pykraft.broker.storage.record_batch import Marker, decode_records, encode_batch, encode_marker, stamped
from pykraft.broker.storage.replica_log import SimulatedLog, Storage
from pykraft.broker.storage.retention import retained_offset, retained_offset_by_batch
from pykraft.conformance.endpoint.generator.batches import batch_of, record
from pykraft.core.log.batch import read_header
from tests.broker.replicas import Host, batch, replica
from tests.support.profile import seeds
from tests.support.work import steps_of

SIZE = len(batch())


def log_of(*timestamps_ms, epochs=(), segment_bytes=2 * SIZE, segment_ms=10**9):
    """Return a log with one committed record for each of `timestamps_ms`. Its wall clock is fixed at 500 ms."""
    log = SimulatedLog(Storage(wall_time_ms=lambda: 500))
    log.segments.bytes_max, log.segments.span_ms = segment_bytes, segment_ms
    for offset, timestamp_ms in enumerate(timestamps_ms):
        log.append(batch(offset, epochs[offset] if epochs else 0, timestamp_ms=timestamp_ms))
    log.high_watermark = log.end_offset
    return log


def segments(log):
    return [(each.base_offset, each.size_bytes // SIZE, each.first_ms, each.latest_ms) for each in log.segments.all]


def test_a_search_by_time_does_not_read_the_earlier_batches_again():
    def cost(batches):
        log = log_of(*range(batches))
        assert log.find_max_timestamp().offset == batches - 1
        return steps_of(lambda: (log.find_timestamp(batches - 2), log.find_max_timestamp()))

    assert cost(200) == cost(20)


def test_a_count_and_the_last_batch_do_not_read_the_earlier_batches_again():
    def cost(batches):
        log = log_of(*range(batches))
        assert count_committed(log) == batches
        return steps_of(lambda: (count_committed(log, 3), last_committed_batch(log)))

    assert cost(200) == cost(20)


def test_a_count_after_compaction_forgets_the_earlier_sums():
    log = appended(log_of(), batch(0, 0, 1), batch(0, 0, 2), batch(0, 0, 3), batch(0, 0, 4))
    assert count_committed(log) == 10
    log.replace_before(3, [*log.batches(1, 3)], [3])
    assert count_committed(log) == 9


def check_reads(log, batches, rng):
    offset, end = sorted(rng.randint(log.start_offset, log.end_offset) for _ in range(2))
    wanted = [each for each in batches if offset < read_header(each).next_offset <= end]
    first = len(wanted[0]) if wanted else 1
    for limit in (first - 1, first, first + 1, 2 * first, 10**6):
        expected = b"".join(wanted)[: max(limit, first)]
        assert log.read(offset, end, limit, has_one_batch=True) == expected
        assert log.read(offset, end, limit, has_one_batch=False) == (expected if limit >= first else b"")
        assert log.readable_bytes(offset, end, limit) == len(expected)
    records = [one for each in batches for one in decode_records(each) if one.offset >= log.start_offset]
    assert (list(log.records()), log.size_bytes) == (records, sum(map(len, batches)))
    assert count_committed(log, offset) == sum(each.offset >= offset for each in records)
    assert last_committed_batch(log) == (batches[-1] if records else None)
    assert log.find_timestamp(5) == next((each for each in records if each.timestamp_ms >= 5), None)
    assert all(log.find_copy(each, read_header(each).next_offset) is each for each in batches)


@pytest.mark.parametrize("seed", seeds(3, nightly=100))
def test_reads_match_a_list_of_batches_after_appends_truncations_and_deletions(seed):
    rng, log, batches = Random(seed), log_of(), []
    for _ in range(80):
        offset, action = rng.randint(log.start_offset, log.end_offset), rng.random()
        if action < 0.75:
            batches.append(batch(log.end_offset, 0, rng.randint(1, 3), rng.randrange(10)))
            log.append(batches[-1])
            log.high_watermark = log.end_offset
        elif action < 0.87:
            log.truncate(offset)
            batches = [each for each in batches if read_header(each).next_offset <= offset]
            assert log.start_offset <= log.high_watermark == log.end_offset <= offset
        else:
            log.delete_before(offset)
            batches = [each for each in batches if read_header(each).next_offset > offset]
            assert log.start_offset == offset
        check_reads(log, batches, rng)


def test_a_leader_epochs_end_offset_is_the_start_offset_of_the_next_epoch():
    log = log_of(1, 1, 1, 1, epochs=[0, 0, 2, 4])
    ends = [(-1, -1), (0, 2), (0, 2), (2, 3), (2, 3), (4, 4), (-1, -1)]
    assert [log.end_of_epoch(each) for each in range(-1, 6)] == ends
    log.delete_before(1)
    assert [log.epoch_at(each) for each in range(4)] == [-1, 0, 2, 4]
    log.truncate(3)
    assert (log.last_epoch, log.end_of_epoch(2)) == (2, (2, 3))
    log.begin_epoch(5, 3), log.begin_epoch(7, 3)
    assert (log.last_epoch, log.end_of_epoch(5)) == (7, (2, 3)), "an epoch without records is replaced"
    log.restart_at(9)
    assert (log.last_epoch, log.size_bytes, log.segments.all) == (-1, 0, [])


def test_a_segment_rolls_at_segment_bytes_or_segment_ms():
    assert segments(log_of(5, 3, 0, 0, -1)) == [(0, 2, 5, 5), (2, 2, 0, 0), (4, 1, -1, 500)]
    assert segments(log_of(0, 10, 11, 21, segment_bytes=10**6, segment_ms=10)) == [(0, 2, 0, 10), (2, 2, 11, 21)]


def test_segment_boundaries_stay_correct_after_a_split_a_truncation_and_a_deletion():
    log = log_of(1, 2, 3, 4, 5, 6)
    log.split_segment(1), log.split_segment(2)
    log.segments.cleaned_offset = 4
    log.truncate(3)
    assert (segments(log), log.segments.cleaned_offset) == ([(0, 1, 1, 1), (1, 1, 2, 2), (2, 1, 3, 3)], 2)
    log.delete_before(2)
    assert segments(log) == [(2, 1, 3, 3)]


@pytest.mark.parametrize(
    ("retention_ms", "retention_bytes", "committed", "by_segment", "by_batch"),
    [
        (-1, -1, 5, 0, 0),
        (80, -1, 5, 0, 1),
        (79, -1, 5, 2, 2),
        (0, -1, 5, 5, 5),
        (0, -1, 3, 2, 3),
        (-1, 3 * SIZE + 1, 5, 0, 1),
        (-1, 3 * SIZE, 5, 2, 2),
        (-1, 0, 4, 4, 4),
    ],
)
def test_retention_deletes_whole_committed_segments(retention_ms, retention_bytes, committed, by_segment, by_batch):
    log, config = log_of(10, 20, 30, 40, 50), LogConfig(retention_ms=retention_ms, retention_bytes=retention_bytes)
    log.high_watermark = committed
    assert (retained_offset(log, config, 100), retained_offset_by_batch(log, config, 100)) == (by_segment, by_batch)


@pytest.mark.parametrize(
    ("cleaned", "committed", "configs", "due"),
    [
        (0, 5, {}, 4),
        (0, 3, {}, 2),
        (0, 1, {}, None),
        (2, 5, {}, None),
        (2, 5, {"min_dirty_ratio": 0.49}, 4),
        (2, 5, {"max_compaction_lag_ms": 70}, None),
        (2, 5, {"max_compaction_lag_ms": 69}, 4),
        (4, 5, {"max_compaction_lag_ms": 1}, None),
        (0, 5, {"min_compaction_lag_ms": 60}, 4),
        (0, 5, {"min_compaction_lag_ms": 61}, 2),
    ],
)
def test_a_compaction_is_due_for_closed_committed_segments_that_are_dirty_enough(cleaned, committed, configs, due):
    log = log_of(10, 20, 30, 40, 50)
    log.segments.cleaned_offset, log.high_watermark = cleaned, committed
    assert due_offset(log, LogConfig(**configs), 100) == due


def test_count_committed_can_start_at_an_offset_inside_a_batch():
    leader = replica(Host(), isr=(1,))
    for _ in range(2):
        leader.append(batch(count=3), needs_min_isr=True)
    assert [count_committed(leader.log, offset) for offset in range(8)] == [6, 5, 4, 3, 2, 1, 0, 0]


def appended(log, *batches):
    for each in batches:
        log.append(stamped(each, log.end_offset, 0))
    log.high_watermark = log.end_offset
    return log


def transactional(producer_id, count=1, value=b"v"):
    return encode_batch([(None, value)] * count, 1, (producer_id, 0))


def marker(producer_id, *, commits=False):
    return encode_marker(Marker(producer_id, 0, commits, 0), 1)


def test_count_committed_includes_only_committed_and_non_transactional_records():
    log = appended(
        log_of(),
        transactional(4),
        transactional(5, 2),
        marker(4),
        transactional(4, 2),
        batch(),
        marker(4, commits=True),
        transactional(4),
        marker(4),
        marker(5, commits=True),
        transactional(4),
        marker(4),
        transactional(6),
        batch(),
    )
    visible = [1, 2, 4, 5, 6]
    assert [count_committed(log, each) for each in range(16)] == [
        sum(at >= each for at in visible) for each in range(16)
    ]
    assert count_committed(log) == 5
    assert read_header(last_committed_batch(log)).base_offset == visible[-1]
    log.delete_before(2)
    assert count_committed(log) == 4


@pytest.mark.parametrize(("size", "producers"), [(0, [4]), (1, [4, 5]), (9999, [4, 5])])
def test_aborted_transactions_are_listed_up_to_one_index_interval_past_the_end_of_a_read(size, producers):
    overhead = len(transactional(4, value=bytes(4000))) - 4000
    first = transactional(4, value=bytes(4096 - overhead))
    log = appended(log_of(1), first, transactional(5), marker(4), marker(5))
    assert [each.producer_id for each in log.aborted_transactions(1, size)] == producers


def test_a_segment_without_timestamps_rolls_by_wall_time_and_calls_on_roll():
    times_ms, rolled = [500], []
    log = SimulatedLog(Storage(wall_time_ms=lambda: times_ms[-1]))
    log.segments.span_ms, log.segments.on_roll = 10, lambda: rolled.append(log.end_offset)
    for time_ms in (500, 510, 511, 521, 522):
        times_ms.append(time_ms)
        appended(log, batch(timestamp_ms=-1))
    assert (segments(log), rolled) == ([(0, 2, -1, 510), (2, 2, -1, 521), (4, 1, -1, 522)], [2, 4])


def test_splitting_a_segment_leaves_the_other_segments_unchanged():
    log = log_of(*range(1, 10), segment_bytes=3 * SIZE)
    for offset in (4, 8, 9):
        log.split_segment(offset)
    appended(log, batch(timestamp_ms=10))
    assert segments(log) == [(0, 3, 1, 3), (3, 1, 4, 4), (4, 2, 5, 6), (6, 2, 7, 8), (8, 1, 9, 9), (9, 1, 10, 10)]


@pytest.mark.parametrize(("ratio", "due"), [(0.33, 3), (0.34, None)])
def test_the_dirty_ratio_for_compaction_excludes_the_active_segment(ratio, due):
    log = log_of(1, 1, 1, 1, segment_bytes=SIZE)
    log.segments.cleaned_offset = 2
    assert due_offset(log, LogConfig(min_dirty_ratio=ratio), 100) == due


@pytest.mark.parametrize(
    ("times_ms", "due"), [([1], None), ([1, 99], 1), ([0, 1], None), ([-1, 1], None), ([99, 1, 99], 2)]
)
def test_max_compaction_lag_applies_only_to_closed_segments_with_a_timestamp(times_ms, due):
    config = LogConfig(min_dirty_ratio=1, max_compaction_lag_ms=50)
    assert due_offset(log_of(*times_ms, segment_bytes=SIZE), config, 100) == due


def test_deleting_records_keeps_the_leader_epochs_from_the_new_log_start_offset_on():
    log = log_of(1, 1, 1, 1, 1, epochs=[1, 2, 2, 3, 4])
    log.high_watermark = 2
    log.delete_before(4)
    assert (log.start_offset, [log.epoch_at(each) for each in range(5)]) == (2, [-1, -1, 2, 3, 4])
    assert [log.end_of_epoch(each) for each in range(4)] == [(0, 2), (1, 2), (2, 3), (3, 4)]


@pytest.mark.parametrize("attributes", [0, 0x01, 0x40])
def test_count_committed_includes_non_transactional_and_committed_records_but_not_aborted_ones(attributes):
    body = compress(Compression(attributes & 7), record(0, b"v"))
    plain = batch_of(body, 1, 1, attributes=attributes, producer=(4, 0, 0))
    assert count_committed(appended(log_of(), plain, transactional(4), plain, marker(4))) == 2
    assert (
        count_committed(appended(log_of(), transactional(4), marker(4, commits=True), transactional(4), marker(4))) == 1
    )


def test_find_copy_returns_only_an_equal_batch_at_the_same_offset():
    log = log_of(5)
    assert [log.find_copy(batch(timestamp_ms=each), 1) is not None for each in range(3, 8)] == [0, 0, 1, 0, 0]
    assert (log.find_copy(batch(timestamp_ms=5), 0), log_of().find_copy(batch(), 1)) == (None, None)


def test_reading_with_an_end_offset_below_the_start_offset_returns_nothing():
    log = log_of(1, 1, 1)
    assert (log.read(2, 1, 1, has_one_batch=True), log.readable_bytes(2, 1, 999)) == (b"", 0)


@pytest.mark.parametrize(
    ("epoch", "offset", "epochs"), [(9, 1, [1, 9, 9, 9]), (2, 3, [1, 1, 1, 2]), (3, 3, [1, 1, 3, 3])]
)
def test_a_new_leader_epoch_removes_entries_with_a_later_or_equal_epoch_or_start_offset(epoch, offset, epochs):
    log = log_of(1, 1, 1, epochs=[1, 1, 3])
    log.begin_epoch(epoch, offset)
    assert [log.epoch_at(each) for each in range(4)] == epochs


def test_the_end_offset_of_an_unknown_leader_epoch_is_that_of_the_closest_earlier_epoch():
    log = log_of(*[1] * 6, epochs=[0, 2, 4, 6, 8, 10])
    assert [log.end_of_epoch(each) for each in range(11)] == [(each - each % 2, each // 2 + 1) for each in range(11)]


def test_beginning_a_leader_epoch_again_replaces_its_start_offset():
    log = log_of(1, 1, 1, 1, epochs=[1, 3, 5, 7])
    log.begin_epoch(3, 4)
    assert [log.epoch_at(each) for each in range(5)] == [1, 1, 1, 1, 3]
    log.begin_epoch(9, 2)
    assert (log.end_of_epoch(3), log.last_epoch) == ((1, 2), 9)


def test_find_copy_does_not_match_a_shorter_or_longer_batch():
    log, stored = log_of(5), batch(timestamp_ms=5)
    assert [log.find_copy(each, 1) for each in (stored[:-1], stored, stored + b"!")] == [None, stored, None]
