"""Stores the part of a recorded log that has been replayed, in a directory that the web UI and log commands read."""

import weakref
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from pathlib import Path

from pykraft.core.log.batch import Batch, encode_batch, encode_control_batch
from pykraft.core.log.checkpoint import checkpoint_name
from pykraft.core.log.epochs import EpochCache, OffsetAndEpoch
from pykraft.core.log.files import open_private
from pykraft.core.log.no_ops import NO_OP_BATCH_BYTES
from pykraft.core.log.segment import segment_name


class ServedLog:
    """A log that begins at offset 0 or with one snapshot, and only grows. All of it is committed.

    Implements `LogFacts` and `SnapshotFiles`. All methods raise OSError.
    """

    def __init__(self, directory: Path, snapshot: OffsetAndEpoch | None, content: Iterable[Batch]) -> None:
        """Create the log in a new directory. With a `snapshot`, it starts there, and `content` has its batches."""
        directory.mkdir(mode=0o700, parents=True)
        self.directory = directory
        self.snapshots = [] if snapshot is None else [snapshot]
        self.earliest_snapshot = self.latest_snapshot = snapshot
        self.start_offset = self.end_offset = 0 if snapshot is None else snapshot.offset
        self._epochs = EpochCache()
        self._bases, self._positions = array("q"), array("q", [0])
        if snapshot is not None:
            self._epochs.assign(snapshot.epoch, snapshot.offset)
            with open(directory / checkpoint_name(snapshot), "xb", opener=open_private) as file:
                file.writelines(_encoded(each, each.header.base_offset) for each in content)
        self._segment = directory / segment_name(self.start_offset)
        self._file = open(self._segment, "ab", opener=open_private)  # noqa: SIM115 - closed with this object
        weakref.finalize(self, self._file.close)

    @property
    def last_epoch(self) -> int:
        return self._epochs.latest or 0

    def end_offset_for_epoch(self, epoch: int) -> OffsetAndEpoch:
        found = self._epochs.end_offset_for(epoch, self.end_offset)
        return OffsetAndEpoch(self.end_offset, self.last_epoch) if found is None else found

    def append(self, batches: Iterable[Batch]) -> None:
        """Append batches to the log, leaving out any leading records that the snapshot already covers."""
        encoded = []
        for batch in batches:
            encoded.append(_encoded(batch, self.end_offset))
            self._epochs.assign(batch.header.leader_epoch, self.end_offset)
            self._bases.append(self.end_offset)
            self._positions.append(self._positions[-1] + len(encoded[-1]))
            self.end_offset = batch.header.next_offset
        self._append(encoded)

    def append_no_ops(self, run: bytes) -> None:
        """Append encoded batches of one NoOpRecord each. They must be valid, and have the epoch of the last batch."""
        size, count = NO_OP_BATCH_BYTES, len(run) // NO_OP_BATCH_BYTES
        self._bases.extend(range(self.end_offset, self.end_offset + count))
        self._positions.extend(range(self._positions[-1] + size, self._positions[-1] + len(run) + 1, size))
        self.end_offset += count
        self._append([run])

    def _append(self, encoded: list[bytes]) -> None:
        self._file.writelines(encoded)
        self._file.flush()

    def read(self, offset: int, bytes_max: int) -> bytes:
        """Return the batches from the one that holds `offset`: at least one, otherwise at most `bytes_max`."""
        first = max(0, bisect_right(self._bases, offset) - 1)
        begin = self._positions[first]
        end = self._positions[max(first + 1, bisect_left(self._positions, begin + bytes_max + 1) - 1)]
        with self._segment.open("rb") as file:
            file.seek(begin)
            return file.read(end - begin)


def _encoded(batch: Batch, first_offset: int) -> bytes:
    header, values, control_types = batch
    skipped = first_offset - header.base_offset
    place = {"base_offset": first_offset, "leader_epoch": header.leader_epoch, "timestamp_ms": header.base_timestamp_ms}
    if control_types:
        return encode_control_batch([*zip(control_types, values, strict=True)][skipped:], **place)
    return encode_batch(values[skipped:], **place)
