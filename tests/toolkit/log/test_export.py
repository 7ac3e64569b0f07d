"""`log export` writes a Parquet table for each record type."""

import sys
from collections import Counter
from pathlib import Path
from unittest import mock

import pytest

from pykraft.errors import MissingExtraError
from pykraft.protocol.record_frame import decode_record
from pykraft.toolkit.log.dumps import export
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.records.record_text import type_name
from tests.toolkit.log.samples import CONTROLLER_LOG, RELEASES, SEGMENT, partitions_log, recorded


def test_each_record_type_becomes_a_parquet_table(tmp_path: Path) -> None:
    parquet = pytest.importorskip("pyarrow.parquet")
    rows = export.export_parquet(StoredLog.at(CONTROLLER_LOG), tmp_path)
    expected: Counter[str] = Counter()
    for logged in StoredLog.at(CONTROLLER_LOG).batches():
        if not logged.batch.header.is_control:
            expected.update(type_name(type(decode_record(value).message).__name__) for value in logged.batch.values)
    assert rows == {name.lower(): count for name, count in sorted(expected.items())}
    broker = parquet.read_table(tmp_path / "register_broker_record.parquet").to_pylist()[0]
    assert (broker["offset"], broker["version"], broker["brokerId"], broker["rack"]) == (11, 3, 0, "rack-0")
    assert broker["endPoints"][1] == {
        "name": "SASL_PLAINTEXT",
        "host": "127.0.0.1",
        "port": 54899,
        "securityProtocol": 2,
    }
    assert parquet.read_metadata(tmp_path / "topic_record.parquet").metadata[b"format"] == b"1"
    assert broker["logDirs"] == ["PwjIZ1YjdQKKlwg0IbUzqw"]


@pytest.mark.parametrize("release", RELEASES)
def test_the_log_of_each_release_can_be_exported(tmp_path: Path, release: str) -> None:
    pytest.importorskip("pyarrow.parquet")
    assert export.export_parquet(StoredLog.at(recorded(release)[0]), tmp_path)["topic_record"] == 3


def test_rows_keep_their_order_across_row_groups(tmp_path: Path) -> None:
    parquet = pytest.importorskip("pyarrow.parquet")
    (tmp_path / SEGMENT).write_bytes(partitions_log(5, 30)[0])
    with mock.patch.object(export, "ROWS_PER_GROUP", 7):
        export.export_parquet(StoredLog.at(tmp_path / SEGMENT), tmp_path)
    table = parquet.read_table(tmp_path / "partition_record.parquet")
    assert table.num_rows == 150
    assert table["partitionId"].to_pylist() == [*range(30)] * 5


def test_export_without_pyarrow_names_the_extra_to_install(tmp_path: Path) -> None:
    with mock.patch.dict(sys.modules, pyarrow=None), pytest.raises(MissingExtraError, match=r"the extra \[parquet\]"):
        export.export_parquet(StoredLog.at(CONTROLLER_LOG), tmp_path)
