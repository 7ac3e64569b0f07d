"""Writes an edited copy of a log: drops records, rewrites ids, hosts and names, and corrects offsets and CRCs.

A dropped record is replaced by a NoOpRecord, so that all offsets stay. If the log is renumbered, the record is removed
and later offsets move down. Broker epochs move with them, since they are the offsets of registrations. A snapshot
includes the effects of dropped records, so it is rebuilt from the edited log.

If the log begins after offset 0, its oldest snapshot cannot be rebuilt, and the dropped record types are removed from
that snapshot instead. If that would leave the effect of a dropped record, the copy gets no snapshot.

The copy of an excerpt is a text with the same gaps, so that nobody takes it for a whole log.
"""

import re
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import chain
from pathlib import Path
from typing import Any, Final

from pykraft.common.path_checks import exists, is_dir
from pykraft.common.spelling import nearest
from pykraft.common.user_files import read_bytes
from pykraft.config.properties import Properties
from pykraft.core.image.snapshot import UnwritableMetadataError, snapshot_records
from pykraft.core.log.batch import Batch, ControlRecordType, encode_batches, encode_control_batch, read_header
from pykraft.core.log.checkpoint import (
    BOOTSTRAP_NAME,
    CheckpointWriter,
    checkpoint_name,
    iter_checkpoint,
    last_contained_timestamp_ms,
)
from pykraft.core.log.epochs import EpochCache, OffsetAndEpoch
from pykraft.core.log.files import open_private
from pykraft.core.log.quorum_state import read_quorum_state, write_quorum_state
from pykraft.core.log.segment import segment_name
from pykraft.protocol.api_tables import RECORDS
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.message import AnyStruct, Message
from pykraft.protocol.messages.leader_change_message import LeaderChangeMessage
from pykraft.protocol.messages.voters_record import VotersRecord
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.record_frame import ApiMessageAndVersion, decode_record, encode_record
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.toolkit.log.checks.verify import Finding, first_new_finding
from pykraft.toolkit.log.editing.anonymise import Names, drop_unknown_fields
from pykraft.toolkit.log.errors import NotALogError, RecordError
from pykraft.toolkit.log.files.locate import Checkpoint
from pykraft.toolkit.log.files.reader import Progress, StoredLog
from pykraft.toolkit.log.files.text.convert import Original
from pykraft.toolkit.log.files.text.edited import edited_lines
from pykraft.toolkit.log.files.text.parser import TextRecord
from pykraft.toolkit.log.files.text.source import original_of
from pykraft.toolkit.log.records.record_text import type_name
from pykraft.toolkit.log.records.secrets import without_placeholders
from pykraft.toolkit.log.records.unknown_types import REMEDY, SKIPPED, unknown_type

NODE_ID_FIELDS: Final = frozenset({"broker_id", "controller_id", "leader", "leader_id", "voter_id"})
NODE_ID_LISTS: Final = frozenset(
    {"replicas", "isr", "removing_replicas", "adding_replicas", "eligible_leader_replicas", "last_known_elr"}
)
FENCING_RECORDS: Final = frozenset({"FenceBrokerRecord", "UnfenceBrokerRecord"})
"""The record types whose fields `id` and `epoch` refer to a broker. In other records, `id` is an ACL's id."""
_SNAPSHOT_TYPES: Final = frozenset({
    "ACCESS_CONTROL_ENTRY_RECORD", "CLIENT_QUOTA_RECORD", "CONFIG_RECORD", "DELEGATION_TOKEN_RECORD",
    "FEATURE_LEVEL_RECORD", "PARTITION_RECORD", "PRODUCER_IDS_RECORD", "REGISTER_BROKER_RECORD",
    "REGISTER_CONTROLLER_RECORD", "TOPIC_RECORD", "USER_SCRAM_CREDENTIAL_RECORD", "ZK_MIGRATION_STATE_RECORD",
})  # fmt: skip
"""The record types that snapshots consist of. Changes and removals appear in a snapshot only through their effects."""
BROKER_RESOURCES: Final = frozenset({4, 8})
"""The ConfigRecord resource types whose name is a node id."""

