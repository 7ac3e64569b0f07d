"""Corruption errors report the file position and the offending values, so that an operator can check them."""

import os
import struct

import pytest
from crc32c import crc32c

from pykraft.conformance.endpoint.generator.batches import batch_of, record, sized, varint
from pykraft.core.log import recovery, segment
from pykraft.core.log.batch import (
    ControlRecordType,
    decode_batch,
    encode_control_batch,
    first_bad_batch,
    iter_batches,
    iter_headers,
    read_header,
    whole_batches,
)
from pykraft.core.log.checkpoint import last_contained_timestamp_ms, read_checkpoint, verify_checkpoint
from pykraft.core.log.errors import CorruptBatchError, CorruptLogError
from pykraft.core.log.metadata_log import MetadataLog
from tests.core.log.samples import batch, numbers_in

pytestmark = pytest.mark.usefixtures("no_waiting_for_the_disk")

CONTROL, KEY = 0x20, b"\0\0\0\2"
LARGE = batch(8, [b"v" * 700])
before_it = pytest.mark.parametrize("before", [b"", batch(7, [b"abc"]), batch(7, [bytes(999)])], ids=len)


def failure(read, *arguments, kind=CorruptBatchError):
    with pytest.raises(kind) as caught:
        list(read(*arguments) or ())
    return caught.value.position, caught.value.offset, numbers_in(caught.value.reason)


def framed(body, count=1, attributes=0):
    """Return a record batch at offset 8 that has a valid header and the raw bytes `body` as its records."""
    data = bytearray(batch_of(body, count, 0, attributes=attributes, base_offset=8))
    struct.pack_into(">i", data, 12, 1)
    return bytes(data)


@before_it
@pytest.mark.parametrize("left", [1, 45, 60, 61, 333, len(LARGE) - 1])
def test_a_truncated_batch_is_reported_with_its_position_and_sizes(tmp_path, before, left):
    data, place = before + LARGE[:left], (len(before), 8 if left >= 61 else None)
    for read in (iter_batches, iter_headers):
        assert failure(read, data) == (*place, [len(LARGE), left] if left >= 61 else [left])
    (tmp_path / "log").write_bytes(data)
    assert failure(segment.iter_file, tmp_path / "log") == (*place, [len(LARGE) if left >= 61 else 61, left])


@before_it
@pytest.mark.parametrize("chunk_bytes", [140, 10_000])
def test_an_invalid_header_is_reported_at_its_file_position_for_any_chunk_size(
    tmp_path, monkeypatch, before, chunk_bytes
):
    monkeypatch.setattr(segment, "READ_CHUNK_BYTES", chunk_bytes)
    good = before + batch(0) * 3
    (tmp_path / "log").write_bytes(good + LARGE[:16] + b"\7" + LARGE[17:])
    assert failure(segment.iter_file, tmp_path / "log") == (len(good), 8, [7, 2])


def test_reading_past_the_end_of_a_shrunken_file_is_reported_as_corruption(tmp_path):
    (tmp_path / "log").write_bytes(LARGE)
    with (tmp_path / "log").open("rb") as file:
        assert failure(segment.read_chunks, file.fileno(), 0, len(LARGE) + 1) == (0, None, [])


@before_it
@pytest.mark.parametrize("is_control", [False, True])
@pytest.mark.parametrize("extra", [1, 7, 333])
def test_trailing_bytes_after_the_last_record_are_reported_with_their_count(before, is_control, extra):
    data = framed(record(0, b"value", KEY if is_control else None) + bytes(extra), 1, CONTROL * is_control)
    assert failure(iter_batches, before + data) == (len(before), 8, [extra])


@before_it
@pytest.mark.parametrize("is_control", [False, True])
@pytest.mark.parametrize(("claimed", "left"), [(-3, 21), (0, 21), (22, 21), (334, 333), (9000, 333)])
def test_an_impossible_record_length_is_reported_with_the_bytes_left(before, is_control, claimed, left):
    first = record(0, b"value", KEY if is_control else None)
    data = framed(first + varint(claimed) + b"\5" * left, 2, CONTROL * is_control)
    assert failure(iter_batches, before + data + LARGE) == (len(before), 8, [1, claimed, left])


