"""Formats consecutive records with the same byte layout as JSON, without creating an object for each.

Records of one type and version whose strings and arrays have equal lengths have every field at the same byte position.
That layout is their *shape*, and consecutive records of one shape in a batch are a *run*. The PartitionRecords of a new
topic are a typical run.

`Finder` learns a shape from one decoded record. A regular expression over the shape's constant bytes, such as length
prefixes, then finds where a run ends. One `struct.Struct` unpacks the whole run, and a generated f-string formats it.
The caller prints all other records one by one.
"""

import functools
import re
import struct
from bisect import bisect_right
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from pykraft.common.java.numbers import java_double
from pykraft.core.controller.secrets import is_secret_config
from pykraft.core.log.batch import BATCH_RECORDS_MAX
from pykraft.core.log.batch_walk import varint
from pykraft.protocol.layout import FIXED
from pykraft.protocol.record_frame import FRAME_BYTES
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.protocol.shapes import Part, Shaped, pattern, shape_of, sized
from pykraft.toolkit.log.records.compiled_json import BOOLEANS, TEXTS, UUIDS, Cached, base64_text
from pykraft.toolkit.log.records.record_text import HIDDEN_JSON, UnreadableRecordError, parse

RUN_MIN: Final = 4
"""The minimum number of same-layout records to format in bulk. Fewer are printed one by one."""
SHAPES_MAX: Final = 256
"""The maximum number of cached record layouts."""
ITEMS_MAX: Final = 32
"""The longest array that a record may have to be printed in bulk; the generated code has a variable for each item."""
_DELTAS: Final = (64, 8192, BATCH_RECORDS_MAX)
"""The exclusive upper bounds of the supported offset deltas whose varints take one, two and three bytes."""

Lines = Callable[[bytes, int, str, str, str], list[str]]