NAMING_CONTROL_RECORDS: Final[Mapping[int, type[LeaderChangeMessage | VotersRecord]]] = {
    ControlRecordType.LEADER_CHANGE: LeaderChangeMessage,
    ControlRecordType.KRAFT_VOTERS: VotersRecord,
}
"""The control records that name nodes and hosts."""

PARTITION_METADATA_NAME: Final = "partition.metadata"

CHECKPOINT_RECORDS_PER_WRITE: Final = 1_000

_ENTRY: Final = re.compile(r"(\d+)(?:-(\d+))?")


@dataclass(frozen=True, slots=True)
class Edits:
    """What to change. `hosts` maps a host, or host:port, to another; `drop` holds record types (`NO_OP_RECORD`),
    offsets and ranges of offsets (`12-40`)."""

    drop: tuple[str, ...] = ()
    node_ids: Mapping[int, int] = field(default_factory=dict)
    hosts: Mapping[str, str] = field(default_factory=dict)
    anonymise: bool = False
    renumber: bool = False
    used: set[str | int] = field(default_factory=set, compare=False)
    """The entries of `drop`, and the keys of `node_ids` and `hosts`, that have matched something so far."""

    def node_id(self, old: int) -> int:
        """Return the id that a node has in the copy."""
        if old in self.node_ids:
            self.used.add(old)
        return self.node_ids.get(old, old)

    def require_used(self, root: Path) -> None:
        """Raise NotALogError for an edit that has matched nothing in the log at `root`."""
        wanted = {"record": self.drop, "node": self.node_ids, "listener at": self.hosts}
        for noun, entries in wanted.items():
            if unused := [str(each) for each in entries if each not in self.used]:
                raise NotALogError(f"{root} has no {noun} {unused[0]}: correct that edit, or leave it out")

    def drops(self) -> Callable[[int, str], bool]:
        """Return a predicate of (offset, record type) that says whether to drop a record.

        Raises ValueError for an invalid entry in `drop`.
        """
        known = {type_name(name) for name in RECORDS.values()}
        types: set[str] = set()
        ranges: dict[str, range] = {}
        for entry in self.drop:
            match = _ENTRY.fullmatch(entry)
            if match is not None:
                ranges[entry] = range(int(match[1]), int(match[2] or match[1]) + 1)
            elif entry in known:
                types.add(entry)
            else:
                raise ValueError(
                    f"{entry!r} is neither a record type{_hint(entry, known)} nor an offset or a range such as 12-40"
                )

        def drops(offset: int, kind: str) -> bool:
            matches = [entry for entry, offsets in ranges.items() if offset in offsets] + [kind] * (kind in types)
            self.used.update(matches)
            return bool(matches)

        return drops


@dataclass(slots=True)
class EditReport:
    """The record counts of an edit. `left_out` lists the snapshots that could not be rebuilt, with the reasons."""

    records: int = 0
    dropped: int = 0
    changed: int = 0
    left_out: list[str] = field(default_factory=list)
    contradiction: Finding | None = None
    """The first defect that the copy has because records were dropped."""


