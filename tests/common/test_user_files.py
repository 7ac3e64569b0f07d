"""Files and streams are read alike in every common encoding, and never beyond their limit."""

import gzip
import io
import os
import threading
import tracemalloc

import pytest

from pykraft.common import user_files
from pykraft.common.user_files import MIB, UserFileError, read_bytes, read_lines, read_text

TEXT = "name = 'caf\u00e9 \u0a0a \U0001f600'\n\nlast"
ENCODINGS = ("utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32")


@pytest.mark.parametrize("encoding", ENCODINGS)
@pytest.mark.parametrize("line_end", ["\n", "\r\n"])
def test_every_encoding_gives_the_same_text_and_lines(tmp_path, encoding, line_end):
    text, path = TEXT.replace("\n", line_end), tmp_path / "file"
    path.write_bytes(text.encode(encoding))
    assert read_text(path) == TEXT
    assert list(read_lines(io.BytesIO(path.read_bytes()), 100)) == text.encode().splitlines(keepends=True)


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
@pytest.mark.parametrize("is_pipe", [False, True])
@pytest.mark.parametrize("size", [2048, 2049])
def test_a_file_or_pipe_is_read_at_the_size_limit_and_rejected_above_it(tmp_path, monkeypatch, pack, is_pipe, size):
    monkeypatch.setattr(user_files, "TEXT_BYTES_MAX", 1)  # Makes 2 KiB a high limit.
    path = tmp_path / "file"
    if is_pipe:
        os.mkfifo(path)
    writer = threading.Thread(target=path.write_bytes, args=[pack(b"x" * size)])
    writer.start()
    if not is_pipe:
        writer.join()
    if size == 2048:
        assert read_bytes(path, 2048, gunzip=True) == b"x" * size
    else:
        with pytest.raises(UserFileError, match=r"file is larger than 2 KiB( after decompression)?, the limit"):
            read_bytes(path, 2048, gunzip=True)
    writer.join()


def test_oversized_gzip_content_is_rejected_without_being_held_in_memory(tmp_path):
    path = tmp_path / "file"
    path.write_bytes(gzip.compress(bytes(MIB), 1) * 18)
    tracemalloc.start()
    try:
        with pytest.raises(UserFileError, match="17 MiB after decompression"):
            read_bytes(path, 17 * MIB, gunzip=True)
        assert tracemalloc.get_traced_memory()[1] < 2 * MIB
    finally:
        tracemalloc.stop()


def test_read_lines_yields_none_for_a_line_over_the_length_limit(monkeypatch):
    monkeypatch.setattr(user_files, "_CHUNK_BYTES", 4)
    stream = io.BytesIO(b"first\n" + b"x" * 9 + b"\n" + b"y" * 30 + b"\nlast")
    assert list(read_lines(stream, 10, first_bytes_max=5)) == [None, b"x" * 9 + b"\n", None, b"last"]
