"""The transactions in a log: which are open, which were aborted, and how far the log is stable; no IO.

Sources: ProducerStateManager.java, TransactionIndex.java.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator
from operator import attrgetter
from typing import Final

import msgspec

_MARKER_OFFSET: Final = attrgetter("marker_offset")


class EndedTransaction(msgspec.Struct, frozen=True, gc=False):
    """A transaction with records and a marker.

    `open_from` is the first offset of the oldest transaction that was open when the marker was appended.
    """

    producer_id: int
    first_offset: int
    marker_offset: int
    is_aborted: bool
    open_from: int


class TransactionIndex:
    """A log's open and ended transactions. It is derived from the log alone, so leaders and followers agree.

    `open` has the first offset of each producer's transaction without a marker, in ascending order.
    """

    __slots__ = ("_ended", "open")

    def __init__(self) -> None:
        self.open: dict[int, int] = {}
        self._ended: list[EndedTransaction] = []

    def end(self, producer_id: int, marker_offset: int, *, is_aborted: bool) -> None:
        """Note a marker, which has no effect unless the producer has an open transaction."""
        if producer_id in self.open:
            open_from = next(iter(self.open.values()))
            first_offset = self.open.pop(producer_id)
            self._ended.append(EndedTransaction(producer_id, first_offset, marker_offset, is_aborted, open_from))

    def stable_offset(self, high_watermark: int) -> int:
        """Return the first offset of the oldest transaction without a replicated marker, at most the high watermark."""
        ended = self._ended
        if ended and ended[-1].marker_offset >= high_watermark:
            return min(high_watermark, ended[self._position(high_watermark)].open_from)
        return min(high_watermark, next(iter(self.open.values()))) if self.open else high_watermark

    def aborted(self, offset: int, end_offset: int) -> Iterator[EndedTransaction]:
        """Yield the aborted transactions that overlap a range of offsets, in the order of their markers."""
        for position in range(self._position(offset), len(self._ended)):
            each = self._ended[position]
            if each.open_from >= end_offset:
                return
            if each.is_aborted and each.first_offset < end_offset:
                yield each

    def truncate(self, end_offset: int) -> None:
        """Forget the offsets from `end_offset` on. A transaction that loses only its marker is open again."""
        kept = self._position(end_offset)
        begun = [*self.open.items(), *((each.producer_id, each.first_offset) for each in self._ended[kept:])]
        self.open = dict(sorted((each for each in begun if each[1] < end_offset), key=lambda each: each[1]))
        del self._ended[kept:]

    def delete_before(self, offset: int) -> None:
        """Forget the transactions whose markers are before an offset."""
        del self._ended[: self._position(offset)]

    def forget(self, is_cleaned: Callable[[EndedTransaction], bool]) -> None:
        """Remove the ended transactions for which `is_cleaned` returns true.

        It must select only transactions below the last stable offset whose records have been compacted away.
        """
        self._ended = [each for each in self._ended if not is_cleaned(each)]

    def _position(self, offset: int) -> int:
        return bisect_left(self._ended, offset, key=_MARKER_OFFSET)