@before_it
@pytest.mark.parametrize(
    ("body", "numbers"),
    [
        (sized(b"\3\0\2\1\2v\0"), [1, 3, 0]),
        (record(1, b"v", delta_ms=-70_000), [1, -70_000, 0]),
        (record(1, b"v", delta_ms=2**31 - 1), [1, 2**31 - 1, 0]),
        (record(0, b"v"), [1, 0]),
        (record(300, b"v"), [1, 300]),
        (record(1, b"v", b"k"), [1, 1]),
        (record(1, b"v", bytes(300)), [1, 300]),
        (sized(b"\0\0\2" + varint(-2) + b"\2v\0"), [1, -2]),
        (sized(b"\0\0\2\x81\0\2v\0"), [1]),
        (sized(b"\0" + b"\x80" * 5 + b"\0\2\1\2v\0"), [5]),
        (sized(b"\0\0\2\1" + varint(300) + b"v\0"), [1, 300]),
        (sized(b"\0\0\2\1" + varint(-9000) + b"v\0"), [1, -9000]),
    ],
    ids=lambda value: str(value) if isinstance(value, list) else "",
)
def test_an_invalid_record_field_is_reported_with_the_record_index_and_value(before, body, numbers):
    for first in (b"a", b"ab"):
        assert failure(iter_batches, before + framed(record(0, first) + body, 2)) == (len(before), 8, numbers)


def test_an_invalid_record_after_300_valid_ones_is_reported_with_its_index():
    good = b"".join(record(each, b"v") for each in range(300))
    assert failure(iter_batches, framed(good + record(300, b"v", b"key"), 301)) == (0, 8, [300, 3])


@pytest.mark.parametrize(("value", "size"), [(b"", 0), (None, -1)])
def test_a_control_record_without_a_value_is_reported_as_corrupt(value, size):
    assert failure(iter_batches, framed(record(0, value, KEY), 1, CONTROL)) == (0, 8, [0, size])


@pytest.mark.parametrize("size", [1, 2, 300])
def test_a_control_record_may_have_a_value_of_any_size(size):
    assert decode_batch(framed(record(0, bytes(size), KEY), 1, CONTROL)).values == [bytes(size)]


@pytest.mark.parametrize("length", [5, 30, 48, 49])
def test_a_batch_length_smaller_than_the_header_counts_as_corruption_and_not_as_truncation(length):
    short = bytearray(LARGE[: length + 12].ljust(21, b"\0"))
    struct.pack_into(">i", short, 8, length)
    struct.pack_into(">I", short, 17, crc32c(bytes(short[21:])))
    data = LARGE + bytes(short) + LARGE[:70]
    assert first_bad_batch(data) == len(LARGE) + (61 if length == 49 else 0)
    assert whole_batches(data) == (data[:-70] if length == 49 else data)


@pytest.mark.parametrize("attributes", [0, 0x10, 0x20, 0x30, 0x40, 0x60])
def test_is_control_depends_only_on_the_control_bit_of_the_batch_attributes(attributes):
    assert read_header(framed(bytes(9), 1, attributes)).is_control is (attributes in (0x20, 0x30, 0x60))


@pytest.mark.parametrize("change", [-1, 1])
def test_an_append_with_a_wrong_size_offset_or_epoch_reports_the_expected_value(tmp_path, change):
    with MetadataLog.open(tmp_path) as log:
        log.append([batch(0, [b"v"] * 300, epoch=500)])
        good = batch(300, [bytes(300)], epoch=500)
        wrong = good[:-1] if change < 0 else good + b"!"
        assert failure(log.append, [wrong]) == (0, 300, [len(wrong), len(good)])
        assert failure(log.append, [batch(300 + change, epoch=500)]) == (0, 300 + change, [300])
        assert failure(log.append, [batch(300, epoch=499)]) == (0, 300, [499, 500])
        assert log.append([good]) == 301


def control(kind, offset, epoch=500):
    return encode_control_batch([(kind, b"\xff")], base_offset=offset, leader_epoch=epoch, timestamp_ms=0)


HEADER, FOOTER = ControlRecordType.SNAPSHOT_HEADER, ControlRecordType.SNAPSHOT_FOOTER
BEGUN = control(HEADER, 0) + batch(1, [b"v"] * 299, epoch=500)


