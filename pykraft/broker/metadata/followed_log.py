"""An in-memory broker's copy of the metadata log, replayed lazily when the metadata is read."""

import threading
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from pykraft.client.metadata_log import replay_snapshot
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.replay import apply_values
from pykraft.core.log.batch import (
    Batch,
    ControlRecordType,
    check_crc,
    decode_batch,
    iter_batches,
    iter_headers,
    read_header,
    whole_batches,
)
from pykraft.protocol.messages.fetch_response import SnapshotId
from pykraft.protocol.messages.kraft_version_record import KRaftVersionRecord
from pykraft.protocol.records.abort_transaction_record import AbortTransactionRecord
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord

type Subscriber = Callable[[MetadataImage, MetadataDelta | None], None]
"""Called with the image and its change; the change is None after a snapshot has replaced the image."""

_KEY_AT: Final = 1
"""The index of the record type in an encoded metadata record. All types so far fit in one varint byte."""
_MARKERS: Final = (BeginTransactionRecord.API_KEY, EndTransactionRecord.API_KEY, AbortTransactionRecord.API_KEY)


class FollowedLog:
    """An observer's copy of the metadata log.

    One thread appends; any thread may `read`. `end_offset` is the offset after the last record, and `last_epoch` is
    that record's epoch. The records before `high_watermark` are committed. With a `subscriber`, only the appending
    thread replays records, in `publish`, so that it can use `image` without a lock.
    """

    def __init__(self) -> None:
        self.end_offset = 0
        self.last_epoch = 0
        self.high_watermark = 0
        self.kraft_version = 0
        self.image = MetadataImage()
        self.subscriber: Subscriber | None = None
        self._is_replaced = False
        self._pending: deque[tuple[int, bytes, int]] = deque()
        """The batches not yet replayed, each as (next offset, fetched bytes, position in those bytes)."""
        self._transaction: list[bytes] | None = None
        """The records of the open transaction."""
        self._lock = threading.Lock()

    @property
    def committed_offset(self) -> int:
        """The last fetched offset that is committed, or -1; the broker reports it in its heartbeats."""
        if self.subscriber is not None:
            return self.image.offset
        return min(self.end_offset, self.high_watermark) - 1

    def append(self, records: bytes, *, keep: bool = True) -> None:
        """Append the whole batches of a Fetch response; without `keep` they only advance the offsets.

        Raises CorruptBatchError.
        """
        records = whole_batches(records)
        for position, header in iter_headers(records):
            if keep:
                check_crc(records, header, position)
                with self._lock:
                    self._pending.append((header.next_offset, records, position))
            self.end_offset, self.last_epoch = header.next_offset, header.leader_epoch

    def truncate(self, end_offset: int, epoch: int) -> None:
        """Forget the batches that end after `end_offset` or are of a later epoch; none of them can be committed."""
        with self._lock:
            while self._pending:
                last = read_header(*self._pending[-1][1:])
                if last.next_offset <= end_offset and last.leader_epoch <= epoch:
                    break
                self._pending.pop()
                end_offset = min(end_offset, last.base_offset)
        self.end_offset, self.last_epoch = min(self.end_offset, end_offset), epoch

    def load(self, end_offset: int, epoch: int, snapshot: bytes) -> None:
        """Replace the log with a snapshot. Raises CorruptBatchError, ProtocolError, ReplayError."""
        batches = list(iter_batches(snapshot))
        image = replay_snapshot(batches, SnapshotId(end_offset, epoch))
        for batch in batches:
            self._apply_control(batch)
        with self._lock:
            self.image, self._is_replaced = image, True
            self._pending.clear()
            self._transaction = None  # Its end is in the snapshot.
        self.end_offset, self.last_epoch = end_offset, epoch

    def read[T](self, fn: Callable[[MetadataImage], T]) -> T:
        """Call `fn` with the image of all committed records, and return its result.

        Raises ReplayError and ProtocolError for records that cannot be replayed.
        """
        with self._lock:
            if self.subscriber is None:
                self._replay()
            return fn(self.image)

    def publish(self) -> None:
        """Replay the newly committed records, and pass the image and the delta to the subscriber, if there is one.

        Raises ReplayError, ProtocolError.
        """
        if self.subscriber is not None:
            with self._lock:
                delta = self._replay()
            is_replaced, self._is_replaced = self._is_replaced, False
            self.subscriber(self.image, None if is_replaced else delta)

    def _replay(self) -> MetadataDelta:
        image = self.image
        while self._pending and self._pending[0][0] <= self.high_watermark:
            end_offset, data, position = self._pending.popleft()
            header, values, control_types = batch = decode_batch(data, position)
            if control_types:
                self._apply_control(batch)
            else:
                self._apply(image, values, header.base_offset, header.leader_epoch)
            image.offset, image.epoch = end_offset - 1, header.leader_epoch
        return image.take_delta() or MetadataDelta()

    def _apply_control(self, batch: Batch) -> None:
        for control_type, value in zip(batch.control_types, batch.values, strict=False):
            if control_type == ControlRecordType.KRAFT_VERSION:
                self.kraft_version = KRaftVersionRecord.decode(value, 0).kraft_version

    def _apply(self, image: MetadataImage, values: Sequence[bytes], base_offset: int, epoch: int) -> None:
        """Apply records to the image. A transaction's records are held until it ends, or dropped on abort (KIP-868)."""
        if self._transaction is None and not any(value[_KEY_AT] in _MARKERS for value in values):
            apply_values(image, values, range(base_offset, base_offset + len(values)), epoch)
            return
        for offset, value in enumerate(values, base_offset):
            match value[_KEY_AT]:
                case BeginTransactionRecord.API_KEY:
                    self._transaction = []
                case EndTransactionRecord.API_KEY:
                    for each in self._transaction or ():
                        apply_values(image, [each], [offset], epoch)
                    self._transaction = None
                case AbortTransactionRecord.API_KEY:
                    self._transaction = None
                case _ if self._transaction is not None:
                    self._transaction.append(value)
                case _:
                    apply_values(image, [value], [offset], epoch)