class RecordShape:
    """The byte layout shared by records of one type that have equal field lengths and no tagged fields.

    `size` and `value_size` are in bytes. `record` is a sample, whose offset delta takes `delta_size` bytes at position
    `delta_at`.
    """

    def __init__(self, record: bytes, value_size: int, body: Shaped, delta_at: int, delta_size: int) -> None:
        self.cls, self.version = body.cls, body.version
        self.size, self.value_size = len(record), value_size
        self._body, self._body_at = body, self.size - 1 - value_size + FRAME_BYTES
        self._delta_at, self._delta_size = delta_at, delta_size
        frame = [*range(delta_at), *range(delta_at + delta_size, self._body_at), self.size - 1]
        marks = [*((at, record[at]) for at in frame), *((self._body_at + at, byte) for at, byte in body.marks())]
        self._match = re.compile(pattern(sorted(marks), self.size), re.DOTALL).match
        self._lines: dict[tuple[bool, bool], Lines] = {}

    def count(self, batch: bytes, position: int, delta: int, left: int) -> int:
        """Count the consecutive records with this layout at `position`, up to `left`.

        `delta` is the offset delta of the first record.
        """
        run = self._match(batch, position)
        if run is None:
            return 0
        count = min((run.end() - position) // self.size, left, _DELTAS[self._delta_size - 1] - delta)
        stop = position + count * self.size
        for at, expected in enumerate(_delta_columns(self._delta_size), position + self._delta_at):
            if batch[at : stop : self.size] != expected[delta : delta + count]:
                return 0
        return count

    def lines(self, *, offsets: bool, hides_secrets: bool) -> Lines:
        """Return a compiled formatter for this layout: `(records, first offset, head, middle, tail) -> lines`.

        A line is head, offset, middle, the record's JSON and tail. Without `offsets`, it starts at middle.
        """
        found = self._lines.get(key := (offsets, hides_secrets))
        if found is None:
            found = self._lines[key] = _compiled(self._body, self._body_at, *key)
        return found


def _compiled(body: Shaped, body_at: int, offsets: bool, hides_secrets: bool) -> Lines:
    fmt, variables, fields = f"{body_at}x", "", []
    for number, part in enumerate(body.parts):
        fmt += "x" * len(part.prefix) + part.fmt
        names = [f"v{number}_{item}" for item in range(part.length if part.field.is_array else bool(part.fmt))]
        variables += "".join(f"{name}, " for name in names)
        may_be_secret = hides_secrets and body.cls is ConfigRecord and part.field.attr == "value" and part.length > 0
        fields.append(f'"{part.field.name}":{_CONFIG_VALUE if may_be_secret else _json(part, names)}')
    space: dict[str, Any] = {
        "BOOL": BOOLEANS,
        "TEXT": TEXTS,
        "UUID": UUIDS,
        "BASE64": base64_text,
        "FLOAT": java_double,
        "NUMBER": _NUMBERS,
        "HIDDEN": HIDDEN_JSON,
        "is_secret": is_secret_config,
        "known_number": _NUMBERS.get,
        "known_uuid": UUIDS.get,
        "rows": struct.Struct(f">{fmt}2x").iter_unpack,
    }
    line = "{head}{offset}{middle}" if offsets else "{middle}"
    source = f"""
def lines(records, offset, head, middle, tail):
    return [
        f'''{line}{{{{{",".join(fields)}}}}}{{tail}}'''
        for offset, ({variables}) in enumerate(rows(records), offset)
    ]
"""
    exec(compile(source, f"<lines of {body.cls.__name__}>", "exec"), space)
    lines: Lines = space["lines"]
    return lines


def _json(part: Part, names: list[str]) -> str:
    """Return the f-string source that formats a field as JSON. `names` has one variable for each item."""
    if part.length < 0:
        return "null"
    items = ",".join(map(_SCALARS.get(part.field.kind, "{{{}}}").format, names))
    return f"[{items}]" if part.field.is_array else items


_NUMBERS: Final = Cached[int](str)
"""Cached strings of broker ids, partition ids and epochs. A lookup takes half as long as formatting."""
_CONFIG_VALUE: Final = "{HIDDEN if is_secret(v0_0, v2_0.decode()) else TEXT[v3_0.decode()]}"
"""The source for the value of a ConfigRecord, whose fields are the resource's type and name, the key and the value."""
_SCALARS: Final = {
    "bool": "{{BOOL[{}]}}",
    "float64": "{{FLOAT({})}}",
    "string": "{{TEXT[{}.decode()]}}",
    "bytes": '"{{BASE64({})}}"',
    # `get` is faster than the brackets of a class that has `__missing__`.
    "int32": "{{known_number({0}) or NUMBER[{0}]}}",
    "uuid": '"{{known_uuid({0}) or UUID[{0}]}}"',
}


@functools.cache
def _delta_columns(size: int) -> tuple[bytes, ...]:
    """Return tables in which `[i][delta]` is byte i of an offset delta encoded as a varint of `size` bytes."""
    return tuple(
        bytes(2 * delta >> 7 * number & 127 | (number + 1 < size) << 7 for delta in range(BATCH_RECORDS_MAX))
        for number in range(size)
    )


class Run(NamedTuple):
    """A number of consecutive records with the same byte layout."""

    shape: RecordShape
    records: int


class Finder:
    """Learns the byte layouts of records, and finds consecutive records that share one."""

    def __init__(self, release: str | None) -> None:
        self._release = release
        self._shapes: dict[bytes, list[RecordShape]] = {}  # by the first two bytes of a record
        self._count = 0

    def find(self, batch: bytes, position: int, delta: int, left: int) -> Run | None:
        """Return the run of up to `left` same-layout records at `position`, or None.

        `delta` is the offset delta of the first record.
        """
        for shape in self._shapes.get(batch[position : position + 2], ()):
            count = shape.count(batch, position, delta, left)
            if count >= RUN_MIN:
                return Run(shape, count)
        return None

    def learn(self, batch: bytes, position: int, delta: int, value: bytes) -> None:
        """Remember the byte layout of the record at `position`, if the next records seem to have the same length."""
        size, delta_at = varint(batch, position)
        record = batch[position : delta_at + size]
        if batch[position : position + RUN_MIN * len(record) : len(record)] != record[:1] * RUN_MIN:
            return
        delta_at += 2 - position
        delta_size = bisect_right(_DELTAS, delta) + 1
        is_plain = record[delta_at - 2 : delta_at] == b"\0\0" and record.endswith(b"%s\0" % value)
        body = _body(value, self._release)
        if is_plain and body is not None and delta_size <= len(_DELTAS):
            if self._count == SHAPES_MAX:
                self._shapes, self._count = {}, 0
            self._count += 1
            shape = RecordShape(record, len(value), body, delta_at, delta_size)
            self._shapes.setdefault(record[:2], []).append(shape)


def _body(value: bytes, release: str | None) -> Shaped | None:
    """Return the layout of a record's fields, or None if the record cannot be formatted in bulk."""
    try:
        message, version, read_as = parse(value, release)
    except UnreadableRecordError:
        return None
    if message.FLEXIBLE_FROM != 0 or read_as != version or isinstance(message, UserScramCredentialRecord):
        return None
    if any(field.is_array and field.kind not in FIXED for field in sized(type(message), version)):
        return None
    body = Shaped(type(message), version, shape_of(message, version), flexible=True)
    if any(part.field.is_array and part.length > ITEMS_MAX for part in body.parts):
        return None
    return body if FRAME_BYTES + body.size == len(value) else None  # else it has tagged fields
