"""Sets of offsets, kept as ranges."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator


class Ranges:
    """Sorted ranges (start, end) that neither overlap nor touch. An end is exclusive."""

    def __init__(self, offsets: Iterable[int] = ()) -> None:
        self._bounds: list[int] = []
        for each in offsets:
            self.add(each, each + 1)

    def __iter__(self) -> Iterator[tuple[int, int]]:
        return zip(self._bounds[::2], self._bounds[1::2], strict=True)

    def __contains__(self, offset: int) -> bool:
        return bisect_right(self._bounds, offset) % 2 == 1

    def add(self, start: int, end: int) -> None:
        """Add the offsets from `start` to before `end`."""
        if start < end:
            low, high = bisect_left(self._bounds, start), bisect_right(self._bounds, end)
            self._bounds[low:high] = _if_in_gap(start, low) + _if_in_gap(end, high)

    def missing(self, start: int, end: int) -> list[tuple[int, int]]:
        """Return the parts of a range that this set lacks."""
        if start >= end:
            return []
        low, high = bisect_right(self._bounds, start), bisect_left(self._bounds, end)
        bounds = _if_in_gap(start, low) + self._bounds[low:high] + _if_in_gap(end, high)
        return list(zip(bounds[::2], bounds[1::2], strict=True))

    def within(self, start: int, end: int) -> list[tuple[int, int]]:
        """Return the parts of a range that this set has."""
        bounds = [start, *(bound for gap in self.missing(start, end) for bound in gap), end]
        return [(first, after) for first, after in zip(bounds[::2], bounds[1::2], strict=True) if first < after]


def _if_in_gap(offset: int, bounds_before: int) -> list[int]:
    """Return `[offset]` if the offset lies outside all ranges, or else an empty list.

    It lies outside if `bounds_before`, the number of range starts and ends before it, is even.
    """
    return [offset] if bounds_before % 2 == 0 else []
