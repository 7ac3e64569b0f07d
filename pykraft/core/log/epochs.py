"""Which leader epoch began at which offset, and the file `leader-epoch-checkpoint` that stores it."""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from pykraft.core.log.errors import LogStateError
from pykraft.core.log.files import read_state_file, replace_file

FILE_NAME = "leader-epoch-checkpoint"
LEADER_EPOCH_MAX = 2**31 - 1
"""The highest possible leader epoch, after which no leader can be elected."""


class OffsetAndEpoch(NamedTuple):
    """A point in the log: the offset after the last record, and the leader epoch of that record."""

    offset: int
    epoch: int

    @property
    def order(self) -> tuple[int, int]:
        """The sort key (epoch, offset).

        As in Kafka the epoch comes first, because a newer leader may have truncated.
        """
        return self.epoch, self.offset


def latest_epoch_on_file(directory: Path) -> int | None:
    """Return the newest epoch in `leader-epoch-checkpoint`, or None if that file is missing or has no entries.

    The file is written before the first batch of an epoch, by Kafka too, so no batch has a newer one. Raises
    `LogStateError` for a file that cannot be parsed, OSError.
    """
    return max((epoch for epoch, _ in read_epochs(directory)), default=None)


def read_epochs(directory: Path) -> list[tuple[int, int]]:
    """Read the (epoch, start offset) entries of `leader-epoch-checkpoint`, if any. Raises LogStateError, OSError."""
    path = directory / FILE_NAME
    text = read_state_file(path)
    if text is None:
        return []
    lines = text.split("\n")
    try:
        version, count = int(lines[0]), int(lines[1])
        entries = [(int(epoch), int(start)) for epoch, start in map(str.split, lines[2 : 2 + count])]
        if version != 0 or len(entries) != count:
            raise ValueError
    except ValueError, IndexError:
        raise LogStateError(path, "is not a leader epoch checkpoint: remove it, it is rebuilt from the log") from None
    return entries


class EpochCache:
    """The leader epochs in the log with their start offsets, in ascending order.

    The entries are derived from the batches. `leader-epoch-checkpoint` is written for Kafka's controller, which reads
    it when it takes the directory over. Kafka: `storage/internals/epoch/LeaderEpochFileCache.java`.
    """

    def __init__(self) -> None:
        self._epochs: list[int] = []
        self._starts: list[int] = []

    @property
    def latest(self) -> int | None:
        """The last epoch that wrote a record; None for an empty log."""
        return self._epochs[-1] if self._epochs else None

    def entries(self) -> list[tuple[int, int]]:
        """(epoch, start offset) of every epoch, ascending."""
        return list(zip(self._epochs, self._starts, strict=True))

    def assign(self, epoch: int, start_offset: int) -> None:
        """Record that `epoch` starts at `start_offset`, unless it is not newer than the latest known epoch."""
        if not self._epochs or epoch > self._epochs[-1]:
            self._epochs.append(epoch)
            self._starts.append(start_offset)

    def truncate_from_start(self, start_offset: int) -> None:
        """Drop the epochs that end before the new log start offset, and move the first one's start to that offset."""
        gone = bisect_right(self._starts, start_offset) - 1
        if gone >= 0:
            del self._epochs[:gone], self._starts[:gone]
            self._starts[0] = start_offset

    def truncate_from_end(self, end_offset: int) -> None:
        """Remove the epochs that begin at or after `end_offset`, to which the log was truncated."""
        kept = bisect_left(self._starts, end_offset)
        del self._epochs[kept:], self._starts[kept:]

    def end_offset_for(self, epoch: int, end_offset: int) -> OffsetAndEpoch | None:
        """Return (end offset, epoch) of the largest known epoch <= `epoch`. `end_offset` is the log end offset.

        Returns None if `epoch` is newer than all known epochs, and (the first epoch's start offset, `epoch`) if it is
        older.
        """
        i = bisect_right(self._epochs, epoch)
        if not self._epochs or epoch > self._epochs[-1]:
            return None
        if i == 0:
            return OffsetAndEpoch(self._starts[0], epoch)
        end = self._starts[i] if i < len(self._starts) else end_offset
        return OffsetAndEpoch(end, self._epochs[i - 1])

    def text(self, *pending: tuple[int, int]) -> str:
        """Return the text of `leader-epoch-checkpoint`, with each (epoch, start offset) of `pending` appended."""
        rows = [*self.entries(), *pending]
        return "".join([f"0\n{len(rows)}\n", *(f"{epoch} {start}\n" for epoch, start in rows)])

    def end_of_epoch(self, epoch: int, log_end_offset: int, snapshots: Sequence[OffsetAndEpoch]) -> OffsetAndEpoch:
        """Return the end offset of the largest epoch <= `epoch`, together with that epoch.

        If `epoch` is newer than all known epochs, the result is (log end, last epoch). If it is older than all, the
        result is (log start, `epoch`), or the snapshot that the log starts with. Kafka:
        `KafkaMetadataLog.endOffsetForEpoch`.
        """
        found = self.end_offset_for(epoch, log_end_offset)
        if found is None:
            without_records = snapshots[-1].epoch if snapshots else 0
            return OffsetAndEpoch(log_end_offset, without_records if self.latest is None else self.latest)
        return snapshots[0] if snapshots and found == (snapshots[0].offset, epoch) else found

    def write(self, directory: Path, *pending: tuple[int, int]) -> None:
        """Replace `leader-epoch-checkpoint` in `directory`, unless its content is already correct. Raises OSError."""
        path, text = directory / FILE_NAME, self.text(*pending)
        try:
            if read_state_file(path) == text:
                return
        except LogStateError:
            pass
        replace_file(path, text)
