"""A recorded log as tables, one for each record type, in Parquet files for DuckDB, Spark and their like.

Each table has the columns offset, epoch, timestamp (ms since 1970, UTC) and version, then the record's own fields under
Kafka's names; a field that a version lacks holds its default, a uuid is its text. The key `format` in a file's
metadata is the format version.
"""

import os
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from importlib import import_module
from pathlib import Path
from typing import Any, Final

from pykraft.common.written_files import naming
from pykraft.core.log.errors import CorruptLogError
from pykraft.core.log.files import open_private
from pykraft.errors import require_extra
from pykraft.protocol.layout import Field, layout
from pykraft.protocol.message import AnyStruct, Message
from pykraft.protocol.uuids import uuid_to_text
from pykraft.toolkit.log.errors import RecordError, warn_once
from pykraft.toolkit.log.files.reader import Progress, StoredLog
from pykraft.toolkit.log.records.record_text import type_name

FORMAT: Final = 1
ROWS_PER_GROUP: Final = 65_536
_TYPES: Final = {
    "bool": "bool_",
    "int8": "int8",
    "int16": "int16",
    "uint16": "uint16",
    "int32": "int32",
    "uint32": "uint32",
    "int64": "int64",
    "float64": "float64",
    "string": "string",
    "uuid": "string",
    "bytes": "binary",
    "records": "binary",
}


def export_parquet(log: StoredLog, directory: Path, progress: Progress | None = None) -> dict[str, int]:
    """Write one Parquet file per record type into `directory`, and return the row counts by table name.

    If the log is damaged, the files are still valid and hold the records before the damage. Any other failure removes
    the files that were begun. Raises MissingExtraError, CorruptLogError, OSError.
    """
    require_extra("pyarrow", "parquet", "export --parquet")
    arrow, parquet = import_module("pyarrow"), import_module("pyarrow.parquet")
    if log.segments and log.start_offset > 0:
        warn_once(f"{log.root} begins at offset {log.start_offset}: export a snapshot for the state before that")
    directory.mkdir(parents=True, exist_ok=True)
    tables: dict[str, _Table] = {}
    with naming(directory, also_reads=True), ExitStack() as unfinished:
        try:
            for record in log.excerpt_records() if log.is_excerpt else log.records(progress):
                name = type_name(type(record.message).__name__).lower()
                table = tables.get(name)
                if table is None:
                    path = directory / f"{name}.parquet"
                    unfinished.callback(path.unlink, missing_ok=True)
                    table = tables[name] = _Table(arrow, parquet, path, type(record.message))
                    unfinished.callback(table.abandon)
                table.add((record.offset, record.epoch, record.timestamp_ms, record.version), record.message)
        except CorruptLogError, RecordError:
            _finish(tables.values(), unfinished)
            raise
        _finish(tables.values(), unfinished)
    return {name: table.rows for name, table in sorted(tables.items())}


def _finish(tables: Iterable[_Table], unfinished: ExitStack) -> None:
    for table in tables:
        table.close()
    unfinished.pop_all()


class _Table:
    """One record type's file, written a group of rows at a time."""

    def __init__(self, arrow: Any, parquet: Any, path: Path, cls: type[Message]) -> None:
        self.rows = 0
        self._arrow = arrow
        self._fields = layout(cls)
        head = [
            ("offset", arrow.int64()),
            ("epoch", arrow.int32()),
            ("timestamp", arrow.timestamp("ms", tz="UTC")),
            ("version", arrow.int16()),
        ]
        # A record may have a field of its own that is named as one of ours.
        own = [
            (f"{field.name}_" if field.name in dict(head) else field.name, _arrow_type(arrow, field))
            for field in self._fields
        ]
        self._schema = arrow.schema(head + own, metadata={"format": str(FORMAT)})
        path.unlink(missing_ok=True)  # An earlier export may be readable by everyone.
        os.close(open_private(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL))
        self._writer = parquet.ParquetWriter(path, self._schema)
        self._columns: list[list[Any]] = [[] for _ in self._schema]

    def add(self, about: tuple[int, int, int, int], message: Message) -> None:
        values = (*about, *(_value(getattr(message, field.attr), field) for field in self._fields))
        for column, value in zip(self._columns, values, strict=True):
            column.append(value)
        self.rows += 1
        if len(self._columns[0]) >= ROWS_PER_GROUP:
            self._flush()

    def close(self) -> None:
        if self._columns[0]:
            self._flush()
        self._writer.close()

    def abandon(self) -> None:
        with suppress(OSError):
            self._writer.close()

    def _flush(self) -> None:
        pairs = zip(self._columns, self._schema, strict=True)
        arrays = [self._arrow.array(column, type=one.type) for column, one in pairs]
        self._writer.write_table(self._arrow.Table.from_arrays(arrays, schema=self._schema))
        self._columns = [[] for _ in self._schema]


def _arrow_type(arrow: Any, field: Field) -> Any:
    if field.struct is not None:
        one = arrow.struct([(inner.name, _arrow_type(arrow, inner)) for inner in layout(field.struct)])
    else:
        one = getattr(arrow, _TYPES[field.kind])()
    return arrow.list_(one) if field.is_array else one


def _value(value: Any, field: Field) -> Any:
    if value is None:
        return None
    if field.is_array:
        one = field._replace(is_array=False)
        return [_value(item, one) for item in value]
    if isinstance(value, AnyStruct):
        return {inner.name: _value(getattr(value, inner.attr), inner) for inner in layout(type(value))}
    return uuid_to_text(value) if field.kind == "uuid" else value
