"""Reads the records in the text of `kafka-dump-log --cluster-metadata-decoder` or of `pykraft log dump --json`.

The text may be as people paste it: among other text, indented, quoted, or with its lines wrapped.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import takewhile
from typing import Any, Final, NamedTuple

from pykraft.core.controller.secrets import HIDDEN
from pykraft.core.log.batch import ControlRecordType, encode_batch
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.core.log.errors import LogError
from pykraft.core.log.no_ops import NO_OP_VALUE
from pykraft.protocol.api import record_class
from pykraft.protocol.api_tables import RECORDS
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.jsonconv import from_json
from pykraft.protocol.layout import fields_by_name
from pykraft.protocol.messages.leader_change_message import LeaderChangeMessage
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.toolkit.log.files.text.entries import BARE_RECORD, entries
from pykraft.toolkit.log.records.control import CONTROL_RECORDS
from pykraft.toolkit.log.records.record_text import type_name
from pykraft.toolkit.log.records.secrets import HIDDEN_BASE64

UNKNOWN: Final = -1
"""The placeholder for a leader epoch or leader id that the text dump does not include."""

_NUMBER: Final = r"\s*([0-9]{1,18})(?![0-9])\s*"
_BATCH: Final = re.compile(
    rf"baseOffset:{_NUMBER}lastOffset:{_NUMBER}.*?partitionLeaderEpoch:\s*([0-9]{{1,9}}).*?Time:{_NUMBER}(?=[s.…])"
    rf"(?:size:{_NUMBER})?"
)
_RECORD: Final = re.compile(rf"\|?\s*offset:{_NUMBER}(?:isValid: \w+ crc: \w+ )?(?:[A-Za-z ]*Time:{_NUMBER})?")
_VALUE_SIZE: Final = re.compile(rf"value[Ss]ize:{_NUMBER}")
_CONTENT: Final = re.compile(
    rf"(payload:|(?={BARE_RECORD})|controlType:|LeaderChange:|SnapshotHeader|SnapshotFooter|KRaftVersion|KRaftVoters)\s*"
)
_SNAPSHOT: Final = re.compile(rf"Snapshot end offset:{_NUMBER},\s*epoch:\s*([0-9]{{1,9}})")
_EDITED: Final = re.compile(
    rf"Edited excerpt:\s*unnumbered:{_NUMBER}unplaced:{_NUMBER}wrongCrc:{_NUMBER}(?:idle:{_NUMBER})?"
)
_CONTROL_TYPES: Final = {
    "LeaderChange:": ControlRecordType.LEADER_CHANGE,
    "SnapshotHeader": ControlRecordType.SNAPSHOT_HEADER,
    "SnapshotFooter": ControlRecordType.SNAPSHOT_FOOTER,
    "KRaftVersion": ControlRecordType.KRAFT_VERSION,
    "KRaftVoters": ControlRecordType.KRAFT_VOTERS,
}
_IDLE_IN_A_BATCH_MAX: Final = 16
_ELLIPSIS: Final = re.compile(r"[\[(<]?(?:\.{3,}|…|snip)[\])>]?\s*")
_DATA: Final = re.compile(r'"version":[0-9]+,"data":')
_MARKUP_ESCAPE: Final = re.compile(r"(\\\\)|\\([{}\[\]_*-])")
"""Jira and Markdown put a backslash before these characters."""
_KEYS: Final = {type_name(name): key for key, name in RECORDS.items()}
_JSON: Final = json.JSONDecoder()
_BAD_JSON: Final = (ValueError, TypeError, KeyError, RecursionError, ProtocolError)


class TextRecord(NamedTuple):
    """A record parsed from a text dump. Records from the same batch have the same `batch` number.

    `value` is None if it cannot be read, and `control_type` is None for a metadata record.
    """

    offset: int
    epoch: int
    timestamp_ms: int
    batch: int
    control_type: int | None
    value: bytes | None


@dataclass
class TextSnapshot:
    """The records of a snapshot in a text dump. `end` is None if the dump does not include the end offset."""

    end: OffsetAndEpoch | None
    records: list[TextRecord] = field(default_factory=list)


class Defects(NamedTuple):
    """The defects of an excerpt that the records of its edited copy do not show. The counts are those of `Parser`.

    `idle` is the number of missing records if they all seemed to be NoOpRecords and elections.
    """

    unnumbered: int
    unplaced: int
    damaged_batches: int
    idle: int | None

    def line(self) -> str:
        """Return the first line of an edited copy."""
        line = (
            f"Edited excerpt: unnumbered: {self.unnumbered} unplaced: {self.unplaced} wrongCrc: {self.damaged_batches}"
        )
        return line if self.idle is None else f"{line} idle: {self.idle}"


class _Batch(NamedTuple):
    first: int = 0
    last: int = -1
    epoch: int = UNKNOWN
    timestamp_ms: int = 0
    is_control: bool = False
    size: int = 0

    def has_size_of(self, known: Mapping[int, bytes | None]) -> bool:
        """Return whether the batch's size matches the `known` values plus a NoOpRecord at every other offset."""
        values = [known.get(each) or NO_OP_VALUE for each in range(self.first, self.last + 1)]
        try:
            return len(encode_batch(values, base_offset=0, leader_epoch=0, timestamp_ms=0)) == self.size
        except LogError:  # No batch can be so large.
            return False


