"""Writes the edited copy of an excerpt. The copy is a text again, since a binary log cannot have gaps."""

from collections.abc import Callable, Iterator

from pykraft.core.log.batch import ControlRecordType
from pykraft.protocol.jsonconv import to_json
from pykraft.protocol.record_frame import decode_record
from pykraft.toolkit.log.files.text.convert import Original
from pykraft.toolkit.log.files.text.parser import TextRecord
from pykraft.toolkit.log.records.control import CONTROL_RECORDS
from pykraft.toolkit.log.records.json_text import json_text
from pykraft.toolkit.log.records.record_text import type_name

Rewrite = Callable[[TextRecord], bytes]
"""Returns the edited value of a readable record."""


def edited_lines(original: Original, of_snapshot: Rewrite, of_segment: Rewrite) -> Iterator[str]:
    """Yield the lines of the copy: what the excerpt lacks, and each record as `log dump --json` prints it."""
    yield original.defects.line()
    for end, content in original.snapshots:
        yield f"Snapshot end offset: {end.offset}, epoch: {end.epoch}"
        yield from (_line(each._replace(epoch=end.epoch), of_snapshot) for each in content)
    if original.records:
        yield f"Log starting offset: {original.records[0].offset}"
        yield from (_line(each, of_segment) for each in original.records)


def _line(record: TextRecord, rewrite: Rewrite) -> str:
    place = {"offset": record.offset, "epoch": record.epoch, "timestamp": record.timestamp_ms}
    if record.value is None:
        return json_text(place | {"type": "UNREADABLE"})
    value = rewrite(record)
    if record.control_type is None:
        message, version = decode_record(value)
        name = type_name(type(message).__name__)
    else:
        version = int.from_bytes(value[:2], "big", signed=True)
        message = CONTROL_RECORDS[record.control_type].decode(value, version)
        name = ControlRecordType(record.control_type).name
    return json_text(place | {"type": name, "version": version, "data": to_json(message, version)})
