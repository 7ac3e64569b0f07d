"""Tracks how far each broker has fetched and applied the metadata log that is being replayed."""

from typing import Final, NamedTuple

from pykraft.common import real_time

SILENCE_S: Final = 9.0
"""After this long without a heartbeat (Kafka's session timeout), a broker's progress is judged by its fetches."""
RESTART_S: Final = 20.0
"""How long a reconnected broker has to register before its progress is judged by its fetches alone."""


class ReportedOffset(NamedTuple):
    """An offset in a broker's request, and the monotonic time of that request."""

    offset: int
    time_s: float


class Followers:
    """Tracks the metadata offsets in the brokers' Fetch and heartbeat requests during a replay.

    The server's thread records them, and any thread may read them.
    """

    def __init__(self) -> None:
        self._fetches: dict[int, ReportedOffset] = {}
        self._repeated_fetches: dict[int, ReportedOffset] = {}
        self._heartbeats: dict[int, ReportedOffset] = {}
        self._kafka_connected_s: dict[int, float] = {}
        self._starting: set[int] = set()

    def kafka_connected(self, broker_id: int) -> None:
        """Record that a real Kafka broker's Raft client has connected. It fetches for seconds before it registers."""
        self._kafka_connected_s[broker_id] = real_time.monotonic()

    def is_kafka(self, broker_id: int) -> bool:
        """Return whether Kafka's Raft client has connected under this broker id."""
        return broker_id in self._kafka_connected_s

    def fetched(self, broker_id: int, fetch_offset: int) -> None:
        """Record the offset and the time of a broker's Fetch request."""
        fetch, earlier = ReportedOffset(fetch_offset, real_time.monotonic()), self._fetches.get(broker_id)
        if earlier is not None:
            self._repeated_fetches[broker_id] = ReportedOffset(min(earlier.offset, fetch_offset), fetch.time_s)
        self._fetches[broker_id] = fetch

    def applied(self, broker_id: int, offset: int, *, is_starting: bool = False) -> None:
        """Record the metadata offset in a broker's heartbeat. `is_starting` means that it asks to stay fenced."""
        if is_starting:
            self._starting.add(broker_id)
        else:
            self._starting.discard(broker_id)
        self._heartbeats[broker_id] = ReportedOffset(offset, real_time.monotonic())

    def has_fetched(self, broker_id: int, offset: int) -> bool:
        """Return whether a broker's last Fetch was past an offset."""
        return broker_id in self._fetches and self._fetches[broker_id].offset > offset

    def lack(self, broker_id: int, offset: int, stable_offset: int, since_s: float) -> str | None:
        """Explain why a broker has not caught up to `offset`, or return None if it has.

        The broker must have fetched past `offset`. If it has registered, it must also have applied the log through
        `stable_offset`, the last offset outside a transaction. If its heartbeats have stopped, another Fetch after the
        monotonic time `since_s` is enough, since that shows that the records have not crashed it.

        A real Kafka broker must also have registered and finished its startup, since it does not act on the records
        before then.
        """
        fetch, heartbeat = self._fetches.get(broker_id), self._heartbeats.get(broker_id)
        if fetch is None:
            return f"broker {broker_id} has sent no Fetch; those that have are {sorted(self._fetches)}"
        is_kafka = self.is_kafka(broker_id)
        if fetch.offset <= offset:
            lack = f"has fetched only through offset {fetch.offset - 1}"
        elif is_kafka and heartbeat is None:
            lack = "has fetched it, but has not registered"
        elif is_kafka and broker_id in self._starting:
            lack = "has fetched it, but has not finished starting"
        elif (
            heartbeat is None
            or heartbeat.offset >= stable_offset
            or self._goes_on_fetching(broker_id, offset, max(since_s, self._heartbeat_deadline_s(broker_id, heartbeat)))
        ):
            return None
        else:
            lack = f"has fetched it, and has applied only offset {heartbeat.offset}"
        silent_s = real_time.monotonic() - max(fetch.time_s, (heartbeat or fetch).time_s)
        silence = f", and has sent no Fetch or heartbeat for {silent_s:.0f} s" if silent_s >= SILENCE_S else ""
        return f"broker {broker_id} {lack}{silence}"

    def _heartbeat_deadline_s(self, broker_id: int, heartbeat: ReportedOffset) -> float:
        """Return the monotonic time at which to stop waiting for a broker's next heartbeat.

        That is SILENCE_S after its last heartbeat or, if it has reconnected since, RESTART_S after the reconnection.
        """
        connected_s = self._kafka_connected_s.get(broker_id, heartbeat.time_s)
        return connected_s + RESTART_S if connected_s > heartbeat.time_s else heartbeat.time_s + SILENCE_S

    def _goes_on_fetching(self, broker_id: int, offset: int, since_s: float) -> bool:
        """Return whether a broker's last two Fetches were past `offset`, and the last came at or after `since_s`."""
        repeated = self._repeated_fetches.get(broker_id)
        return repeated is not None and repeated.offset > offset and repeated.time_s >= since_s
