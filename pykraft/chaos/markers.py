"""Uses a partition's transaction markers to tell committed records from aborted ones; no IO."""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from pykraft.broker.storage.record_batch import decode_records, read_marker
from pykraft.chaos.ranges import Ranges
from pykraft.core.log.batch import TRANSACTIONAL_ATTRIBUTE, BatchHeader, read_header


class _Marker(NamedTuple):
    offset: int
    timestamp_ms: int
    is_commit: bool


class Markers:
    """The transaction markers of one partition, by producer id.

    A record is committed or aborted by its producer's next marker.
    """

    def __init__(self) -> None:
        self._markers = defaultdict[int, list[_Marker]](list)

    def add(self, header: BatchHeader, batch: bytes) -> None:
        """Store the transaction marker in a control batch, unless compaction has removed it."""
        if (marker := read_marker(batch)) is not None:
            found = _Marker(header.base_offset, header.max_timestamp_ms, marker.is_commit)
            self._markers[header.producer_id].append(found)

    def truncate(self, end_offset: int) -> None:
        """Forget the markers from an offset on."""
        for markers in self._markers.values():
            del markers[bisect_left(markers, end_offset, key=lambda each: each.offset) :]

    def outcome(self, producer_id: int, offset: int) -> bool | None:
        """Return whether the transaction of a stored record has committed; None if it has no marker."""
        markers = self._markers.get(producer_id, [])
        index = bisect_left(markers, offset, key=lambda each: each.offset)
        return markers[index].is_commit if index < len(markers) else None

    def outcome_at(self, producer_id: int, time_s: float) -> bool | None:
        """Return whether the producer's first transaction marker from `time_s` on is a commit; None if there is none.

        This serves for records that were not stored and so have no offset.
        """
        markers = self._markers.get(producer_id, [])
        index = bisect_left(markers, int(time_s * 1000), key=lambda each: each.timestamp_ms)
        return markers[index].is_commit if index < len(markers) else None


def transaction_of(header: BatchHeader) -> int | None:
    """Return the producer id of a transactional batch."""
    return header.producer_id if header.attributes & TRANSACTIONAL_ATTRIBUTE else None


class Contents(NamedTuple):
    """A log's offsets, split into records that consumers must read (`due`) and records of `aborted` transactions.

    Neither set includes transaction markers, records of open transactions, or gaps left by compaction.
    """

    due: Ranges
    aborted: Ranges


def contents_of(batches: Iterable[bytes]) -> Contents:
    """Classify the offsets in `batches` as committed or aborted. The batches must reach to the log's end."""
    markers, data = Markers(), list[tuple[BatchHeader, bytes]]()
    for batch in batches:
        if (header := read_header(batch)).is_control:
            markers.add(header, batch)
        else:
            data.append((header, batch))
    contents = Contents(Ranges(), Ranges())
    for header, batch in data:
        producer_id = transaction_of(header)
        if (outcome := producer_id is None or markers.outcome(producer_id, header.base_offset)) is None:
            continue
        offsets = contents.due if outcome else contents.aborted
        if is_whole(header):
            offsets.add(header.base_offset, header.next_offset)
        else:
            for each in decode_records(batch):
                offsets.add(each.offset, each.offset + 1)
    return contents


def is_whole(header: BatchHeader) -> bool:
    """Return whether compaction has removed no record of a batch."""
    return header.record_count == header.last_offset_delta + 1
