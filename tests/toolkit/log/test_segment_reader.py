"""How `log recover` reads the bytes after the last whole batch of a replica's segment."""

import pytest

from pykraft.toolkit.log.recovery import segment_reader
from tests.core.log.samples import batch

TAIL_BYTES = 20


@pytest.mark.parametrize("nonzero_at", [None, *range(TAIL_BYTES)])
def test_a_torn_tail_sets_has_unread_bytes_unless_it_is_all_zeros(tmp_path, monkeypatch, nonzero_at):
    monkeypatch.setattr(segment_reader, "CHUNK_BYTES", 7)
    path = tmp_path / f"{0:020}.log"
    path.write_bytes(batch(0, [b"first"]) + bytes(at == nonzero_at for at in range(TAIL_BYTES)))
    segment, is_torn = segment_reader.read_segment(path, lambda _: None, is_trusted=False)
    assert is_torn
    assert segment.has_unread_bytes == (nonzero_at is not None)
