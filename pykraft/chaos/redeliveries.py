"""Identifies output that an application may legitimately write twice because its input was redelivered.

Both writes can come after the rebalance, because a consumer may first finish the records that it had already fetched.

An output record is matched to its input by the input's unique id (token). If it has no token, any redelivery in the
last 10 seconds is accepted as the explanation. This module does no IO.
"""

from collections.abc import Collection
from typing import Final

AFTERMATH_S: Final = 10.0
"""How long after input is redelivered any output record without an input id may be put down to reprocessing."""


class Redeliveries:
    """Tracks which input records consumers received again, and the time of each topic's last redelivery."""

    def __init__(self) -> None:
        self._delivered: set[tuple[str, int]] = set()
        self._tokens: set[int] = set()
        self._latest_s: dict[str, float] = {}

    def on_fetch(self, topic: str, tokens: Collection[int], now_s: float, *, has_repeats: bool) -> None:
        """Record the input tokens that a Fetch response has delivered from one partition.

        `has_repeats` means that the consumer group had received some of these records before.
        """
        if has_repeats:
            self._latest_s[topic] = now_s
            self._tokens.update(token for token in tokens if (topic, token) in self._delivered)
        self._delivered.update((topic, token) for token in tokens)

    def may_explain(self, topic: str, tokens: Collection[int], now_s: float) -> bool:
        """Return whether a batch that is produced to `topic` may result from an input record that was redelivered."""
        if tokens:
            return not self._tokens.isdisjoint(tokens)
        return any(now_s - time_s < AFTERMATH_S for read, time_s in self._latest_s.items() if read != topic)