class Parser:
    """Parses a text dump into segment `records`, in input order, and `snapshots`.

    It also counts defects: `unnumbered` (records whose offset or time had to be made up), `unplaced` (unreadable
    records without an offset), `adjusted` (records that do not match their schema), `damaged_batches` (wrong CRC), and
    `undecoded` (complete lines without a payload).
    """

    def __init__(self) -> None:
        self.records: list[TextRecord] = []
        self.snapshots: list[TextSnapshot] = []
        self.idle_offsets: set[int] = set()
        """The offsets missing from the dump that, by their batch header, held control records or NoOpRecords."""
        self.busy_offsets: set[int] = set()
        """The first missing offset of each batch whose size shows that more than NoOpRecords is missing."""
        self.unnumbered = self.unplaced = self.adjusted = self.damaged_batches = self.undecoded = 0
        self.inherited: Defects | None = None
        """The defects of the excerpt of which this text is an edited copy."""
        self._target = self.records
        self._batch, self._batch_number = _Batch(), 0
        self._last = TextRecord(0, UNKNOWN, 0, 0, None, None)
        self._next_in_batch = 0
        self._loose: set[int] = set()
        """The indexes in `records` of the records that had neither an offset nor a batch header."""
        self._has_offsets = False

    def read(self, lines: Iterable[str]) -> Iterator[None]:
        """Parse the lines, yielding after each entry so that the caller can enforce a limit."""
        handlers = {
            "segment": self._on_segment,
            "snapshot": self._on_snapshot,
            "batch": self._on_batch,
            "record": self._on_record,
            "payload": self._on_payload,
            "json": self._on_json,
            "edited": self._on_edited,
        }
        for kind, parts in entries(lines):
            text = _unwrapped(parts)
            self.unplaced += max(0, len(_DATA.findall(text)) - (kind in ("record", "payload", "json")))
            self.unplaced += sum(map(_is_truncated_line, parts))
            if kind != "other":
                handlers[kind](text)
            if kind in ("batch", "payload") and any(map(_ELLIPSIS.fullmatch, parts[1:])):
                self._end_batch(None)
            yield
        self._end_batch(None)
        self._drop_quotations()

    def _drop_quotations(self) -> None:
        """Drop records without an offset that duplicate a record with one, such as a payload quoted in a bug report."""
        if self._loose and self._has_offsets:
            numbered = {each.value for at, each in enumerate(self.records) if at not in self._loose}
            quoted = {at for at in self._loose if self.records[at].value in numbered}
            self.records = [each for at, each in enumerate(self.records) if at not in quoted]
            self.unnumbered -= len(quoted)

    def _end_batch(self, next_offset: int | None) -> None:
        """Finish parsing the current batch, and note which of its records are missing from the dump.

        Records printed without an offset were numbered sequentially. If a line may be missing among them, those offsets
        are unreliable, and the records are counted in `unnumbered`.
        """
        batch = self._batch
        own = takewhile(
            lambda each: each.batch == self._batch_number and batch.first <= each.offset <= batch.last,
            reversed(self._target),
        )
        known = {each.offset: each.value for each in own}
        if self._next_in_batch != batch.last + 1 or not (
            next_offset == self._next_in_batch or (next_offset is None and self._payloads_fit_batch(batch, known))
        ):
            self.unnumbered += self._next_in_batch - batch.first
        if self._target is self.records:
            self._note_missing(batch, known)
        self._batch, self._next_in_batch = _Batch(), 0

    def _payloads_fit_batch(self, batch: _Batch, known: Mapping[int, bytes | None]) -> bool:
        """Return whether the payloads read add up to the batch's size; True if the sizes cannot be compared."""
        is_comparable = batch.size and known and all(known.values()) and not self.adjusted
        return not is_comparable or batch.has_size_of(known)

    def _note_missing(self, batch: _Batch, known: Mapping[int, bytes | None]) -> None:
        """Infer from a batch's header whether the records that the dump omits could have changed the metadata.

        Omitted NoOpRecords and control records go into `idle_offsets`. Otherwise, if the batch's size is known, its
        first missing offset goes into `busy_offsets`.
        """
        offsets = range(batch.first, batch.last + 1)
        if not (missing := len(offsets) - len(known)):
            return
        if missing <= _IDLE_IN_A_BATCH_MAX and (batch.is_control or batch.has_size_of(known)):
            self.idle_offsets.update({*offsets} - known.keys())
        elif batch.size:
            self.busy_offsets.add(next(each for each in offsets if each not in known))

    def _on_edited(self, text: str) -> None:
        found = _EDITED.match(text)
        defects = Defects(0, 1, 0, None)  # A line that was cut may have had any of them.
        if found is not None:
            defects = Defects(int(found[1]), int(found[2]), int(found[3]), int(found[4]) if found[4] else None)
        self.inherited = defects
        self.unnumbered += defects.unnumbered
        self.unplaced += defects.unplaced
        self.damaged_batches += defects.damaged_batches

    def _on_segment(self, text: str) -> None:
        self._end_batch(None)
        self._target = self.records

    def _on_snapshot(self, text: str) -> None:
        found = _SNAPSHOT.match(text)
        self._begin_snapshot(OffsetAndEpoch(int(found[1]), int(found[2])) if found else OffsetAndEpoch(0, 0))

    def _begin_snapshot(self, end: OffsetAndEpoch | None) -> None:
        self.snapshots.append(TextSnapshot(end))
        self._target = self.snapshots[-1].records

    def _on_batch(self, text: str) -> None:
        found, is_control = _BATCH.match(text), "isControl: true" in text
        batch = (
            _Batch(int(found[1]), int(found[2]), int(found[3]), int(found[4]), is_control, int(found[5] or 0))
            if found
            else _Batch()
        )
        self._end_batch(batch.first)
        self._batch, self._batch_number, self._next_in_batch = batch, self._batch_number + 1, batch.first
        self.damaged_batches += "isvalid: false" in text

    def _on_record(self, text: str) -> None:
        found, (control_type, value) = _RECORD.match(text), _content(text)
        self.undecoded += value is None and "headerKeys: []" in text and "{" not in text
        if found is None or (value is None and "key" not in text):  # A line that was cut may end inside a number.
            self.unplaced += 1
            return
        offset, batch, self._has_offsets = int(found[1]), self._batch, True
        is_inside = batch.first <= offset <= batch.last
        self.unnumbered += not found[2] and not is_inside
        timestamp_ms = int(found[2]) if found[2] else batch.timestamp_ms if is_inside else self._last.timestamp_ms
        self._add(offset, batch.epoch if is_inside else UNKNOWN, timestamp_ms, control_type, value, is_inside)

    def _on_payload(self, text: str) -> None:
        """Parse a bare payload, as --skip-record-metadata prints it, and derive its offset from the current batch."""
        batch, (control_type, value) = self._batch, _content(text)
        is_numbered = self._last.batch == self._batch_number and self._last.offset >= self._next_in_batch
        if self._next_in_batch <= batch.last and not batch.is_control and not is_numbered:
            self._add(self._next_in_batch, batch.epoch, batch.timestamp_ms, control_type, value, True)
            self._next_in_batch += 1
        elif value is None:
            self.unplaced += 1
        else:
            self.unnumbered += 1
            self._loose.update([len(self.records)] if self._target is self.records else ())
            self._add(self._last.offset + 1, UNKNOWN, self._last.timestamp_ms, control_type, value, False)

    def _on_json(self, text: str) -> None:
        found = _object(text)
        numbers = [found.get(name) for name in ("offset", "epoch", "timestamp")]
        if all(type(each) is int and 0 <= each < 10**18 for each in numbers) and found["epoch"] < 2**31:
            self._has_offsets = True
            kind = ControlRecordType.__members__.get(str(found.get("type")))
            value = _metadata_value(found) if kind is None else _control_value(kind, found.get("data"))
            self._add(found["offset"], found["epoch"], found["timestamp"], kind, value, False)
        else:
            self.unplaced += 1

    def _add(
        self, offset: int, epoch: int, timestamp_ms: int, control_type: int | None, value: bytes | None, in_batch: bool
    ) -> None:
        if control_type == ControlRecordType.SNAPSHOT_HEADER and (self._target is self.records or self._target):
            self._begin_snapshot(None)
        if not in_batch and (epoch, timestamp_ms) != self._last[1:3]:
            self._batch_number += 1
        if isinstance(value, _Adjusted):
            self.adjusted, value = self.adjusted + 1, bytes(value)
        self._last = TextRecord(offset, epoch, timestamp_ms, self._batch_number, control_type, value)
        self._target.append(self._last)
        if control_type == ControlRecordType.SNAPSHOT_FOOTER:
            self._target = self.records


