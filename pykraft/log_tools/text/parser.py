"""Reads the records in the text of `kafka-dump-log --cluster-metadata-decoder` or of `pykraft log dump --json`.

The text may be as people paste it: among other text, indented, quoted, or with its lines wrapped.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, Final, NamedTuple

from pykraft.log.batch import ControlRecordType
from pykraft.log.epochs import OffsetAndEpoch
from pykraft.log_tools.control import CONTROL_RECORDS
from pykraft.log_tools.record_text import type_name
from pykraft.protocol.api import record_class
from pykraft.protocol.api_tables import RECORDS
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.jsonconv import from_json
from pykraft.protocol.messages.leader_change_message import LeaderChangeMessage
from pykraft.protocol.record_frame import encode_record

UNKNOWN: Final = -1
"""An epoch, or the id of an elected controller, that the text does not tell."""
ENTRY_CHARACTERS_MAX: Final = 16 * 1024 * 1024

_NUMBER: Final = r"\s*([0-9]{1,18})(?![0-9])\s*"
_START: Final = re.compile(
    r"(?P<batch>baseOffset:\s*[0-9])|(?P<record>\boffset: [0-9]+ (?:isValid|CreateTime|LogAppendTime)|\| offset:)"
    r'|(?P<json>\{\s*"offset":)|(?P<payload>payload:)|(?P<segment>(?:Log s|S)tarting offset:|Dumping\s)'
    r"|(?P<snapshot>Snapshot end offset:|KRaft bootstrap snapshot)"
)
_QUOTE: Final = re.compile(r"[\s>]*")
_BATCH: Final = re.compile(
    rf"baseOffset:{_NUMBER}lastOffset:{_NUMBER}.*?partitionLeaderEpoch:\s*([0-9]{{1,9}}).*?Time:{_NUMBER}"
)
_RECORD: Final = re.compile(rf"\|?\s*offset:{_NUMBER}(?:isValid: \w+ crc: \w+ )?(?:[A-Za-z ]*Time:{_NUMBER})?")
_VALUE_SIZE: Final = re.compile(rf"value[Ss]ize:{_NUMBER}")
_CONTENT: Final = re.compile(
    r"(payload:|controlType:|LeaderChange:|SnapshotHeader|SnapshotFooter|KRaftVersion|KRaftVoters)\s*"
)
_SNAPSHOT: Final = re.compile(rf"Snapshot end offset:{_NUMBER},\s*epoch:\s*([0-9]{{1,9}})")
_CONTROL_TYPES: Final = {
    "LeaderChange:": ControlRecordType.LEADER_CHANGE,
    "SnapshotHeader": ControlRecordType.SNAPSHOT_HEADER,
    "SnapshotFooter": ControlRecordType.SNAPSHOT_FOOTER,
    "KRaftVersion": ControlRecordType.KRAFT_VERSION,
    "KRaftVoters": ControlRecordType.KRAFT_VOTERS,
}
_KEYS: Final = {type_name(name): key for key, name in RECORDS.items()}
_JSON: Final = json.JSONDecoder()
_BAD_JSON: Final = (ValueError, TypeError, KeyError, RecursionError, ProtocolError)


class TextRecord(NamedTuple):
    """A record of the text. `value` is None if it cannot be read, and `control_type` is None for a metadata record.

    The records of one batch have the same `batch`.
    """

    offset: int
    epoch: int
    timestamp_ms: int
    batch: int
    control_type: int | None
    value: bytes | None


@dataclass
class TextSnapshot:
    """The records of a snapshot; `end` is None if the text does not tell it."""

    end: OffsetAndEpoch | None
    records: list[TextRecord] = field(default_factory=list)


class _Batch(NamedTuple):
    first: int = 0
    last: int = -1
    epoch: int = UNKNOWN
    timestamp_ms: int = 0


class Parser:
    """Collects the `records` of all segments in a text, in its order, and its `snapshots`.

    `unnumbered` counts the records without offset and time, and `damaged_batches` those with a wrong CRC.
    """

    def __init__(self) -> None:
        self.records: list[TextRecord] = []
        self.snapshots: list[TextSnapshot] = []
        self.unnumbered = self.damaged_batches = 0
        self._target = self.records
        self._batch, self._batch_number = _Batch(), 0
        self._last = TextRecord(0, UNKNOWN, 0, 0, None, None)
        self._next_in_batch = 0

    def read(self, lines: Iterable[str]) -> Iterator[None]:
        """Take the lines of a text, and yield after each entry."""
        for kind, parts in _entries(lines):
            getattr(self, f"_on_{kind}")(_unwrapped(parts))
            yield

    def _on_segment(self, text: str) -> None:
        self._target, self._batch = self.records, _Batch()

    def _on_snapshot(self, text: str) -> None:
        found = _SNAPSHOT.match(text)
        self._begin_snapshot(OffsetAndEpoch(int(found[1]), int(found[2])) if found else OffsetAndEpoch(0, 0))

    def _begin_snapshot(self, end: OffsetAndEpoch | None) -> None:
        self.snapshots.append(TextSnapshot(end))
        self._target = self.snapshots[-1].records

    def _on_batch(self, text: str) -> None:
        found = _BATCH.match(text)
        self._batch = _Batch(*map(int, found.groups())) if found else _Batch()
        self._batch_number, self._next_in_batch = self._batch_number + 1, self._batch.first
        self.damaged_batches += "isvalid: false" in text

    def _on_record(self, text: str) -> None:
        if (found := _RECORD.match(text)) is not None:
            offset, batch = int(found[1]), self._batch
            is_inside = batch.first <= offset <= batch.last
            timestamp_ms = int(found[2]) if found[2] else batch.timestamp_ms if is_inside else self._last.timestamp_ms
            self._add(offset, batch.epoch if is_inside else UNKNOWN, timestamp_ms, *_content(text), is_inside)

    def _on_payload(self, text: str) -> None:
        """Take a record of --skip-record-metadata, whose batch tells the offset."""
        batch, (control_type, value) = self._batch, _content(text)
        if self._next_in_batch <= batch.last:
            self._add(self._next_in_batch, batch.epoch, batch.timestamp_ms, control_type, value, True)
            self._next_in_batch += 1
        elif value is not None:
            self.unnumbered += 1
            self._add(self._last.offset + 1, UNKNOWN, self._last.timestamp_ms, control_type, value, False)

    def _on_json(self, text: str) -> None:
        found = _object(text)
        numbers = [found.get(name) for name in ("offset", "epoch", "timestamp")]
        if all(type(each) is int and 0 <= each < 10**18 for each in numbers) and found["epoch"] < 2**31:
            kind = ControlRecordType.__members__.get(str(found.get("type")))
            value = _metadata_value(found) if kind is None else _control_value(kind, found.get("data"))
            self._add(found["offset"], found["epoch"], found["timestamp"], kind, value, False)

    def _add(
        self, offset: int, epoch: int, timestamp_ms: int, control_type: int | None, value: bytes | None, in_batch: bool
    ) -> None:
        if control_type == ControlRecordType.SNAPSHOT_HEADER and (self._target is self.records or self._target):
            self._begin_snapshot(None)
        if not in_batch and (epoch, timestamp_ms) != self._last[1:3]:
            self._batch_number += 1
        self._last = TextRecord(offset, epoch, timestamp_ms, self._batch_number, control_type, value)
        self._target.append(self._last)
        if control_type == ControlRecordType.SNAPSHOT_FOOTER:
            self._target = self.records


def _entries(lines: Iterable[str]) -> Iterator[tuple[str, list[str]]]:
    """Yield the kind and the parts of each entry: a line that Kafka printed, with the lines that continue it."""
    kind, parts, size = "", list[str](), 0
    for line in lines:
        start = _START.search(line)
        is_wrapped = start and start.lastgroup == "payload" and kind == "record" and not _CONTENT.search("".join(parts))
        if start is None or is_wrapped:
            if kind and size < ENTRY_CHARACTERS_MAX:
                quote = _QUOTE.match(line)
                parts.append(line[quote.end() if quote else 0 :].rstrip("\r\n"))
                size += len(parts[-1]) + 1
            continue
        if kind:
            yield kind, parts
        kind, parts, size = start.lastgroup or "", [line[start.start() :].rstrip("\r\n")], 0
    if kind:
        yield kind, parts


def _unwrapped(parts: list[str]) -> str:
    """Join the lines of an entry. A terminal wraps anywhere, and a mail program at a space, which it drops: the size of
    the record tells which it was."""
    if len(parts) > 1 and (size := _VALUE_SIZE.search(spaced := " ".join(parts))):
        value = _content(spaced)[1]
        if value is not None and len(value) == int(size[1]):
            return spaced
    return "".join(parts)


def _content(text: str) -> tuple[int | None, bytes | None]:
    """Return the control type and the value of the record in an entry."""
    found = _CONTENT.search(text)
    if found is None:
        return None, None
    label, rest = found[1], text[found.end() :]
    if label == "payload:":
        return None, _short_payload(rest) if len(rest) < 256 else _metadata_value(_object(rest))
    if label != "controlType:":
        return _CONTROL_TYPES[label], _control_value(_CONTROL_TYPES[label], _object(rest))
    if rest.startswith("LEADER_CHANGE"):  # Before Kafka 4.1 the text does not say who was elected.
        return ControlRecordType.LEADER_CHANGE, LeaderChangeMessage(leader_id=UNKNOWN).encode(0)
    return None, None


@lru_cache(1024)  # Most records of a log are NoOpRecords.
def _short_payload(text: str) -> bytes | None:
    return _metadata_value(_object(text))


def _object(text: str) -> dict[str, Any]:
    """Return the JSON object at the beginning of a text, or an empty one."""
    try:
        found, _ = _JSON.raw_decode(text)
    except _BAD_JSON:
        return {}
    return found if isinstance(found, dict) else {}


def _metadata_value(found: dict[str, Any]) -> bytes | None:
    try:
        version = found["version"]
        return encode_record(from_json(record_class(_KEYS[found["type"]]), found["data"], version), version)
    except _BAD_JSON:
        return None


def _control_value(kind: int, data: Any) -> bytes | None:
    """Kafka's tool prints the fields of version 0, whatever the version of the record."""
    try:
        try:
            return from_json(CONTROL_RECORDS[kind], data, data["version"]).encode(data["version"])
        except ProtocolError:
            return from_json(CONTROL_RECORDS[kind], {**data, "version": 0}, 0).encode(0)
    except _BAD_JSON:
        return None
