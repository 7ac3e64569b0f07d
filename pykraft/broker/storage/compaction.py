"""Compacts a log to the latest record of each key, as Kafka's log cleaner does; no IO.

Sources: LogCleaner.scala, LogCleanerManager.scala, MemoryRecords.filterTo, KIP-534.
"""

from bisect import bisect_left
from collections.abc import Generator, Iterator, Sequence
from typing import Final

from pykraft.broker.storage.compression import Compression, compress
from pykraft.broker.storage.log_validator import LogConfig
from pykraft.broker.storage.record_batch import records_of, with_crc
from pykraft.broker.storage.replica_log import SimulatedLog
from pykraft.broker.storage.retention import batch_segments
from pykraft.broker.storage.segments import Segment
from pykraft.core.log import batch_walk
from pykraft.core.log.batch import (
    COMPRESSION_MASK,
    DELETE_HORIZON_ATTRIBUTE,
    TRANSACTIONAL_ATTRIBUTE,
    BatchHeader,
    read_header,
    signed_varint,
)

STEP_BYTES: Final = 16 * 1024
"""The bytes that compaction reads before it yields, so that the broker can serve requests in between."""
_INT64_MAX: Final = 2**63 - 1
_NO_TIME: Final = -1


def due_offset(log: SimulatedLog, config: LogConfig, now_ms: int) -> int | None:
    """Return the offset up to which Kafka would compact a log now, or None if the log is not dirty enough."""
    segments, dirty_offset = log.segments.all, _dirty_offset(log)
    if len(segments) < 2 or dirty_offset >= segments[-1].base_offset:
        return None
    first, end = log.segments.index(dirty_offset), log.segments.index(log.last_stable_offset)
    if config.min_compaction_lag_ms > 0:
        ripe_ms = now_ms - config.min_compaction_lag_ms
        end = next((index for index in range(first, end) if segments[index].latest_ms > ripe_ms), end)
    dirty_bytes = sum(each.size_bytes for each in segments[first:end])
    clean_bytes = sum(each.size_bytes for each in segments if each.base_offset < dirty_offset)
    is_overdue = any(0 < each.first_ms < now_ms - config.max_compaction_lag_ms for each in segments[first:-1])
    if dirty_bytes and (is_overdue or dirty_bytes / (clean_bytes + dirty_bytes) > config.min_dirty_ratio):
        return segments[end].base_offset
    return None


def _cleanable_offset(log: SimulatedLog, config: LogConfig, now_ms: int) -> int:
    """Return the offset up to which Kafka could compact a log now, if each batch were a closed segment."""
    stable_offset, lag_ms = log.last_stable_offset, config.min_compaction_lag_ms
    dirty = batch_segments(log, _dirty_offset(log), stable_offset) if lag_ms > 0 else ()
    return next((each.base_offset for each in dirty if each.latest_ms > now_ms - lag_ms), stable_offset)


def compact_now(
    log: SimulatedLog, config: LogConfig, now_ms: int, others: Sequence[SimulatedLog] = ()
) -> Iterator[None]:
    """Run `compact` on everything that Kafka could compact at `now_ms`, including the active segment."""
    while (end_offset := _cleanable_offset(log, config, now_ms)) > log.start_offset:
        log.split_segment(end_offset)
        if (yield from compact(log, config, end_offset, now_ms, others)):
            return


def _dirty_offset(log: SimulatedLog) -> int:
    return max(log.segments.cleaned_offset, log.start_offset)