class Editor:
    """Rewrites the records and batches of one file, or of all segments of a log, in order.

    All editors of a log share `names`, so that a name gets the same pseudonym in every file.
    """

    def __init__(self, edits: Edits, names: Names | None = None) -> None:
        self.report = EditReport()
        self.names = names if names is not None else Names()
        self.first_lasting_drop: int | None = None
        """The first offset of a dropped record whose effect stays in a snapshot, even without the dropped types."""
        self._edits = edits
        self._drops = edits.drops()
        self._offset: int | None = None
        self._new_offsets: dict[int, int] = {}

    def batch(self, batch: Batch) -> list[bytes]:
        """Edit a batch, and return the encoded batches that replace it."""
        header = batch.header
        if self._offset is None:
            self._offset = 0 if self._edits.renumber else header.base_offset
        place = {"leader_epoch": header.leader_epoch, "timestamp_ms": header.base_timestamp_ms}
        if header.is_control:
            records = self.control_records(batch)
            made = [encode_control_batch(records, base_offset=self._offset, **place)]
            self._number(range(header.base_offset, header.next_offset))
            return made
        base = self._offset
        values = [*self._values(batch.values, header.base_offset)]
        return encode_batches(values, base_offset=base, atomic=True, **place) if values else []

    def new_offset(self, offset: int) -> int:
        """Map an original offset to its offset in the copy. A removed record maps to its successor."""
        return self._new_offsets.get(offset, offset) if self._edits.renumber else offset

    def new_end(self, end: int) -> int:
        """Map an exclusive end offset in the original log to the matching end offset in the copy."""
        return self._new_offsets.get(end, self.end_offset) if self._edits.renumber else end

    @property
    def end_offset(self) -> int:
        return self._offset or 0

    def _number(self, offsets: Iterable[int]) -> None:
        assert self._offset is not None
        for offset in offsets:
            if self._edits.renumber:
                self._new_offsets[offset] = self._offset
            self._offset += 1

    def _values(self, values: Iterable[bytes], base_offset: int) -> Iterable[bytes]:
        assert self._offset is not None
        for offset, value in enumerate(values, base_offset):
            self.report.records += 1
            # A record that is dropped by its offset need not be readable.
            record = None if self._drops(offset, "") or value is SKIPPED else _decoded(value, offset)
            kind = "" if record is None else type_name(type(record.message).__name__)
            if record is None or self._drops(offset, kind):
                self.report.dropped += 1
                if self.first_lasting_drop is None and kind not in _SNAPSHOT_TYPES and kind != "NO_OP_RECORD":
                    self.first_lasting_drop = offset
                if self._edits.renumber:
                    self._new_offsets[offset] = self._offset
                    continue
                record = ApiMessageAndVersion(NoOpRecord(), 0)
            self._number((offset,))
            self._rewrite(record.message)
            made = without_placeholders(encode_record(record.message, record.version))
            self.report.changed += made != value
            yield made

    def text_record(self, record: TextRecord) -> bytes:
        """Return the edited value of a readable record of a text dump."""
        assert record.value is not None
        if record.control_type is not None:
            return self._control(record.control_type, record.value)
        self._offset = record.offset
        (made,) = self._values([record.value], record.offset)
        return made

    def control_records(self, batch: Batch) -> list[tuple[int, bytes]]:
        """Return (type, edited value) for each record of a control batch."""
        return [
            (kind, self._control(kind, value)) for kind, value in zip(batch.control_types, batch.values, strict=True)
        ]

    def _control(self, number: int, value: bytes) -> bytes:
        cls = NAMING_CONTROL_RECORDS.get(number)
        if cls is None:
            return value
        message = cls.decode(value, int.from_bytes(value[:2], "big", signed=True))
        self._rewrite(message)
        return message.encode(message.version)

    def _rewrite(self, message: Message) -> None:
        if type(message).__name__ in FENCING_RECORDS:
            fenced: Any = message
            fenced.id, fenced.epoch = self._node(fenced.id), self.new_offset(fenced.epoch)
        if type(message).__name__ == "ConfigRecord":
            config: Any = message
            if config.resource_type in BROKER_RESOURCES and config.resource_name.isdecimal():
                config.resource_name = str(self._node(int(config.resource_name)))
        hosts = self._edits.hosts
        real_hosts = [(endpoint, endpoint.host) for endpoint in _endpoints(message)] if hosts else []
        if self._edits.anonymise:
            self.names.rewrite(message)
        self._rewrite_fields(message)
        for endpoint, real_host in real_hosts:
            # In an anonymised copy, a mapping may name either the real host or its pseudonym.
            port = endpoint.port
            self._edits.used.update((real_host, endpoint.host, f"{real_host}:{port}", f"{endpoint.host}:{port}"))
            if address := mapped_address(hosts, real_host, port) or mapped_address(hosts, endpoint.host, port):
                endpoint.host, endpoint.port = address

    def _rewrite_fields(self, struct: AnyStruct) -> None:
        if self._edits.anonymise:
            drop_unknown_fields(struct)
        for name in struct.__struct_fields__:
            value = getattr(struct, name)
            if name in NODE_ID_FIELDS:
                setattr(struct, name, self._node(value))
            elif name in NODE_ID_LISTS and value:
                setattr(struct, name, [self._node(one) for one in value])
            elif name == "broker_epoch":
                setattr(struct, name, self.new_offset(value))
            elif isinstance(value, list) and value and isinstance(value[0], AnyStruct):
                for one in value:
                    self._rewrite_fields(one)

    def _node(self, number: int) -> int:
        return self._edits.node_id(number)


