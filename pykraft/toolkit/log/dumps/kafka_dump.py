"""Reproduces the output of `kafka-dump-log --cluster-metadata-decoder` for a given Kafka release.

Source: core/.../tools/DumpLogSegments.scala (`dumpLog`). Releases differ in the records they know and in how they print
control records. If Kafka's tool would fail with an exception, the output ends at the same point.

If a secret is hidden, its batch has the CRC 0, since the real CRC would confirm a guess of the secret.
"""

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from pykraft.core.log.batch import (
    DELETE_HORIZON_ATTRIBUTE,
    HEADER_SIZE,
    LENGTH_OVERHEAD,
    LOG_APPEND_TIME_ATTRIBUTE,
    TRANSACTIONAL_ATTRIBUTE,
    BatchHeader,
    ControlRecordType,
    batch_crc,
)
from pykraft.core.log.batch_walk import RawRecord, UnreadableError, compression_of
from pykraft.core.log.checkpoint import BOOTSTRAP_NAME
from pykraft.core.log.joined import Joined
from pykraft.core.log.no_ops import NO_OP_BATCH_BYTES, NO_OP_VALUE
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.jsonconv import to_json
from pykraft.toolkit.log.dumps.dump import Dump, Progress, RunFrame
from pykraft.toolkit.log.files.locate import base_offset, checkpoint_of
from pykraft.toolkit.log.records.control import CONTROL_RECORDS
from pykraft.toolkit.log.records.json_text import json_text
from pykraft.toolkit.log.records.record_runs import RecordShape
from pykraft.toolkit.log.records.record_text import DEFAULT_RELEASE, HIDDEN_JSON, minor_of, payload, type_name

_NO_HEADERS: Final = " sequence: -1 headerKeys: []"
_NO_PRODUCER: Final = " baseSequence: -1 lastSequence: -1 producerId: -1 producerEpoch: -1 partitionLeaderEpoch: "
_NO_ATTRIBUTES: Final = " isTransactional: false isControl: false deleteHorizonMs: OptionalLong.empty position: "
_CONTROL_KEY_BYTES: Final = 4
_MARKER_BYTES: Final = 6
_INT_MAX: Final = (1 << 31) - 1
_LABELS: Final[dict[int, tuple[str, tuple[int, int]]]] = {
    ControlRecordType.LEADER_CHANGE: ("LeaderChange:", (4, 1)),
    ControlRecordType.SNAPSHOT_HEADER: ("SnapshotHeader", (0, 0)),
    ControlRecordType.SNAPSHOT_FOOTER: ("SnapshotFooter", (0, 0)),
    ControlRecordType.KRAFT_VERSION: ("KRaftVersion", (3, 8)),
    ControlRecordType.KRAFT_VOTERS: ("KRaftVoters", (3, 8)),
}
"""By control record type: the label before its JSON, and the first Kafka release that prints the JSON."""


