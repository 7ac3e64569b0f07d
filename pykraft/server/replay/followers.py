"""How far the brokers of a replay have read."""

from __future__ import annotations

from typing import Final

from pykraft.common import real_time

SILENCE_S: Final = 9.0
"""After this time without a heartbeat, which is Kafka's session timeout, only a broker's Fetch requests count."""


class Followers:
    """The offsets that brokers report. The server's thread notes them, and any thread may read them."""

    def __init__(self) -> None:
        self._fetch_offsets: dict[int, int] = {}
        self._heartbeats: dict[int, tuple[int, float]] = {}

    def fetched(self, broker_id: int, fetch_offset: int) -> None:
        """Note a Fetch."""
        self._fetch_offsets[broker_id] = fetch_offset

    def applied(self, broker_id: int, offset: int) -> None:
        """Note the last offset that a broker has applied, from its heartbeat."""
        self._heartbeats[broker_id] = offset, real_time.monotonic()

    def lack(self, broker_id: int, offset: int, stable_offset: int) -> str | None:
        """Say what a broker lacks of the log through an offset, or return None if it has fetched and applied it.

        A broker applies records some time after it has fetched them, and not past `stable_offset` in a transaction.
        """
        fetch_offset = self._fetch_offsets.get(broker_id)
        if fetch_offset is None:
            return f"broker {broker_id} has sent no Fetch; those that have are {sorted(self._fetch_offsets)}"
        if fetch_offset <= offset:
            return f"broker {broker_id} has fetched only through offset {fetch_offset - 1}"
        applied, heard_s = self._heartbeats.get(broker_id, (stable_offset, 0.0))
        if applied < stable_offset and real_time.monotonic() - heard_s < SILENCE_S:
            return f"broker {broker_id} has fetched it, and has applied only offset {applied}"
        return None
