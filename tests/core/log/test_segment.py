"""A segment finds each batch through its sparse index, even after a truncation or after the index is thinned."""

import os
from contextlib import closing

import pytest

from pykraft.core.log import segment
from pykraft.core.log.batch import iter_headers, read_header
from pykraft.core.log.errors import CorruptBatchError
from tests.core.log.samples import batch


def append(opened, offsets, value_bytes):
    batches = [bytes(batch(offset, [bytes(value_bytes)])) for offset in offsets]
    for each in batches:
        os.pwrite(opened.fd, each, opened.size)
        opened.add_batch(read_header(each), opened.size)
    return batches


@pytest.mark.parametrize("kept", [0, 1, 7])
@pytest.mark.parametrize("entries_max", [4, 8192])
def test_reads_find_each_batch_after_truncating_and_appending_smaller_batches(tmp_path, monkeypatch, kept, entries_max):
    monkeypatch.setattr(segment, "INDEX_ENTRIES_MAX", entries_max)
    with closing(segment.Segment.open(tmp_path, 0, create=True)) as opened:
        batches = append(opened, range(20), 3000)[:kept]
        opened.cut(opened.position_of(kept))
        assert (opened.first_timestamp_ms is None) == (kept == 0)
        batches += append(opened, range(kept, 30), 1100)
        for offset in range(30):
            three = b"".join(batches[offset : offset + 3])
            assert opened.read(offset, 1)[1] == batches[offset]
            assert opened.read(offset, len(three))[1] == opened.read(offset, len(three) + 1)[1] == three


def test_a_read_finds_its_batch_for_any_scan_block_size(tmp_path, monkeypatch):
    with closing(segment.Segment.open(tmp_path, 0, create=True)) as opened:
        batches = append(opened, range(5), 10)
        for walk_bytes in range(30, 130):
            monkeypatch.setattr(segment, "WALK_BYTES", walk_bytes)
            assert opened.read(4, 1)[1] == batches[4]


@pytest.mark.parametrize(("kept", "named"), [(60, "unreadable offset"), (61, "offset 8"), (-1, "offset 8")])
def test_a_truncated_batch_is_reported_with_its_position_and_its_offset_if_readable(tmp_path, kept, named):
    (tmp_path / "log").write_bytes(data := batch(7) + batch(8)[:kept])
    for reader in (iter_headers(data), segment.iter_file(tmp_path / "log")):
        with pytest.raises(CorruptBatchError, match=named) as raised:
            list(reader)
        assert raised.value.position == len(batch(7))


def test_a_scan_checks_the_crcs_of_the_no_op_batches_that_it_skips(tmp_path):
    batches = [batch(offset, at_ms=500 * offset) for offset in range(300)]
    with closing(segment.Segment.open(tmp_path, 0, create=True)) as opened:
        size = os.write(opened.fd, b"".join(batches))
        assert [(header.base_offset, skipped) for header, _, skipped in opened.scan(size)] == [(0, 0), (299, 298)]
        for damaged in (150, 0):
            os.pwrite(opened.fd, b"CRC!", damaged * len(batches[0]) + 17)
            with pytest.raises(CorruptBatchError, match=f"offset {damaged}"):
                list(opened.scan(size))


@pytest.mark.parametrize(("count", "step"), [(9, 4), (16, 4), (17, 8), (32, 8), (33, 16)])
def test_the_spacing_of_offset_index_entries_doubles_whenever_the_index_is_full(tmp_path, monkeypatch, count, step):
    monkeypatch.setattr(segment, "INDEX_ENTRIES_MAX", 5)
    pread, positions = os.pread, []
    with closing(segment.Segment.open(tmp_path, 0, create=True)) as opened:
        assert {len(each) for each in append(opened, range(count), 954)} == {1024}
        monkeypatch.setattr(os, "pread", lambda fd, size, at: positions.append(at) or pread(fd, size, at))
        assert list(map(opened.position_of, range(count))) == [1024 * each for each in range(count)]
        assert positions == [1024 * (each - each % step) for each in range(count)]
        positions.clear()
        assert len(opened.read(0, 1024 * count - 1)[1]) == 1024 * (count - 1)
        assert positions == [0, 1024 * max(1, count - 1 - (count - 1) % step), 0]


def test_a_segment_is_created_only_once_and_opened_only_if_it_exists(tmp_path):
    with pytest.raises(FileNotFoundError):
        segment.Segment.open(tmp_path, 0, create=False)
    segment.Segment.open(tmp_path, 0, create=True).close()
    with pytest.raises(FileExistsError):
        segment.Segment.open(tmp_path, 0, create=True)


def test_an_index_entry_is_added_after_every_4_kib_of_batches(tmp_path, monkeypatch):
    pread, positions = os.pread, []
    with closing(segment.Segment.open(tmp_path, 0, create=True)) as opened:
        [size] = {len(each) for each in append(opened, range(30), 700)}
        monkeypatch.setattr(os, "pread", lambda fd, size, at: positions.append(at) or pread(fd, size, at))
        list(map(opened.position_of, range(30)))
    assert positions == [size * (each - each % 6) for each in range(30)]
    with pytest.raises(OSError, match="Bad file descriptor"):
        os.fstat(opened.fd)


def test_an_offset_after_the_last_batch_has_no_position(tmp_path):
    with closing(segment.Segment.open(tmp_path, 0, create=True)) as opened:
        append(opened, range(3), 10)
        with pytest.raises(AssertionError, match="offset 3"):
            opened.position_of(3)
