"""A regular topic's segment is not reported as corrupt, but a damaged metadata log is reported as corrupt."""

import gzip
import struct

import pytest
from crc32c import crc32c

from pykraft.cli.main import main
from tests.toolkit.log.samples import DATA

SEGMENT = f"{0:020}.log"


def batch(record, attributes=0, producer_id=-1):
    records = bytes([2 * len(record)]) + record
    body = struct.pack(">hiqqqhii", attributes, 0, 1, 1, producer_id, -1, -1, 1)
    body += gzip.compress(records) if attributes else records
    rest = struct.pack(">ibI", 0, 2, crc32c(body)) + body
    return struct.pack(">qi", 0, len(rest)) + rest


KEYED, KEYLESS, TOMBSTONE = b"\0\0\0\2k\2v\0", b"\0\0\0\1\2v\0", b"\0\0\0\2k\1\0"


@pytest.mark.parametrize(
    ("directory", "data"),
    [
        ("orders-0", batch(KEYED)),
        ("orders-0", batch(KEYLESS)),
        ("orders-0", batch(TOMBSTONE)),
        ("copy", batch(KEYED)),
        ("copy", batch(KEYLESS, producer_id=7)),
        ("copy", batch(KEYLESS, attributes=1)),
    ],
    ids=["keyed", "keyless", "tombstone", "renamed", "idempotent", "compressed"],
)
@pytest.mark.parametrize("name", ["", SEGMENT], ids=["directory", "segment"])
def test_a_regular_topics_segment_is_rejected_without_being_called_corrupt(directory, data, name, tmp_path, capsys):
    (tmp_path / directory).mkdir()
    (tmp_path / directory / SEGMENT).write_bytes(data)
    assert main(["log", "diagnose", str(tmp_path / directory / name)]) == 2
    error = capsys.readouterr().err
    assert "__cluster_metadata-0" in error
    assert "corrupt" not in error


def test_a_damaged_log_is_reported_as_corrupt_even_in_a_directory_named_like_a_partition(tmp_path, capsys):
    data = bytearray((DATA / "log/demo" / SEGMENT).read_bytes())
    data[70] ^= 1
    (tmp_path / "controller-1").mkdir()
    (tmp_path / "controller-1" / SEGMENT).write_bytes(data)
    assert main(["log", "diagnose", str(tmp_path / "controller-1")]) == 2
    assert "corrupt" in capsys.readouterr().err
