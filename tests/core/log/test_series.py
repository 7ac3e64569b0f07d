"""Tests the fast paths that read many consecutive NoOpRecord batches or small batches at once.

They must stop exactly at the first incompatible batch.
"""

import pytest
from crc32c import crc32c

from pykraft.core.log import joined, segment
from pykraft.core.log.batch import decode_batch
from pykraft.core.log.no_ops import run_length, run_rows
from tests.core.log.samples import NO_OP, batch

HOUR_MS = 3_600_000


def change(size=5):
    return b"\x01\x05".ljust(size, b"v")


def series(values, times_ms=None, first=7):
    return [batch(first + at, [each], at_ms=times_ms[at] if times_ms else 10 + at) for at, each in enumerate(values)]


def test_merging_consecutive_small_batches_preserves_each_batchs_value_timestamp_and_position():
    values, before = [change(4), NO_OP, change(127), change(60)], batch(6)
    batches = series(values)
    data = before + b"".join(batches) + batch(11, [change(128)])
    found, starts = joined.join(data, len(before)), [sum(map(len, batches[:at])) for at in range(4)]
    first = decode_batch(batches[0]).header
    whole = first._replace(
        batch_length=sum(map(len, batches)) - 12, last_offset_delta=3, max_timestamp_ms=13, record_count=4
    )
    assert (found, found.times, joined.batch_of(data, 0, found, 0).values) == (whole, [10, 11, 12, 13], values)
    assert [found.distance(7 + at) for at in range(4)] == starts
    assert list(found.parts(1000)) == [
        (1000 + at, decode_batch(each)) for at, each in zip(starts, batches, strict=True)
    ]


@pytest.mark.parametrize(
    "other",
    [
        batch(9, [change()]),
        batch(11, [change()]),
        batch(10, [change()], epoch=0),
        batch(10, [change()], epoch=2),
        batch(10, [change()], at_ms=11),
        batch(10, [b"\x01\x04vvv"]),
        batch(10, [b"\x01\x06vvv"]),
        batch(10, [b"\x01\x15\0\0"]),
        batch(10, [change()] * 2),
        batch(10, [change()])[:-1],
        b"",
    ],
    ids=lambda _: "",
)
def test_merging_consecutive_batches_stops_at_an_incompatible_batch(other):
    batches = series([change()] * 3)
    assert joined.join(b"".join(batches) + other, 0).record_count == 3
    assert joined.join(b"".join(batches) + other, len(batches[0])) is None


@pytest.mark.parametrize(("no_ops", "count"), [(23, 26), (24, 3)])
def test_merging_batches_stops_before_a_sequence_of_24_no_op_batches(no_ops, count):
    batches = series([change()] * 3 + [NO_OP] * no_ops, [5] * 27)
    assert joined.join(b"".join(batches), 0).record_count == count
    assert (joined.join(b"".join(batches[3:]), 0) is None) == (no_ops == 24)


@pytest.mark.parametrize(
    ("times_ms", "count"),
    [
        ([1, 2], 0),
        ([1, 1, 1], 3),
        ([1, 2, 1, 3], 0),
        ([2, 1, 3, 4], 0),
        ([1, 2, 2, 1, 3], 3),
        ([5 * HOUR_MS, 5 * HOUR_MS + 1, 6 * HOUR_MS - 1, 6 * HOUR_MS], 3),
        ([HOUR_MS - 2, HOUR_MS - 1, HOUR_MS], 0),
        (range(600), 512),
    ],
)
def test_run_length_counts_3_to_512_consecutive_no_op_batches_in_time_order_within_one_hour(times_ms, count):
    before, run = batch(6, [bytes(5000)]), b"".join(series([NO_OP] * len(times_ms), times_ms))
    assert run_length(before + run, len(before)) == count
    assert [(offset, time_ms) for offset, _, time_ms in run_rows(run)] == list(enumerate(times_ms, 7))


def test_the_no_op_fast_path_stops_before_a_corrupt_or_truncated_batch():
    run = b"".join(series([NO_OP] * 7))
    for at in range(4 * 72, 5 * 72):
        for bit in (0x01, 0x80):
            assert run_length(run[:at] + bytes([run[at] ^ bit]) + run[at + 1 :], 0) == run_length(run[:at], 0) == 4


@pytest.mark.parametrize("chunk_bytes", [61, 73, 200, 400, 10_000])
def test_scanning_a_segment_covers_each_offset_once_for_any_read_chunk_size(tmp_path, monkeypatch, chunk_bytes):
    monkeypatch.setattr(segment, "READ_CHUNK_BYTES", chunk_bytes)
    batches = series([change()] * 4 + [NO_OP] * 30 + [change(200), change(), change(), change()], first=0)
    (tmp_path / "log").write_bytes(data := b"".join(batches))
    with (tmp_path / "log").open("rb") as file:
        found = list(segment.read_chunks(file.fileno(), 0, len(data), skip_no_ops=True, joined=True))
    offsets = [
        at for _, _, header, _, skipped in found for at in range(header.base_offset - skipped, header.next_offset)
    ]
    assert offsets == list(range(38))
    assert all(position == sum(map(len, batches[: header.base_offset])) for _, _, header, position, _ in found)
    assert len(found) == 5 or chunk_bytes < len(data)


def test_the_no_op_fast_path_rejects_batches_that_all_have_the_same_crc_bit_flipped():
    for bit in (1 << each for each in range(8)):
        run = b"".join(each[:20] + bytes([each[20] ^ bit]) + each[21:] for each in series([NO_OP] * 4))
        assert run_length(run, 0) == 0


@pytest.mark.parametrize(("left", "count"), [(5, 5), (4, 4), (3, 3)])
def test_the_no_op_fast_path_stops_before_the_offset_overflows_int64(left, count):
    assert run_length(b"".join(series([NO_OP] * min(5, left + 1), first=2**63 - 1 - left)), 0) == count


def test_merging_consecutive_batches_stops_after_1024_batches():
    data = b"".join(series([change()] * 1030, range(10**12, 10**12 + 1030), first=10**10 + 999))
    assert joined.join(data, 0).record_count == 1024


def test_merging_consecutive_batches_stops_at_a_batch_with_an_altered_framing_byte():
    batches = series([change()] * 4, [10**12] * 4)
    for at in set(range(len(batches[3]))) - {69, 70, 71}:  # The fields of the change may have any value.
        for value in {(batches[3][at] + each) % 256 for each in (-1, 1)}:
            other = bytearray(batches[3])
            other[at] = value
            if at >= 21:
                other[17:21] = crc32c(bytes(other[21:])).to_bytes(4)
            assert joined.join(b"".join(batches[:3]) + other, 0).record_count == 3, at


@pytest.mark.parametrize("position", [0, 1, 12, 16, 28, 77, 255, 1000])
def test_consecutive_partition_change_or_no_op_batches_are_detected_at_any_buffer_position(position):
    changes, run = (b"".join(series([each] * 5)) for each in (change(), NO_OP))
    found = joined.join(bytes(position) + changes + run[:71], position)
    assert (found.record_count, found.size, len(list(found.parts(0)))) == (5, len(changes), 5)
    assert [run_length(bytes(position) + run[:end], position) for end in (None, -1, -60, -72)] == [5, 4, 4, 4]
