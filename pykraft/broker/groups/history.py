"""Keeps the earlier states of groups until their changes are replicated; no IO."""

from collections import deque


class History[GroupT]:
    """Keeps the previous states of groups until their changes are replicated.

    Kafka 4's coordinator serves reads as of the high watermark. A state of None means that the group did not exist.
    """

    def __init__(self) -> None:
        self._changes: deque[tuple[int, str, GroupT | None]] = deque()

    def add(self, end_offset: int, group_id: str, former: GroupT | None, high_watermark: int) -> None:
        """Record that readers see the state `former` until the high watermark reaches `end_offset`."""
        self._changes.append((end_offset, group_id, former))
        self._advance(high_watermark)

    def at(self, high_watermark: int) -> dict[str, GroupT | None]:
        """Return the groups with unreplicated changes, each as it was at the high watermark."""
        self._advance(high_watermark)
        return {group_id: former for _, group_id, former in reversed(self._changes)}

    def _advance(self, high_watermark: int) -> None:
        while self._changes and self._changes[0][0] <= high_watermark:
            self._changes.popleft()