def _endpoints(struct: AnyStruct) -> Iterator[Any]:
    """Yield each struct in a record, at any depth, that has a host and a port."""
    if hasattr(struct, "host") and hasattr(struct, "port"):
        yield struct
    for name in struct.__struct_fields__:
        value = getattr(struct, name)
        if isinstance(value, list) and value and isinstance(value[0], AnyStruct):
            for nested in value:
                yield from _endpoints(nested)


def mapped_address(hosts: Mapping[str, str], host: str, port: int) -> tuple[str, int] | None:
    """Return the address to which `hosts` maps an address or its host, or None if it names neither."""
    target = hosts.get(f"{host}:{port}") or hosts.get(host)
    if target is None:
        return None
    new_host, colon, new_port = target.rpartition(":")
    return (new_host, int(new_port)) if colon else (target, port)


def _decoded(value: bytes, offset: int) -> ApiMessageAndVersion:
    try:
        return decode_record(value)
    except ProtocolError as error:
        remedy = f"--drop {offset} leaves it out" if unknown_type(value) is None else REMEDY
        raise NotALogError(f"offset {offset} has no readable record: {error}; {remedy}") from error


def _hint(entry: str, known: Iterable[str]) -> str:
    """Return a hint for the error about an unknown record type: the closest name, or an example."""
    short = {name.removesuffix("_RECORD"): name for name in known}
    found = nearest(entry.upper().removesuffix("_RECORD"), short)
    return f" (did you mean {short[found]}?)" if found else " such as NO_OP_RECORD"


def edit(
    log: StoredLog, target: Path, edits: Edits, progress: Progress | None = None, names: Names | None = None
) -> EditReport:
    """Write an edited copy of a log to `target`: a file if the log is one file or an excerpt, otherwise a directory.

    Pass an empty `names` to collect the pseudonyms. Partial output is removed on failure. Raises NotALogError if the
    target exists, the log cannot be renumbered or an edit matches nothing,
    CorruptLogError, ProtocolError, OSError.
    """
    if exists(target):
        raise NotALogError(f"{target} exists: name a new one")
    if edits.renumber and log.start_offset > 0:
        raise NotALogError(f"{log.root} begins at offset {log.start_offset}: only a log from 0 on can be renumbered")
    original = original_of(log.root)
    if edits.renumber and original is not None:
        raise NotALogError(f"{log.root.name} is an excerpt: only a whole log can be renumbered")
    if original is None:
        log.require_no_doubt("the copy would seem to be whole")
    names, edits = names or Names(), replace(edits, used=set())
    if edits.anonymise:
        names.learn(_messages(log, edits, progress) if original is None else _text_messages(original, edits))
    part = target.with_name(f"{target.name}.part")
    try:
        if original is not None:
            editor = _write_text(original, part, edits, names)
        elif is_dir(log.root):
            editor = _Copy(log, edits, part, names).write(progress)
        else:
            editor = _write_file(log, part, Editor(edits, names), progress)
        edits.require_used(log.root)
        part.rename(target)
    finally:
        if is_dir(part):
            shutil.rmtree(part)
        else:
            part.unlink(missing_ok=True)
    if edits.drop and original is None:
        with suppress(NotALogError):  # A copy without any batch has no contradiction.
            editor.report.contradiction = first_new_finding(log, target, editor.new_end, progress)
    return editor.report