def compact(
    log: SimulatedLog, config: LogConfig, end_offset: int, now_ms: int, others: Sequence[SimulatedLog] = ()
) -> Generator[None, None, bool]:
    """Compact a log up to `end_offset`, a stable offset at a segment boundary, yielding between steps.

    The log changes only in the last step. Returns False, and changes nothing, if the segments were changed in the
    meantime other than by appends. `others` are the logs of other replicas: to save memory, a rewritten batch is
    replaced by an identical batch from those logs, if there is one.
    """
    version, batches = log.segments.version, list(log.batches(log.start_offset, end_offset))
    cleaning = _Round(log, config, end_offset, now_ms)
    for step in _steps(batches):
        for batch in step:
            cleaning.note_keys(batch)
        yield
    kept: list[bytes] = []
    headers: list[BatchHeader] = []
    for step in _steps(batches):
        for batch in step:
            if (cleaned := cleaning.cleaned(batch)) is not None:
                headers.append(header := read_header(cleaned))
                copies = (each.find_copy(cleaned, header.next_offset) for each in others if cleaned is not batch)
                kept.append(next(filter(None, copies), cleaned))
        yield
    if log.segments.version != version:
        return False
    count = bisect_left(log.segments.all, end_offset, key=lambda each: each.base_offset)
    log.segments.replace(0, count, _merged(log.segments.all[:count], headers, end_offset, log.segments.bytes_max))
    log.segments.cleaned_offset = end_offset
    log.replace_before(end_offset, kept, [each.next_offset for each in headers])
    log.producers.transactions.forget(lambda each: each.marker_offset in cleaning.lone_markers)
    return True


def _steps(batches: Sequence[bytes]) -> Iterator[Sequence[bytes]]:
    start = size_bytes = 0
    for end, batch in enumerate(batches, 1):
        size_bytes += len(batch)
        if size_bytes >= STEP_BYTES or end == len(batches):
            yield batches[start:end]
            start, size_bytes = end, 0


def _merged(old: Sequence[Segment], batches: Sequence[BatchHeader], end_offset: int, bytes_max: int) -> list[Segment]:
    """Build the compacted batches' segments, merging adjacent `old` segments that totalled at most `bytes_max`."""
    merged, first, size_bytes, start = [], 0, 0, 0
    for index, segment in enumerate(old):
        size_bytes += segment.size_bytes
        following = old[index + 1] if index + 1 < len(old) else None
        if following is None or size_bytes + following.size_bytes > bytes_max:
            offset = end_offset if following is None else following.base_offset
            end = bisect_left(batches, offset, start, key=lambda each: each.base_offset)
            merged.append(Segment.of(old[first].base_offset, batches[start:end], segment))
            first, size_bytes, start = index + 1, 0, end
    return merged


