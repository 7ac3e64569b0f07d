"""Remembers since when each broker has been in its state, how it got there, and what has happened to it before."""

from __future__ import annotations

from enum import Enum, auto
from typing import Final, NamedTuple

from pykraft.image.model import BrokerRegistration
from pykraft.log_tools.diagnosis.problems import Mark, Repeats, repeated
from pykraft.log_tools.formatting import HOUR_MS
from pykraft.protocol.uuids import Uuid

REPEATS_MIN: Final = 3
"""So many fencings with at most FLAP_GAP_MS in between, or so many starts in a row, are a pattern."""
FLAP_GAP_MS: Final = HOUR_MS
LAG_GAP_MS: Final = 10_000
"""A follower's drops from ISRs with shorter pauses are one event."""
SAME_OPERATION_MS: Final = 1_000
"""The changes of partitions that a fencing causes come before its record, and can be in earlier batches."""


class Stop(Enum):
    """Why a broker was fenced."""

    BEFORE_THE_LOG = auto()
    CONTROLLED = auto()
    UNPLANNED = auto()
    UNCLEAR = auto()
    """The broker led nothing. Kafka then records no controlled shutdown, only the fencing (BrokerHeartbeatManager)."""


class Event(Enum):
    """What is counted of a broker."""

    FENCING = auto()
    """Known to be unplanned."""
    RECENT_FENCING = auto()
    FLAPPING = auto()
    """The latest RECENT_FENCING that became a pattern."""
    UNCLEAR_STOP = auto()
    FAILED_STARTS = auto()
    """The latest pattern of starts before the broker was unfenced."""
    LAG = auto()
    REPLACED_DIRECTORY = auto()
    FAILED_DIRECTORY = auto()
    """One that a restart has ended."""


class BrokerHealth(NamedTuple):
    """`since` is the last change between fenced and unfenced. `starts` counts the registrations since the broker was
    last unfenced. `directories` are those of its registration, of which some have `failed` since."""

    since: Mark
    registered: Mark
    directories: tuple[Uuid, ...]
    stop: Stop = Stop.BEFORE_THE_LOG
    starts: Repeats | None = None
    shutdown: Mark | None = None
    failed: tuple[tuple[Uuid, Mark], ...] = ()


class BrokerTracker:
    """Follows the changes of brokers. `health` keeps unregistered brokers too, since they can return."""

    def __init__(self) -> None:
        self.health: dict[int, BrokerHealth] = {}
        self.events: dict[tuple[int, Event], Repeats] = {}
        self._lag_before: dict[int, Repeats | None] = {}

    def forget_events(self) -> None:
        """Forget what has happened so far."""
        self.events, self._lag_before = {}, {}

    def add(
        self,
        key: int,
        before: BrokerRegistration | None,
        after: BrokerRegistration | None,
        mark: Mark,
        *,
        has_led: bool,
    ) -> tuple[Uuid, ...]:
        """Follow a change. Return the directories that the broker has lost if it has registered without some."""
        self._take_back_lag(key, mark)
        if after is None:
            self.events = {each: repeats for each, repeats in self.events.items() if each[0] != key}
            return ()
        old = self.health.get(key) or BrokerHealth(mark, mark, ())
        new, lost = old, tuple[Uuid, ...]()
        if before is None or before.epoch != after.epoch:
            lost = tuple(each for each in old.directories if after.directories and each not in after.directories)
            if lost:
                self._count(key, Event.REPLACED_DIRECTORY, mark)
            for _, failed in old.failed:
                self._count(key, Event.FAILED_DIRECTORY, failed)
            if before is not None and before.fenced and old.stop is Stop.UNCLEAR and old.starts is None:
                self._count(key, Event.UNCLEAR_STOP, old.since, FLAP_GAP_MS)
            starts = repeated(old.starts, mark) if after.fenced else None
            new = BrokerHealth(old.since, mark, after.directories, old.stop, starts)
        elif before.directories != after.directories:
            gone = [(each, mark) for each in before.directories if each not in after.directories]
            new = old._replace(directories=old.directories or after.directories, failed=(*old.failed, *gone))
        elif before.listeners != after.listeners:
            new = old._replace(registered=mark)
        if after.in_controlled_shutdown and new.shutdown is None:
            new = new._replace(shutdown=mark)
        if before is None or before.fenced != after.fenced:
            new = self._fence(key, new, mark, has_led=has_led) if after.fenced else self._unfence(key, new)
            new = new._replace(since=mark)
        self.health[key] = new
        return lost

    def drop(self, key: int, mark: Mark) -> None:
        """Note that a broker has left an ISR. Unless a change of the broker follows, its leader found it lagging."""
        health, earlier = self.health.get(key), self.events.get((key, Event.LAG))
        if health is None or health.shutdown or mark.time_ms == health.since.time_ms:
            return
        if earlier is None or mark.time_ms - earlier.last.time_ms > LAG_GAP_MS:
            self._lag_before[key], self.events[key, Event.LAG] = earlier, repeated(earlier, mark)

    def _take_back_lag(self, key: int, mark: Mark) -> None:
        if key in self._lag_before:
            earlier = self._lag_before.pop(key)
            if mark.time_ms - self.events[key, Event.LAG].last.time_ms <= SAME_OPERATION_MS:
                del self.events[key, Event.LAG]
                self.events.update({} if earlier is None else {(key, Event.LAG): earlier})

    def _fence(self, key: int, health: BrokerHealth, mark: Mark, *, has_led: bool) -> BrokerHealth:
        if health.starts is not None:  # A new registration is fenced at first.
            return health
        stop = Stop.CONTROLLED if health.shutdown else Stop.UNPLANNED if has_led else Stop.UNCLEAR
        if stop is Stop.UNPLANNED:
            self._count_fencing(key, mark)
        return health._replace(stop=stop)

    def _unfence(self, key: int, health: BrokerHealth) -> BrokerHealth:
        if health.starts is None and health.stop is Stop.UNCLEAR:
            self._count_fencing(key, health.since)  # The same process is back, so it had lost its session.
        if health.starts is not None and health.starts.times >= REPEATS_MIN:
            self.events[key, Event.FAILED_STARTS] = health.starts
        return health._replace(starts=None, stop=Stop.BEFORE_THE_LOG)

    def _count_fencing(self, key: int, mark: Mark) -> None:
        self._count(key, Event.FENCING, mark)
        if (recent := self._count(key, Event.RECENT_FENCING, mark, FLAP_GAP_MS)).times >= REPEATS_MIN:
            self.events[key, Event.FLAPPING] = recent

    def _count(self, key: int, event: Event, mark: Mark, gap_ms: float = float("inf")) -> Repeats:
        found = self.events[key, event] = repeated(self.events.get((key, event)), mark, gap_ms)
        return found
