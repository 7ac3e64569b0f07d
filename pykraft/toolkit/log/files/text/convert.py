"""Turns the text of a dump into segments and snapshots in a private directory, and says what the text lacks.

Offsets stay as they are: a NoOpRecord stands in for each record that is missing or cannot be used.
"""

import codecs
import re
from collections.abc import Iterator, Sequence
from itertools import groupby
from pathlib import Path
from typing import Final, NamedTuple

from pykraft.common.user_files import read_lines
from pykraft.core.image.metadata_version import FEATURE_NAME
from pykraft.core.log.batch import ControlRecordType, encode_batch, encode_batches, encode_control_batch
from pykraft.core.log.batch_walk import file_bytes
from pykraft.core.log.checkpoint import CheckpointWriter, checkpoint_name
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.core.log.files import open_private
from pykraft.core.log.no_ops import NO_OP_VALUE
from pykraft.core.log.segment import segment_name
from pykraft.protocol.messages.snapshot_header_record import SnapshotHeaderRecord
from pykraft.toolkit.log.errors import NotALogError
from pykraft.toolkit.log.files.text.coverage import Coverage, fits_idle_time, gaps_in
from pykraft.toolkit.log.files.text.entries import ENTRY_CHARACTERS_MAX
from pykraft.toolkit.log.files.text.excerpt import EarlyChange, Excerpt
from pykraft.toolkit.log.files.text.parser import UNKNOWN, Defects, Parser, TextRecord, TextSnapshot

RECORDS_MAX: Final = 10_000_000
"""The maximum span of offsets in a text dump. The text may have twice as many entries, since batches count too."""
_OF_THE_QUORUM: Final = (ControlRecordType.KRAFT_VERSION, ControlRecordType.KRAFT_VOTERS)
_BOOTSTRAP_OFFSET_MAX: Final = 3
_OFFSET_BYTES: Final = 8


class Original(NamedTuple):
    """The records and snapshots of a text as they were read, without any stand-ins."""

    records: Sequence[TextRecord]
    snapshots: Sequence[tuple[OffsetAndEpoch, list[TextRecord]]]
    defects: Defects