class KafkaDump(Dump):
    """Formats a file as the kafka-dump-log of a given release does, without the first line `Dumping …`."""

    def __init__(
        self, path: Path, release: str | None, *, skip_record_metadata: bool = False, progress: Progress | None = None
    ) -> None:
        super().__init__(path, release, progress=progress)
        self._minor = minor_of(release or DEFAULT_RELEASE)
        self._skip = skip_record_metadata
        self._bar = "|" if skip_record_metadata and self._minor >= (4, 3) else ""
        """The start of a line that has a payload without record metadata."""

    def begin(self) -> str:
        return head_line(self.path)

    def batch(self, header: BatchHeader, position: int, batch: bytes, texts: Iterator[str]) -> Iterator[str]:
        read: list[str] = []
        try:
            read += texts
        finally:  # Kafka's tool prints all that precedes an unreadable record.
            yield batch_line(header, position, batch, has_crc=not self._hides_secret(read))
            yield from read

    def _hides_secret(self, texts: list[str]) -> bool:
        start = HIDDEN_JSON[:3]  # This ends with a rare letter, so its search skips most of the text.
        return self.release is None and any(start in each and HIDDEN_JSON in each for each in texts)

    def plain_batch(self, header: BatchHeader, position: int, values: list[bytes], payloads: list[str]) -> str:
        offset, length, epoch, _, crc, _, last_delta, time_ms, max_time_ms, _, _, _, count = header
        text = (
            f"baseOffset: {offset} lastOffset: {offset + last_delta} count: {count}{_NO_PRODUCER}{epoch}"
            f"{_NO_ATTRIBUTES}{position} CreateTime: {max_time_ms} size: {length + LENGTH_OVERHEAD} magic: 2"
            f" compresscodec: none crc: {0 if self._hides_secret(payloads) else crc} isvalid: true\n"
        )
        if self._skip:
            return text + "".join([f"{self._bar} payload: {{{each}\n" for each in payloads])
        about = f" CreateTime: {time_ms} keySize: -1 valueSize: "
        lines = [
            f"| offset: {offset + at}{about}{len(values[at])}{_NO_HEADERS} payload: {{{each}\n"
            for at, each in enumerate(payloads)
        ]
        return text + "".join(lines)

    def no_ops(self, epoch: int, position: int, rows: Iterable[tuple[int, int, int]], payload: str) -> str:
        before_position = f" count: 1{_NO_PRODUCER}{epoch}{_NO_ATTRIBUTES}"
        before_crc = f" size: {NO_OP_BATCH_BYTES} magic: 2 compresscodec: none crc: "
        record = f"{self._bar} payload: {{{payload}\n"
        after_time = f" keySize: -1 valueSize: {len(NO_OP_VALUE)}{_NO_HEADERS}{record}"
        lines = []
        for number, crc, time_ms in rows:
            offset, time = str(number), f" CreateTime: {time_ms}"
            lines.append(
                f"baseOffset: {offset} lastOffset: {offset}{before_position}{position}{time}{before_crc}{crc}"
                " isvalid: true\n"
            )
            lines.append(record if self._skip else f"| offset: {offset}{time}{after_time}")
            position += NO_OP_BATCH_BYTES
        return "".join(lines)

    def joined(self, series: Joined, payloads: list[str]) -> str:
        before_position = f" count: 1{_NO_PRODUCER}{series.leader_epoch}{_NO_ATTRIBUTES}"
        starts, lines = series.starts, []
        ends, offsets = [*starts[1:], starts[0] + series.size], map(str, range(series.base_offset, series.next_offset))
        crcs: Iterable[int] = series.crcs
        if self._hides_secret(payloads):
            crcs = [0 if HIDDEN_JSON in each else crc for crc, each in zip(crcs, payloads, strict=True)]
        rows = zip(offsets, starts, ends, map(str, series.times), crcs, series.values, payloads, strict=True)
        about = self._bar
        for offset, start, end, time, crc, value, each in rows:
            if not self._skip:
                about = f"| offset: {offset} CreateTime: {time} keySize: -1 valueSize: {len(value)}{_NO_HEADERS}"
            lines.append(
                f"baseOffset: {offset} lastOffset: {offset}{before_position}{start} CreateTime: {time}"
                f" size: {end - start} magic: 2 compresscodec: none crc: {crc} isvalid: true\n"
                f"{about} payload: {{{each}\n"
            )
        return "".join(lines)

    def end(self, position: int, trailing: int) -> str:
        return f"Found {trailing} invalid bytes at the end of {self.path.name}\n"

    def run_frame(self, shape: RecordShape, header: BatchHeader) -> RunFrame:
        payload_head = f' payload: {{"type":"{type_name(shape.cls.__name__)}","version":{shape.version},"data":'
        if self._skip:
            return RunFrame("", self._bar + payload_head, "}\n", offsets=False)
        about = f" CreateTime: {header.base_timestamp_ms} keySize: -1 valueSize: {shape.value_size}{_NO_HEADERS}"
        return RunFrame("| offset: ", about + payload_head, "}\n")

    def record(self, record: RawRecord, header: BatchHeader) -> Iterator[str]:
        if not self._skip:
            time_type = "LogAppendTime" if header.attributes & LOG_APPEND_TIME_ATTRIBUTE else "CreateTime"
            yield (
                f"| offset: {record.offset} {time_type}: {record.timestamp_ms} keySize: {_size(record.key)}"
                f" valueSize: {_size(record.value)} sequence: {_sequence(record, header)}"
                f" headerKeys: [{','.join(record.header_keys)}]"
            )
            if header.is_control:
                yield control_text(record, self._minor)
        if not header.is_control and record.value is not None:
            yield f"{self._bar} payload: {payload(record.offset, record.value, self.release)}"
        yield "\n"


