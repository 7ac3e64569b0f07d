"""Reads a log as a consumer with isolation.level=read_committed does; no IO."""

from collections import defaultdict, deque
from collections.abc import Iterator

from pykraft.broker.storage.record_batch import decode_records
from pykraft.broker.storage.replica_log import SimulatedLog
from pykraft.broker.storage.transaction_index import EndedTransaction
from pykraft.core.log.batch import TRANSACTIONAL_ATTRIBUTE, BatchHeader, read_header


def committed_batches(log: SimulatedLog, offset: int) -> Iterator[tuple[BatchHeader, bytes]]:
    """Yield the batches from `offset` to the last stable offset, skipping markers and aborted transactions."""
    aborted = defaultdict[int, deque[EndedTransaction]](deque)
    for each in log.aborted_transactions(offset, log.size_bytes):
        aborted[each.producer_id].append(each)
    for batch in log.batches(offset, log.last_stable_offset):
        header = read_header(batch)
        aborts = aborted[header.producer_id]
        while aborts and aborts[0].marker_offset < header.base_offset:
            aborts.popleft()
        is_aborted = (
            aborts and aborts[0].first_offset < header.next_offset and header.attributes & TRANSACTIONAL_ATTRIBUTE
        )
        if not (header.is_control or is_aborted):
            yield header, batch


def count_committed(log: SimulatedLog, offset: int = 0) -> int:
    """Return the number of records that a read_committed consumer would read, starting at `offset`."""
    offset = max(offset, log.start_offset)
    if offset >= log.last_stable_offset:
        return 0
    batches: Iterator[tuple[BatchHeader, bytes]] = committed_batches(log, offset)
    later = 0
    if next(log.aborted_transactions(offset, log.size_bytes), None) is None:
        # Only the first batch can count in part, and the log knows the sum of the others.
        if (first := next(batches, None)) is None:
            return 0
        batches, later = iter([first]), log.count_records(first[0].next_offset, log.last_stable_offset)
    return later + sum(
        header.record_count if header.base_offset >= offset else sum(r.offset >= offset for r in decode_records(batch))
        for header, batch in batches
    )


def last_committed_batch(log: SimulatedLog) -> bytes | None:
    """Return the last batch with a record that a read_committed consumer would read. The search begins at the end."""
    offset, distance = log.last_stable_offset, 1
    while offset > log.start_offset:
        offset, distance = max(log.start_offset, offset - distance), 2 * distance
        if found := [batch for header, batch in committed_batches(log, offset) if header.record_count]:
            return found[-1]
    return None
