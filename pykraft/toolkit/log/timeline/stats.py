"""Statistics of a metadata log: record and byte counts by type, topic, broker and hour."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, Final

import msgspec

from pykraft.core.image.model import ConfigResource, ResourceType
from pykraft.core.log.batch import Batch, ControlRecordType
from pykraft.core.log.checkpoint import last_contained_timestamp_ms
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.record_frame import decode_record
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.uuids import Uuid, uuid_to_text
from pykraft.toolkit.log.errors import NotALogError
from pykraft.toolkit.log.files.reader import Progress, StoredLog
from pykraft.toolkit.log.records.formatting import HOUR_MS, clock
from pykraft.toolkit.log.records.record_bytes import KIND
from pykraft.toolkit.log.records.record_text import UnreadableRecordError, frame_of, type_name
from pykraft.toolkit.log.records.unknown_types import SKIPPED
from pykraft.toolkit.log.timeline.changes import broker_of
from pykraft.toolkit.log.timeline.points import NEVER, Window

_TOPIC_ID: Final = slice(7, 23)
"""The position of the topic id in an encoded PartitionRecord or PartitionChangeRecord."""
_OF_PARTITIONS: Final = {
    bytes([each.API_KEY]): type_name(each.__name__) for each in (PartitionRecord, PartitionChangeRecord)
}
_NO_OP, _TOPIC = (bytes([each.API_KEY]) for each in (NoOpRecord, TopicRecord))


class Share(msgspec.Struct, omit_defaults=True):
    """Record and byte counts for one record type, topic, broker or hour, or the whole log; `by` says which.

    `bytes` includes each record's share of its batch header. For a broker, `fenced` counts its fencings and `shutdowns`
    its controlled shutdowns.
    """

    by: str
    name: str
    records: int
    bytes: int
    fenced: int | None = None
    shutdowns: int | None = None


def stats(log: StoredLog, window: Window, progress: Progress | None = None) -> list[Share]:
    """Return record and byte counts for the part of the log in `window`. Raises LogError, OSError.

    The total comes first, then the counts by type, topic and broker (largest first), then those by hour. For a log
    without segments, the newest snapshot is counted. For an incomplete text dump, only the records in the dump are.
    """
    counter, offset = _Counter(), -1
    if not log.segments:
        if window != Window():
            raise NotALogError(f"{log.root} is only a snapshot, whose records have no offsets or times to select")
        path = log.checkpoints[-1].path
        time_ms = last_contained_timestamp_ms(path)
        batches = (logged.batch for logged in log.excerpt_batches()) if log.is_excerpt else log.snapshot_batches(path)
        for batch in batches:
            counter.add(batch, 0, NEVER, 1, time_ms)
        return [*counter.shares()]
    first, last, first_ms, last_ms = window
    for logged in log.excerpt_batches() if log.is_excerpt else window.batches(log, progress, None):
        header = logged.batch.header
        base, time_ms = header.base_offset, header.max_timestamp_ms
        offset = base + header.last_offset_delta
        if base > last or time_ms > last_ms:
            break
        if offset < first or time_ms < first_ms or base < first:
            counter.learn_names(logged.batch.values)
        if offset >= first and time_ms >= first_ms:
            counter.add(logged.batch, max(0, first - base), last + 1 - base, logged.skipped + 1, time_ms)
    window.require_reached(log, offset)
    window.require_records(log)
    for checkpoint in log.checkpoints:
        if counter.lacks_names():
            for batch in log.snapshot_batches(checkpoint.path):
                counter.learn_names(batch.values)
    return [*counter.shares()]


def _tally() -> defaultdict[Any, list[int]]:
    return defaultdict(lambda: [0, 0])


class _Counter:
    """Tallies of records and bytes. Records of partitions and NoOpRecords are counted without being decoded."""

    def __init__(self) -> None:
        self._types, self._topics, self._brokers, self._hours = _tally(), _tally(), _tally(), _tally()
        self._stops = _tally()
        self._names: dict[Uuid, str] = {}

    def add(self, batch: Batch, begin: int, end: int, times: int, time_ms: int) -> None:
        """Add the records `begin:end` of a batch to the statistics, each weighted by `times`."""
        header, values, control_types = batch
        overhead, rest = divmod(header.size - sum(map(len, values)), len(values) or 1)
        hour = self._hours[time_ms // HOUR_MS]
        for at in range(begin, min(end, len(values))):
            value = values[at]
            size, kind = (len(value) + overhead + (at < rest)) * times, value[KIND]
            if control_types:
                tallies = [self._types[_control_name(control_types[at])]]
            elif kind in _OF_PARTITIONS:
                tallies = [self._types[_OF_PARTITIONS[kind]], self._topics[value[_TOPIC_ID]]]
            elif kind == _NO_OP:
                tallies = [self._types["skipped record" if value is SKIPPED else "NO_OP_RECORD"]]
            else:
                tallies = [*self._tallies(value)]
            for tally in (hour, *tallies):
                tally[0] += times
                tally[1] += size

    def _tallies(self, value: bytes) -> Iterator[list[int]]:
        try:
            record: Any = decode_record(value).message
        except ProtocolError:
            yield self._types[_unreadable_name(value)]
            return
        name = type_name(type(record).__name__)
        yield self._types[name]
        broker = getattr(record, "id" if name.endswith("FENCE_BROKER_RECORD") else "broker_id", None)
        if name == "TOPIC_RECORD":
            self._names[record.topic_id] = record.name
        if name == "CONFIG_RECORD":
            broker = broker_of(ConfigResource(record.resource_type, record.resource_name))
            if record.resource_type == ResourceType.TOPIC:
                yield self._topics[record.resource_name]
        elif topic := getattr(record, "topic_id", None) or getattr(record, "topic_name", None):
            yield self._topics[topic]
        if broker is not None:
            yield self._brokers[broker]
            is_change = name == "BROKER_REGISTRATION_CHANGE_RECORD"
            self._stops[broker][0] += name == "FENCE_BROKER_RECORD" or (is_change and record.fenced == 1)
            self._stops[broker][1] += is_change and record.in_controlled_shutdown == 1

    def learn_names(self, values: Sequence[bytes]) -> None:
        """Remember the topic name for each TopicRecord in `values`, without adding to the statistics."""
        for value in values:
            if value[KIND] == _TOPIC:
                with suppress(ProtocolError):
                    record: Any = decode_record(value).message
                    self._names[record.topic_id] = record.name

    def lacks_names(self) -> bool:
        """Return whether a counted topic is known only by its id."""
        return any(isinstance(key, bytes) and key not in self._names for key in self._topics)

    def shares(self) -> Iterator[Share]:
        """Yield the total, then the counts by type, topic, broker and hour."""
        topics = _tally()
        for key, (records, size) in self._topics.items():
            tally = topics[key if isinstance(key, str) else self._names.get(key) or f"id {uuid_to_text(key)}"]
            tally[:] = tally[0] + records, tally[1] + size
        yield Share("total", "all", *(sum(each[at] for each in self._types.values()) for at in (0, 1)))
        for by, tallies in (("type", self._types), ("topic", topics), ("broker", self._brokers)):
            for key, (records, size) in sorted(tallies.items(), key=lambda pair: (-pair[1][1], pair[0])):
                yield Share(by, str(key), records, size, *(self._stops[key] if by == "broker" else ()))
        for hour, (records, size) in sorted(self._hours.items()):
            yield Share("hour", clock(hour * HOUR_MS, with_day=True).removesuffix(":00"), records, size)


def _control_name(code: int) -> str:
    try:
        return ControlRecordType(code).name
    except ValueError:
        return f"unknown control record {code}"


def _unreadable_name(value: bytes) -> str:
    try:
        return f"unreadable record of type {frame_of(value)[0]}"
    except UnreadableRecordError:
        return "unreadable record"