def head_line(path: Path) -> str:
    """Return the line that kafka-dump-log prints before a file's batches. Raises NotALogError, OSError."""
    name = path.name
    if name == BOOTSTRAP_NAME:
        return "KRaft bootstrap snapshot\n"
    checkpoint = checkpoint_of(path)
    if checkpoint is not None:
        return f"Snapshot end offset: {checkpoint.end.offset}, epoch: {checkpoint.end.epoch}\n"
    base = name.partition(".")[0]
    if name.endswith(".log") and base.isdecimal():
        return f"Log starting offset: {int(base)}\n"
    return f"Log starting offset: {base_offset(path)}\n"


def batch_line(header: BatchHeader, position: int, batch: bytes, *, has_crc: bool = True) -> str:
    """Return kafka-dump-log's header line for a batch. Raises UnreadableError for an unknown compression codec."""
    attributes = header.attributes
    last_sequence = -1
    if header.base_sequence != -1:
        last_sequence = _incremented(header.base_sequence, header.last_offset_delta)
    has_horizon = attributes & DELETE_HORIZON_ATTRIBUTE
    horizon = f"OptionalLong[{header.base_timestamp_ms}]" if has_horizon else "OptionalLong.empty"
    time_type = "LogAppendTime" if attributes & LOG_APPEND_TIME_ATTRIBUTE else "CreateTime"
    is_valid = header.size >= HEADER_SIZE and batch_crc(batch, 0, header.size) == header.crc
    return (
        f"baseOffset: {header.base_offset} lastOffset: {header.base_offset + header.last_offset_delta}"
        f" count: {header.record_count} baseSequence: {header.base_sequence} lastSequence: {last_sequence}"
        f" producerId: {header.producer_id} producerEpoch: {header.producer_epoch}"
        f" partitionLeaderEpoch: {header.leader_epoch}"
        f" isTransactional: {_java(bool(attributes & TRANSACTIONAL_ATTRIBUTE))}"
        f" isControl: {_java(header.is_control)} deleteHorizonMs: {horizon} position: {position}"
        f" {time_type}: {header.max_timestamp_ms} size: {header.size} magic: {header.magic}"
        f" compresscodec: {compression_of(header)} crc: {header.crc if has_crc else 0} isvalid: {_java(is_valid)}\n"
    )


def control_text(record: RawRecord, minor: tuple[int, int]) -> str:
    """Format a control record as kafka-dump-log does in the Kafka version `minor`, such as (3, 9).

    Raises UnreadableError where that tool throws an exception.
    """
    key, value = record.key or b"", record.value or b""
    if len(key) < _CONTROL_KEY_BYTES:
        raise UnreadableError(
            f"Invalid value size found for end control record key. Must have at least "
            f"{_CONTROL_KEY_BYTES} bytes, but found only {len(key)}"
        )
    number = int.from_bytes(key[2:4], "big", signed=True)
    if number in (ControlRecordType.ABORT, ControlRecordType.COMMIT):
        if len(value) < _MARKER_BYTES:
            raise UnreadableError("the end transaction marker is cut")
        epoch = int.from_bytes(value[2:_MARKER_BYTES], "big", signed=True)
        return f" endTxnMarker: {ControlRecordType(number).name} coordinatorEpoch: {epoch}"
    label, since = _LABELS.get(number, ("", minor))
    if label and minor >= since:
        try:
            message, _ = CONTROL_RECORDS[number].decode_prefix(value, 0)
        except ProtocolError as error:
            raise UnreadableError(str(error)) from error
        return f" {label} {json_text(to_json(message, 0))}"
    return f" controlType: {'LEADER_CHANGE' if number == ControlRecordType.LEADER_CHANGE else 'UNKNOWN'}({number})"


def _size(part: bytes | None) -> int:
    return -1 if part is None else len(part)


def _sequence(record: RawRecord, header: BatchHeader) -> int:
    if header.base_sequence < 0:
        return -1
    return _incremented(header.base_sequence, record.offset - header.base_offset)


def _incremented(sequence: int, by: int) -> int:
    """Add to a producer sequence number, wrapping to 0 after the largest int32."""
    return sequence + by - (1 << 31 if sequence > _INT_MAX - by else 0)


def _java(value: bool) -> str:
    return "true" if value else "false"