def _messages(log: StoredLog, edits: Edits, progress: Progress | None) -> Iterator[Message]:
    """Yield the decoded records of the segments and then of the snapshots, except those that `edits` drops."""
    drops = edits.drops()
    if log.segments:
        for logged in log.batches(progress, no_ops="last"):
            for offset, message in _readable(logged.batch):
                if not drops(offset, type_name(type(message).__name__)):
                    yield message
    snapshots = [checkpoint.path for checkpoint in log.checkpoints]
    if is_dir(log.root) and exists(bootstrap := log.root.parent / BOOTSTRAP_NAME):
        snapshots.append(bootstrap)
    for path in snapshots:
        for batch in log.snapshot_batches(path):
            yield from (message for _, message in _readable(batch) if not drops(-1, type_name(type(message).__name__)))


def _text_messages(original: Original, edits: Edits) -> Iterator[Message]:
    """Yield the decoded records of an excerpt and then of its snapshots, except those that `edits` drops."""
    drops = edits.drops()
    of_snapshots = (each._replace(offset=-1) for _, content in original.snapshots for each in content)
    for record in chain(original.records, of_snapshots):
        if record.value is not None and record.control_type is None:
            message = decode_record(record.value).message
            if not drops(record.offset, type_name(type(message).__name__)):
                yield message


def _write_text(original: Original, target: Path, edits: Edits, names: Names) -> Editor:
    editor, of_snapshots = Editor(edits, names), Editor(_without_offsets(edits), names)
    with open(target, "xb", opener=open_private) as file:
        lines = edited_lines(original, of_snapshots.text_record, editor.text_record)
        file.writelines(f"{line}\n".encode() for line in lines)
    return editor if original.records else of_snapshots


def _without_offsets(edits: Edits) -> Edits:
    """Return the edits for a snapshot, whose offsets differ from the log's: records are dropped only by type."""
    return replace(edits, drop=tuple(entry for entry in edits.drop if not _ENTRY.fullmatch(entry)), renumber=False)


def _readable(batch: Batch) -> Iterator[tuple[int, Message]]:
    """Yield (offset, message) for each metadata record, skipping undecodable records, which `Editor` reports."""
    if not batch.header.is_control:
        for offset, value in enumerate(batch.values, batch.header.base_offset):
            with suppress(ProtocolError):
                yield offset, decode_record(value).message


def _write_file(log: StoredLog, target: Path, editor: Editor, progress: Progress | None) -> Editor:
    found = log.checkpoints[0] if log.checkpoints else None
    batches = log.snapshot_batches(found.path) if found else (logged.batch for logged in log.batches(progress))
    with open(target, "xb", opener=open_private) as file:
        for batch in batches:
            file.writelines(editor.batch(batch))
    return editor