def _is_truncated_line(line: str) -> bool:
    """Return whether the line of a record was cut before its first colon."""
    return len(line) > 1 and any(each.startswith(line) for each in ('{"offset"', "| offset"))


def _unwrapped(parts: list[str]) -> str:
    """Rejoin the lines of a dump entry that was wrapped by a terminal or a mail program.

    Mail programs drop the space at which they wrap. So the lines are joined with spaces if the record then has its
    stated size, and without spaces otherwise.
    """
    if len(parts) > 1 and (size := _VALUE_SIZE.search(spaced := " ".join(parts))):
        value = _content(spaced)[1]
        if value is not None and len(value) == int(size[1]):
            return spaced
    return "".join(parts)


def _content(text: str) -> tuple[int | None, bytes | None]:
    """Parse one record's text from a dump into (control record type, encoded value).

    The type is None for a metadata record, and the value is None if it cannot be read.
    """
    found = _CONTENT.search(text)
    if found is None:
        return None, None
    label, rest = found[1], text[found.end() :]
    if label in ("payload:", ""):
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
        try:
            found, _ = _JSON.raw_decode(text)
        except ValueError:
            found, _ = _JSON.raw_decode(_MARKUP_ESCAPE.sub(r"\1\2", text))
    except _BAD_JSON:
        return {}
    return found if isinstance(found, dict) else {}