class Conversion:
    """Converts a text dump to binary log files.

    `lacks` has a sentence for each thing that is missing from the text. `early_changes` are changes of partitions whose
    earlier state is unknown. An incomplete text also gets a `coverage`, and `files_as_read` with only its real records.
    `doubts` say why the records may be wrong. `original` is kept if there is a coverage or a doubt.
    """

    def __init__(self, path: Path, shown: Path, directory: Path) -> None:
        """Write the log into `directory`; errors name the file as `shown`. Raises NotALogError, LogError, OSError."""
        self.lacks: list[str] = []
        self.early_changes: Sequence[EarlyChange] = ()
        self.coverage: Coverage | None = None
        self.files_as_read: list[Path] = []
        self.doubts: tuple[str, ...] = ()
        self._misses_changes = self._had_running_broker = False
        self._shown, self._directory = shown, directory
        parser = self._parse(path)
        records = self._in_order(parser.records)
        snapshots = sorted(self._placed(parser.snapshots, records), key=lambda pair: pair[0])
        if not records and not snapshots:
            raise NotALogError(f"{shown} has only a part of a snapshot, which does not tell its offset")
        first = records[0].offset if records else snapshots[-1][0].offset
        # Of a log that begins later than at offset 0, only what follows a snapshot can be replayed.
        base = next((each for each in snapshots[::-1] if each[0].offset <= first), snapshots[0] if snapshots else None)
        if first == 0 and records:
            base = None
        start = first if base is None else min(first, base[0].offset)
        is_whole = self._check(start, records, [] if base is None else base[1], parser)
        as_read = records, snapshots
        if not is_whole or (base is None and first > 0):
            readable, snapshot = [each for each in records if each.value is not None], base
            records, base = self._make_replayable(records, base)
            self.coverage = self._coverage(readable, snapshot, parser, len(records) - len(readable))
            if not is_whole and not self.coverage.seems_idle:
                self.lacks.append(
                    "each state and old value is the last that the text shows, also that a broker is fenced, and a"
                    " topic, partition or config that is not shown may still exist"
                )
            self._write_as_read(readable, snapshots)
            snapshots = [] if base is None else [base]
        self.original = self._original(*as_read, parser)
        for end, content in snapshots:
            self._write_snapshot(end, content)
        if records:
            with open(directory / segment_name(start), "xb", opener=open_private) as file:
                file.writelines(_batches(start, records))

    def _original(
        self, records: list[TextRecord], snapshots: list[tuple[OffsetAndEpoch, list[TextRecord]]], parser: Parser
    ) -> Original | None:
        if (coverage := self.coverage) is None and not self.doubts:
            return None
        idle = sum(map(len, coverage.gaps)) if coverage is not None and coverage.seems_idle else None
        return Original(records, snapshots, Defects(parser.unnumbered, parser.unplaced, parser.damaged_batches, idle))

    def _parse(self, path: Path) -> Parser:
        parser = Parser()
        with file_bytes(path) as data:
            if all(re.search("ffset".encode(codec), data) for codec in ("utf-8", "utf-16-le")):
                raise NotALogError(
                    f"{self._shown} changes between UTF-8 and UTF-16 in its middle: save each part as UTF-8, and join"
                    " the parts again"
                )
        with path.open("rb") as file:
            pieces = filter(None, read_lines(file, ENTRY_CHARACTERS_MAX))
            # A line also ends at CR, and a shortened one may end inside a character.
            lines = (codecs.utf_8_decode(each)[0] for piece in pieces for each in piece.splitlines())
            try:
                for count, _ in enumerate(parser.read(lines)):
                    if count > 2 * RECORDS_MAX:
                        raise self._too_large()
            except UnicodeDecodeError:
                raise NotALogError(f"{self._shown} has bytes that are not UTF-8 text: save it as UTF-8") from None
        every = [each for records in (parser.records, *(s.records for s in parser.snapshots)) for each in records]
        if not any(each.value is not None and each.control_type is None for each in every):
            unread = parser.unplaced + sum(each.value is None for each in every)
            if unread > parser.undecoded:
                raise NotALogError(
                    f"{self._shown} has {unread} metadata record(s), and all are shortened or of an unknown type or"
                    " version: paste the whole lines"
                )
            if unread or not every:
                raise NotALogError(
                    f"{self._shown} has no line with the payload of a record: run kafka-dump-log with"
                    " --cluster-metadata-decoder on a file of __cluster_metadata-0, and paste the whole lines"
                )
            raise NotALogError(
                f"{self._shown} has only control records, such as elections: add the lines of the metadata records"
            )
        return parser

    def _too_large(self) -> NotALogError:
        return NotALogError(
            f"{self._shown} spans more than {RECORDS_MAX:,} records, the limit for a text: read a part of it at a"
            " time, or the binary files"
        )

    def _in_order(self, records: list[TextRecord]) -> list[TextRecord]:
        """Sort the records by offset, drop duplicates, and raise each leader epoch to at least the previous one."""
        ordered: list[TextRecord] = []
        records.sort(key=lambda record: (record.offset, record.value is None))
        epoch, conflicts = next((record.epoch for record in records if record.epoch != UNKNOWN), 0), list[int]()
        for record in records:
            if ordered and ordered[-1].offset == record.offset:
                if record.value not in (None, ordered[-1].value):
                    conflicts.append(record.offset)
                continue
            epoch = max(epoch, record.epoch)
            ordered.append(record if record.epoch == epoch else record._replace(epoch=epoch))
        if conflicts:
            raise NotALogError(
                f"{self._shown} has different records at offset {conflicts[0]}: put the text of each log or snapshot"
                " into a file of its own"
            )
        return ordered

    def _placed(
        self, snapshots: Sequence[TextSnapshot], records: Sequence[TextRecord]
    ) -> Iterator[tuple[OffsetAndEpoch, list[TextRecord]]]:
        """Yield (end offset and epoch, records) for the snapshots to keep from a text dump.

        The bootstrap snapshot is kept only if there are no log `records`. Incomplete snapshots are dropped if there is
        a complete one, or if `records` start at offset 0.
        """
        found: dict[OffsetAndEpoch, list[TextRecord]] = {}
        for snapshot in snapshots:
            end = snapshot.end or _end_by_time(snapshot.records, records)
            if snapshot.records and (end.offset or not records):
                found[end] = max(snapshot.records, found.get(end, []), key=len)
        complete = {end: content for end, content in found.items() if _is_complete(content)}
        yield from (complete if complete or (records and not records[0].offset) else found).items()

    def _check(self, start: int, records: Sequence[TextRecord], base: Sequence[TextRecord], parser: Parser) -> bool:
        """Describe the dump's gaps and defects in `self.lacks`. Return whether it is complete from offset `start`."""
        if records and records[-1].offset - start > RECORDS_MAX:
            raise self._too_large()
        if parser.damaged_batches:
            self.doubts = (f"{parser.damaged_batches} batch(es) had a wrong CRC, so their records may be wrong",)
            self.lacks += self.doubts
        if parser.adjusted:
            self.lacks.append(f"{parser.adjusted} record(s) do not match Kafka's schema: only known fields are read")
        known = len(self.lacks)
        if parser.unnumbered:
            self.lacks.append(f"{parser.unnumbered} record(s) have no offset or no time: they are numbered in order")
        if parser.unplaced:
            self.lacks.append(f"{parser.unplaced} record(s) without an offset are cut off or cannot be read")
        if gaps := gaps_in(start, records):
            count = sum(map(len, gaps))
            self.lacks.append(f"{count} record(s) are missing between offsets {gaps[0][0]} and {gaps[-1][-1]}")
        if unread := [each.offset for each in records if each.value is None]:
            self.lacks.append(f"{len(unread)} record(s) are cut off or cannot be read, the first at offset {unread[0]}")
        if base and not _is_complete(base):
            self.lacks.append("the snapshot is incomplete")
        return len(self.lacks) == known

    def _make_replayable(
        self, records: list[TextRecord], base: tuple[OffsetAndEpoch, list[TextRecord]] | None
    ) -> tuple[list[TextRecord], tuple[OffsetAndEpoch, list[TextRecord]] | None]:
        """Make an incomplete text replayable: return repaired records, and a snapshot with placeholders if needed."""
        first = records[0] if records else None
        lacks_beginning = first is not None and first.offset > 0 if base is None else not _is_complete(base[1])
        if base is None and first is not None and lacks_beginning:
            base = OffsetAndEpoch(first.offset, first.epoch), []
            self.lacks.insert(0, f"it begins at offset {first.offset}, and lacks what earlier records created")
        later = [each for each in records if base is None or each.offset >= base[0].offset]
        every = [*(base[1] if base else ()), *later]
        excerpt = Excerpt(every, lacks_beginning=lacks_beginning)
        if base is not None:
            time_ms = _contained_time_ms(base[1]) or (first.timestamp_ms if first else 0)
            header = SnapshotHeaderRecord(last_contained_log_timestamp=time_ms).encode(0)
            content = [TextRecord(0, 0, time_ms, 0, ControlRecordType.SNAPSHOT_HEADER, header)]
            content += [TextRecord(0, 0, time_ms, 0, None, each) for each in excerpt.stand_ins]
            base = base[0], [*content, *map(excerpt.repaired, base[1])]
        records = [*records[: len(records) - len(later)], *map(excerpt.repaired, later)]
        self.early_changes, self._had_running_broker = excerpt.early_changes, excerpt.had_running_broker
        begun = excerpt.open_transaction  # The end of a transaction is as small as a NoOpRecord.
        may_miss_end = begun is not None and gaps_in(begun, [each for each in later if each.offset >= begun])
        self._misses_changes = bool(
            excerpt.misses_changes or excerpt.left_out or excerpt.stand_ins or may_miss_end or not excerpt.is_plausible
        )
        self.lacks += _consequences(excerpt)
        if not _sets_version(every):
            self.lacks.append("metadata.version is unknown, and is shown as the lowest")
        return records, base

    def _coverage(
        self,
        records: list[TextRecord],
        base: tuple[OffsetAndEpoch, list[TextRecord]] | None,
        parser: Parser,
        unread: int,
    ) -> Coverage:
        start, content = (0, []) if base is None else (base[0].offset, base[1])
        records = [each for each in records if each.offset >= start]
        gaps, unread = gaps_in(start, records), unread + parser.unplaced + sum(each.value is None for each in content)
        if base is None:  # Only control records come before the bootstrap records.
            has_beginning = bool(records) and (
                all(each in parser.idle_offsets for each in range(records[0].offset))
                or (records[0].offset <= _BOOTSTRAP_OFFSET_MAX and _sets_version(records[:2]))
            )
            timed = records
        else:
            has_beginning = _is_complete(content)
            timed = [TextRecord(start - 1, 0, _contained_time_ms(content), 0, None, b""), *records]
            gaps = gaps if has_beginning else [range(start - 1, start), *gaps]
        seems_idle = (
            has_beginning
            and not (unread or parser.unnumbered or self._misses_changes)
            and not any(parser.busy_offsets.intersection(gap) for gap in gaps)
            # Times alone do not tell brokers that never ran from a filter that has removed each unfencing.
            and (self._had_running_broker or bool(parser.idle_offsets))
            and fits_idle_time(timed, parser.idle_offsets)
        )
        if parser.inherited is not None:  # The copy has lost the header lines, which told more than the times.
            seems_idle = parser.inherited.idle == sum(map(len, gaps)) and not (unread or self._misses_changes)
        state = [each._replace(offset=start - 1, timestamp_ms=0) for each in content if each.value is not None]
        return Coverage([*state, *records], gaps, unread, not parser.unnumbered, seems_idle)

    def _write_as_read(
        self, records: Sequence[TextRecord], snapshots: Sequence[tuple[OffsetAndEpoch, list[TextRecord]]]
    ) -> None:
        files = {segment_name(each.offset): records for each in records[:1]}
        for end, content in snapshots:
            files[checkpoint_name(end)] = [each._replace(epoch=end.epoch) for each in content if each.value is not None]
        (self._directory / "as-read").mkdir(mode=0o700)
        for name in sorted(filter(files.get, files)):
            self.files_as_read.append(self._directory / "as-read" / name)
            with open(self.files_as_read[-1], "xb", opener=open_private) as file:
                file.writelines(_batches(0, files[name], fills_gaps=False))

    def _write_snapshot(self, end: OffsetAndEpoch, records: Sequence[TextRecord]) -> None:
        quorum = [(kind, value) for *_, kind, value in records if kind in _OF_THE_QUORUM and value]
        writer = CheckpointWriter(
            self._directory,
            end,
            last_contained_timestamp_ms=_contained_time_ms(records),
            timestamp_ms=records[0].timestamp_ms,
            quorum_records=quorum,
        )
        if values := [each.value for each in records if each.value is not None and each.control_type is None]:
            writer.append(values)
        writer.finish()