class _Copy:
    """Writes the edited copy of a whole log directory."""

    def __init__(self, log: StoredLog, edits: Edits, target: Path, names: Names) -> None:
        self._log, self._edits, self._target = log, edits, target
        self._directory = target / METADATA_DIRECTORY
        self._editor = Editor(edits, names)

    def write(self, progress: Progress | None) -> Editor:
        self._directory.mkdir(parents=True)
        self._segments(progress)
        self._snapshots()
        self._copy_state_files()
        return self._editor

    def _snapshots(self) -> None:
        log, dropped = self._log, self._editor.first_lasting_drop
        ends = [each.end.offset for each in log.checkpoints if each.end.offset >= log.start_offset]
        base_end = min(ends) if ends and log.start_offset > 0 else log.start_offset
        for checkpoint in log.checkpoints:
            if not self._edits.drop or checkpoint.end.offset <= log.start_offset:
                self._rewrite(checkpoint)
            elif dropped is not None and dropped < base_end:
                self._editor.report.left_out.append(
                    f"{checkpoint.path.name}: it includes the dropped record at offset {dropped}, and the log begins"
                    f" at offset {log.start_offset}. No controller can start on this copy"
                )
            elif checkpoint.end.offset == base_end:
                self._rewrite(checkpoint)
            else:
                self._rebuild_snapshot(checkpoint)

    def _segments(self, progress: Progress | None) -> None:
        log, editor = self._log, self._editor
        epochs = EpochCache()
        source: Path | None = None
        path = self._directory / segment_name(log.start_offset)
        for logged in log.batches(progress):
            if logged.path != source:
                source = logged.path
                path = self._directory / segment_name(editor.end_offset or log.start_offset)
            with open(path, "ab", opener=open_private) as file:
                for made in editor.batch(logged.batch):
                    header = read_header(made)
                    epochs.assign(header.leader_epoch, header.base_offset)
                    file.write(made)
        epochs.write(self._directory)

    def _rewrite(self, checkpoint: Checkpoint) -> None:
        """Write an edited copy of a snapshot."""
        name = checkpoint_name(OffsetAndEpoch(*checkpoint.end))
        self._rewrite_file(checkpoint.path, self._directory / name, _without_offsets(self._edits))

    def _rewrite_file(self, source: Path, target: Path, edits: Edits) -> None:
        editor = Editor(edits, self._editor.names)
        with open(target, "xb", opener=open_private) as file:
            for batch in self._log.snapshot_batches(source):
                file.writelines(editor.batch(batch))

    def _rebuild_snapshot(self, checkpoint: Checkpoint) -> None:
        """Rebuild a snapshot from the edited log, because the original includes the effects of dropped records."""
        offset, epoch = checkpoint.end
        end = OffsetAndEpoch(self._editor.new_end(offset), epoch)
        try:
            image = StoredLog.at(self._directory).image(end.offset - 1)
            records = [encode_record(record.message, record.version) for record in snapshot_records(image)]
        except (RecordError, NotALogError, UnwritableMetadataError, ValueError) as error:
            # After records were dropped, a contradiction is no sign of a split brain, so that advice is omitted.
            reason = error.args[0] if isinstance(error, RecordError) else error
            self._editor.report.left_out.append(f"{checkpoint.path.name}: {reason}")
            return
        first = next(iter_checkpoint(checkpoint.path))
        kept = (ControlRecordType.KRAFT_VERSION, ControlRecordType.KRAFT_VOTERS)
        writer = CheckpointWriter(
            self._directory,
            end,
            last_contained_timestamp_ms=last_contained_timestamp_ms(checkpoint.path),
            timestamp_ms=first.header.base_timestamp_ms,
            quorum_records=[record for record in self._editor.control_records(first) if record[0] in kept],
        )
        try:
            for start in range(0, len(records), CHECKPOINT_RECORDS_PER_WRITE):
                writer.append(records[start : start + CHECKPOINT_RECORDS_PER_WRITE])
            writer.finish()
        finally:
            writer.abandon()

    def _copy_state_files(self) -> None:
        """Copy meta.properties, partition.metadata, quorum-state and the bootstrap checkpoint, mapping node ids."""
        log, edits = self._log, self._edits
        source = log.root / PARTITION_METADATA_NAME
        if exists(source):
            (self._directory / PARTITION_METADATA_NAME).write_bytes(read_bytes(source))
        bootstrap = log.root.parent / BOOTSTRAP_NAME
        if exists(bootstrap):
            self._rewrite_file(bootstrap, self._target / BOOTSTRAP_NAME, replace(edits, drop=(), renumber=False))
        properties = log.root.parent / "meta.properties"
        if exists(properties):
            meta = Properties.read(properties)
            for key in ("node.id", "broker.id"):
                if (text := meta.get(key, "").strip()).isdecimal():
                    meta[key] = str(edits.node_id(int(text)))
            (self._target / "meta.properties").write_bytes(bytes(meta))
        state = read_quorum_state(log.root)
        if state is not None:
            state.leader_id = edits.node_id(state.leader_id)
            state.voted_id = edits.node_id(state.voted_id)
            for voter in state.current_voters or ():
                voter.voter_id = edits.node_id(voter.voter_id)
            # Version 1, of dynamic quorums, holds no voters.
            write_quorum_state(self._directory, state, 0 if state.current_voters else 1)
