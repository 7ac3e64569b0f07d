"""A segment finds each batch through its sparse index, whatever was cut or thinned out before."""

import os
from contextlib import closing

import pytest

from pykraft.log import segment
from pykraft.log.batch import read_header
from tests.log.samples import batch


def append(opened, offsets, value_bytes):
    batches = [bytes(batch(offset, [bytes(value_bytes)])) for offset in offsets]
    for each in batches:
        os.pwrite(opened.fd, each, opened.size)
        opened.add_batch(read_header(each), opened.size)
    return batches


@pytest.mark.parametrize("kept", [0, 1, 7])
@pytest.mark.parametrize("entries_max", [4, 8192])
def test_batches_of_another_size_are_found_after_a_truncation(tmp_path, monkeypatch, kept, entries_max):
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