def _consequences(excerpt: Excerpt) -> Iterator[str]:
    if excerpt.unknown_brokers:
        brokers = ", ".join(map(str, excerpt.unknown_brokers))
        yield f"broker(s) {brokers} have no registration in it, so their state is unknown: an image has them running"
    if excerpt.unknown_topics:
        yield f"the names of {excerpt.unknown_topics} topic(s) are missing: they are shown by their ids"
    if excerpt.unknown_partitions:
        yield (
            f"the earlier states of {len(excerpt.unknown_partitions)} partition(s) are missing: each appears once its"
            " leader and ISR are known, with only the replicas that the text shows, and without its epochs"
        )
    if excerpt.left_out:
        yield f"{excerpt.left_out} record(s) that depend on missing ones are left out"


def _sets_version(records: Sequence[TextRecord]) -> bool:
    return any(each.value and FEATURE_NAME.encode() in each.value[:32] for each in records)


def _is_complete(snapshot: Sequence[TextRecord]) -> bool:
    return (
        snapshot[-1].control_type == ControlRecordType.SNAPSHOT_FOOTER
        and [each.offset for each in snapshot] == [*range(len(snapshot))]
        and all(each.value is not None for each in snapshot)
    )


def _contained_time_ms(snapshot: Sequence[TextRecord]) -> int:
    """Return the last contained log timestamp from a snapshot's header, or else its first record's timestamp."""
    for record in snapshot[:1]:
        if record.control_type == ControlRecordType.SNAPSHOT_HEADER and record.value is not None:
            return SnapshotHeaderRecord.decode(record.value, 0).last_contained_log_timestamp
        return record.timestamp_ms
    return 0