class _Adjusted(bytes):
    """Marks an encoded record whose fields in the text dump did not match its schema."""


def _metadata_value(found: dict[str, Any]) -> bytes | None:
    try:
        cls, data, version = record_class(_KEYS[found["type"]]), found["data"], found["version"]
        if cls is UserScramCredentialRecord and isinstance(data, dict):
            data = {key: HIDDEN_BASE64 if value == HIDDEN and key != "name" else value for key, value in data.items()}
        try:
            return encode_record(from_json(cls, data, version), version)
        except ProtocolError:
            if found["type"] == "REGISTER_BROKER_RECORD":
                data = {"fenced": True, **data}  # Kafka 2.8 has no such field.
            return _Adjusted(encode_record(from_json(cls, _known_fields(cls, data, version), version), version))
    except _BAD_JSON:
        return None


def _known_fields(cls: Any, data: Any, version: int) -> Any:
    """Return a record's JSON without the fields that `version` lacks, and with [] for null in non-nullable arrays.

    No missing value is made up.
    """
    if cls is not None and isinstance(data, list):
        return [_known_fields(cls, each, version) for each in data]
    if cls is None or not isinstance(data, dict):
        return data
    found = {}
    for name, field_ in fields_by_name(cls).items():
        if name in data and version in field_.versions:
            is_empty = data[name] is None and field_.is_array and version not in field_.nullable
            found[name] = [] if is_empty else _known_fields(field_.struct, data[name], version)
    return found


def _control_value(kind: int, data: Any) -> bytes | None:
    """Encode a control record from its JSON, or return None if that is invalid.

    Falls back to version 0, because Kafka's tool prints that version's fields for every version.
    """
    try:
        try:
            return from_json(CONTROL_RECORDS[kind], data, data["version"]).encode(data["version"])
        except ProtocolError:
            return from_json(CONTROL_RECORDS[kind], {**data, "version": 0}, 0).encode(0)
    except _BAD_JSON:
        return None