class _Round:
    """The state of one compaction, which makes two passes over the batches: first `note_keys`, then `cleaned`."""

    def __init__(self, log: SimulatedLog, config: LogConfig, end_offset: int, now_ms: int) -> None:
        self.lone_markers: set[int] = set()
        """The offsets of the transaction markers whose data batches have all been compacted away."""
        self._dirty_offset, self._end_offset, self._now_ms = _dirty_offset(log), end_offset, now_ms
        self._horizon_ms = now_ms + config.delete_retention_ms
        self._producers = {
            producer_id: (each.epoch, each.batches[-1].next_offset if each.batches else -1)
            for producer_id, each in log.producers.by_id.items()
        }
        """The epoch of each producer, and the offset after its last data in that epoch, or -1."""
        self._aborted: dict[int, list[tuple[int, int]]] = {}
        """Maps each producer id to its aborted transactions, in order, as (marker offset, first offset)."""
        for each in log.producers.transactions.aborted(log.start_offset, end_offset):
            self._aborted.setdefault(each.producer_id, []).append((each.marker_offset, each.first_offset))
        self._latest_offsets: dict[bytes | None, int] = {}
        self._in_transaction: set[int] = set()
        """The ids of the producers for which the second pass has seen a transactional batch, but no marker yet."""

    def note_keys(self, batch: bytes) -> None:
        """Remember the keys of a batch that has not been compacted yet."""
        header = read_header(batch)
        if header.next_offset > self._dirty_offset and not header.is_control and not self._is_aborted(header):
            for record, _ in _walk(header, records_of(header, batch)):
                self._latest_offsets[record.key] = record.offset

    def cleaned(self, batch: bytes) -> bytes | None:
        """Compact one batch. Return it unchanged, rebuilt with the same offsets, or None if it is dropped."""
        header = read_header(batch)
        has_horizon = bool(header.attributes & DELETE_HORIZON_ATTRIBUTE)
        is_past_horizon = has_horizon and header.base_timestamp_ms <= self._now_ms
        records, kept, needs_horizon = records_of(header, batch), [], False
        if header.is_control:
            # A marker outlives the records of its transaction by delete.retention.ms, as a tombstone does.
            needs_horizon = header.producer_id not in self._in_transaction
            if header.record_count:
                self._in_transaction.discard(header.producer_id)
                if needs_horizon:
                    self.lone_markers.add(header.base_offset)
            if not (needs_horizon and is_past_horizon):
                kept = list(_walk(header, records))
        else:
            if header.attributes & TRANSACTIONAL_ATTRIBUTE:
                self._in_transaction.add(header.producer_id)
            if not self._is_aborted(header):
                kept = [each for each in _walk(header, records) if self._keeps(each[0], is_past_horizon)]
                needs_horizon = any(record.value is None for record, _ in kept)
        if not kept:
            return _emptied(header, batch) if self._is_last(header) or self._is_last_of_producer(header) else None
        if needs_horizon and not has_horizon:
            return _rebuilt(header, records, kept, self._horizon_ms if self._horizon_ms <= _INT64_MAX else None)
        if len(kept) == header.record_count:
            return batch
        return _rebuilt(header, records, kept, header.base_timestamp_ms if has_horizon else None)

    def _keeps(self, record: batch_walk.RawRecord, is_past_horizon: bool) -> bool:
        is_latest = record.key is not None and record.offset >= self._latest_offsets.get(record.key, 0)
        return is_latest and (record.value is not None or not is_past_horizon)

    def _is_aborted(self, batch: BatchHeader) -> bool:
        aborted = self._aborted.get(batch.producer_id) if batch.attributes & TRANSACTIONAL_ATTRIBUTE else None
        if not aborted:
            return False
        index = bisect_left(aborted, (batch.base_offset,))
        return index < len(aborted) and aborted[index][1] < batch.next_offset

    def _is_last(self, batch: BatchHeader) -> bool:
        """Return whether a batch is the last one in the range being compacted.

        As in Kafka 4.0 and later, that batch is kept even if it is empty. Otherwise consumers might never reach the log
        end offset.
        """
        return batch.next_offset == self._end_offset

    def _is_last_of_producer(self, batch: BatchHeader) -> bool:
        """Return whether this is its producer's last data batch or, if there is none, a marker in the current epoch.

        New replicas learn the producer's sequence number or epoch from such a batch.
        """
        if (last := self._producers.get(batch.producer_id)) is None:
            return False
        epoch, next_offset = last
        return (
            batch.next_offset == next_offset if next_offset >= 0 else batch.is_control and batch.producer_epoch == epoch
        )


def _walk(header: BatchHeader, records: bytes) -> Iterator[tuple[batch_walk.RawRecord, slice]]:
    """Yield each record in a batch's decompressed bytes, with the slice that it occupies."""
    start = 0
    for record, end in batch_walk.records(
        records, header._replace(attributes=header.attributes & ~COMPRESSION_MASK), 0
    ):
        yield record, slice(start, end)
        start = end


def _emptied(header: BatchHeader, batch: bytes) -> bytes:
    if not header.record_count:
        return batch
    attributes = header.attributes & ~(COMPRESSION_MASK | DELETE_HORIZON_ATTRIBUTE)
    return with_crc(header._replace(attributes=attributes, base_timestamp_ms=_NO_TIME, record_count=0), b"")


def _rebuilt(
    header: BatchHeader, records: bytes, kept: Sequence[tuple[batch_walk.RawRecord, slice]], horizon_ms: int | None
) -> bytes:
    """Re-encode a batch with only the `kept` records, preserving its offsets and sequence numbers."""
    base_ms = kept[0][0].timestamp_ms if horizon_ms is None else horizon_ms
    parts: list[bytes] = []
    for record, place in kept:
        _, position = batch_walk.varint(records, place.start)
        _, position = batch_walk.varint(records, position + 1, bytes_max=10)
        body = b"\0" + signed_varint(record.timestamp_ms - base_ms) + records[position : place.stop]
        parts += signed_varint(len(body)), body
    header = header._replace(
        attributes=header.attributes | (0 if horizon_ms is None else DELETE_HORIZON_ATTRIBUTE),
        base_timestamp_ms=base_ms,
        max_timestamp_ms=max(record.timestamp_ms for record, _ in kept),
        record_count=len(kept),
    )
    return with_crc(header, compress(Compression(header.attributes & COMPRESSION_MASK), b"".join(parts)))