def _end_by_time(snapshot: Sequence[TextRecord], records: Sequence[TextRecord]) -> OffsetAndEpoch:
    """Estimate a snapshot's end offset and epoch by timestamp, since a JSON dump does not include that offset."""
    time_ms, epoch = _contained_time_ms(snapshot), max(0, snapshot[0].epoch)
    if not records or not time_ms:
        return OffsetAndEpoch(0, epoch)
    contained = next((each for each in reversed(records) if each.timestamp_ms <= time_ms), None)
    return OffsetAndEpoch(records[0].offset if contained is None else contained.offset + 1, epoch)


def _batches(offset: int, records: Sequence[TextRecord], *, fills_gaps: bool = True) -> Iterator[bytes]:
    """Yield the batches of a segment that begins at `offset`."""

    def batch_of(pair: tuple[int, TextRecord]) -> tuple[object, ...]:
        index, each = pair
        return each.offset - index, *each[1:4], each.control_type is not None and each.value is not None

    before = records[0]
    for (*_, is_control), pairs in groupby(enumerate(records), batch_of):
        batch = [each for _, each in pairs]
        first = batch[0]
        # The CRC does not cover the offset, so one encoded batch serves for the whole gap.
        if fills_gaps and offset < first.offset:
            no_op = encode_batch(
                [NO_OP_VALUE], base_offset=0, leader_epoch=before.epoch, timestamp_ms=before.timestamp_ms
            )
            yield from (each.to_bytes(_OFFSET_BYTES) + no_op[_OFFSET_BYTES:] for each in range(offset, first.offset))
        place = {"base_offset": first.offset, "leader_epoch": first.epoch, "timestamp_ms": first.timestamp_ms}
        if is_control:
            yield encode_control_batch([(each.control_type or 0, each.value or b"") for each in batch], **place)
        else:
            yield from encode_batches([each.value or NO_OP_VALUE for each in batch], atomic=False, **place)
        offset, before = batch[-1].offset + 1, first