@pytest.mark.parametrize("read", [read_checkpoint, verify_checkpoint])
@pytest.mark.parametrize(
    ("good", "bad", "offset", "numbers"),
    [
        (BEGUN, control(FOOTER, 299), 300, [299, 300]),
        (BEGUN, control(FOOTER, 301), 300, [301, 300]),
        (BEGUN, control(FOOTER, 300, 499), 300, [499, 500]),
        (BEGUN, control(FOOTER, 300, 501), 300, [501, 500]),
        (BEGUN + control(FOOTER, 300), control(FOOTER, 301), 301, []),
        *((BEGUN + control(each, 300), b"", 301, []) for each in (HEADER, FOOTER + 1)),
        *((b"", control(each, 0) + control(FOOTER, 1), 0, []) for each in (HEADER - 1, FOOTER)),
        (b"", b"", 0, []),
    ],
    ids=lambda _: "",
)
def test_a_checkpoint_with_batches_out_of_sequence_is_reported_as_corrupt(tmp_path, read, good, bad, offset, numbers):
    (path := tmp_path / "checkpoint").write_bytes(good + bad)
    assert failure(read, path, kind=CorruptLogError) == (len(good), offset, numbers)


def test_reading_the_timestamp_fails_for_an_empty_checkpoint_or_invalid_header(tmp_path):
    (path := tmp_path / "checkpoint").write_bytes(b"")
    assert failure(last_contained_timestamp_ms, path, kind=CorruptLogError) == (0, 0, [])
    path.write_bytes(BEGUN + control(FOOTER, 300))
    verify_checkpoint(path)
    assert failure(last_contained_timestamp_ms, path, kind=CorruptLogError)[:2] == (0, 0)


def why_not_torn(tmp_path, before, tail):
    (tmp_path / "log").write_bytes(before + tail)
    with (tmp_path / "log").open("rb") as file:
        reason = recovery.not_torn_because(file.fileno(), len(before), os.fstat(file.fileno()).st_size, 8)
    return reason and numbers_in(reason)


DAMAGED = LARGE[:99] + b"!" + LARGE[100:]


@before_it
@pytest.mark.parametrize(
    ("tail", "numbers"),
    [
        (DAMAGED + b"!" * 7, [7]),
        (DAMAGED + b"!" * 2222 + bytes(9), [2222]),
        (LARGE[:9] + b"\1" + LARGE[10:], [len(LARGE)]),
        (b"\xff" * 8, [-1]),
        (bytes(6) + b"\1\1\1", [257]),
        (LARGE[:8] + b"\0\0\0\x25", [49]),
        (LARGE[:8] + b"\xff" * 3 + b"\xec", [-8]),
        (LARGE[:16] + b"\3", [3, 2]),
        (LARGE[:60], None),
        (LARGE[:-1], None),
        (b"", None),
    ],
    ids=lambda value: "" if isinstance(value, bytes) else str(value),
)
def test_recovery_explains_why_a_damaged_tail_is_not_a_torn_write(tmp_path, before, tail, numbers):
    assert why_not_torn(tmp_path, before, tail) == numbers


@before_it
def test_recovery_finds_an_intact_batch_after_the_damage_across_read_page_boundaries(tmp_path, monkeypatch, before):
    monkeypatch.setattr(recovery, "_PAGE_BYTES", 37)
    for gap in range(1, 80):
        tail = b"\xff" * gap + batch(9) + b"!" * 70 * (gap % 2)
        assert why_not_torn(tmp_path, before, tail) == [len(before) + gap]


@before_it
def test_a_partial_last_batch_is_treated_as_a_torn_write_even_if_it_embeds_another_partial_batch(tmp_path, before):
    for left in range(55, 72):
        assert why_not_torn(tmp_path, before, LARGE[:99] + batch(9)[:left]) is None


@pytest.mark.parametrize("first", range(3))
def test_corruption_in_an_open_log_is_reported_with_its_position_and_offset(tmp_path, first):
    batches = [batch(each, [bytes(55 + each)]) for each in range(4)]
    with MetadataLog.open(tmp_path) as log:
        log.append(batches)
        position = sum(map(len, batches[:3]))
        with (log.directory / segment.segment_name(0)).open("r+b") as file:
            os.pwrite(file.fileno(), b"!", position + 99)
        assert failure(log.read, first, 9999, kind=CorruptLogError)[:2] == (position, 3)
        assert failure(log.iter_batches, first, kind=CorruptLogError)[:2] == (position, 3)


@pytest.mark.parametrize("size", [3, 4])
def test_the_search_for_intact_batches_in_a_damaged_tail_ignores_a_batch_missing_its_first_byte(tmp_path, size):
    assert why_not_torn(tmp_path, batch(7, [bytes(size)]), LARGE[1:]) == [8 * 256]
