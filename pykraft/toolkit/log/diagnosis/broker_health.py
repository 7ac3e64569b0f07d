"""Remembers since when each broker has been in its state, how it got there, and what has happened to it before."""

from enum import Enum, auto
from itertools import product
from typing import Final, NamedTuple

from pykraft.core.image.model import BrokerRegistration
from pykraft.protocol.uuids import ZERO_UUID, Uuid
from pykraft.toolkit.log.diagnosis.problems import Mark, Repeats, repeated
from pykraft.toolkit.log.records.formatting import HOUR_MS

REPEATS_MIN: Final = 3
"""The minimum number of repeated fencings or start attempts for a broker to be reported as unstable.

Fencings count as repeated if they are at most FLAP_GAP_MS apart.
"""
FLAP_GAP_MS: Final = HOUR_MS
RESTARTS_MIN: Final = 5
"""The number of clean restarts in a row that is reported; an upgrade or a migration needs fewer."""
TOGETHER_MS: Final = 5_000
"""Fencings within this time, a few heartbeat intervals, are assumed to have a common cause."""
MASS_FENCINGS_KEPT: Final = 1_000
LAG_GAP_MS: Final = 10_000
"""A follower's removals from ISRs within this time count as one lag event."""
SAME_OPERATION_MS: Final = 1_000
"""Partition changes up to this long before a fencing record are attributed to the fencing, even across batches."""


class Stop(Enum):
    """Why a broker was fenced."""

    BEFORE_THE_LOG = auto()
    CONTROLLED = auto()
    UNPLANNED = auto()
    UNCLEAR = auto()
    """The log does not show whether the stop was clean, because the broker led no partition.

    Kafka then records no controlled shutdown, only the fencing (BrokerHeartbeatManager).
    """
    UNKNOWN = auto()
    """A trimmed log no longer shows what the broker did before this fencing."""


class Event(Enum):
    """The kinds of event that are counted for each broker."""

    FENCING = auto()
    """A fencing that is known to be unplanned."""
    RECENT_FENCING = auto()
    FLAPPING = auto()
    """The latest series of at least REPEATS_MIN unplanned fencings in quick succession."""
    CRASH = auto()
    """A crash that only the next registration reveals, because no controller was active to fence the broker."""
    UNCLEAR_STOP = auto()
    RECENT_RESTART = auto()
    """A restart after a stop that may have been clean."""
    RESTARTS = auto()
    """The latest series of at least RESTARTS_MIN restarts in quick succession."""
    FAILED_STARTS = auto()
    """The latest time that the broker needed at least REPEATS_MIN start attempts to become unfenced."""
    LAG = auto()
    REPLACED_DIRECTORY = auto()
    FAILED_DIRECTORY = auto()
    """A log directory failure after which the broker was restarted."""


class BrokerHealth(NamedTuple):
    """The tracked state of one broker.

    `since` is the last change between fenced and unfenced. `starts` counts the incarnations since the broker was last
    unfenced. `directories` are the registered log directories, and `failed` those that have failed since. From
    `directories_since` on, the log shows each loss of a directory.
    """

    since: Mark
    registered: Mark
    directories: tuple[Uuid, ...]
    stop: Stop = Stop.BEFORE_THE_LOG
    starts: Repeats | None = None
    shutdown: Mark | None = None
    failed: tuple[tuple[Uuid, Mark], ...] = ()
    directories_since: Mark | None = None


class Wave(NamedTuple):
    """A group of fencings within TOGETHER_MS.

    `brokers` were running when the wave began, `fenced` were fenced in it, and `back` have returned without a restart.
    `events` holds the event counts from before the wave.
    """

    began: Mark
    brokers: frozenset[int]
    events: dict[tuple[int, Event], Repeats]
    fenced: frozenset[int] = frozenset()
    back: frozenset[int] = frozenset()


class BrokerTracker:
    """Follows the changes of brokers. `health` keeps unregistered brokers too, since they can return."""

    def __init__(self) -> None:
        self.health: dict[int, BrokerHealth] = {}
        self.events: dict[tuple[int, Event], Repeats] = {}
        self._lag_before: dict[int, Repeats | None] = {}
        self.wave: Wave | None = None
        self.mass_fencings: tuple[Mark, ...] = ()
        """The start of each recent incident in which all brokers were fenced and came back without a restart."""

    def forget_events(self) -> None:
        """Clear the counted events, but keep each broker's current state."""
        self.events, self._lag_before, self.wave, self.mass_fencings = {}, {}, None, ()

    def add(
        self,
        key: int,
        before: BrokerRegistration | None,
        after: BrokerRegistration | None,
        mark: Mark,
        *,
        has_led: bool | None,
        running: frozenset[int],
    ) -> tuple[Uuid, ...]:
        """Track a change of a broker's registration. Return the log directories that a new registration no longer has.

        `running` are the brokers that are neither fenced nor in controlled shutdown after the change. `has_led` says
        whether the broker led a partition until now, and is None if the log does not show that.
        """
        self._take_back_lag(key, mark)
        if after is None:
            self.events = {each: repeats for each, repeats in self.events.items() if each[0] != key}
            return ()
        old = self.health.get(key) or BrokerHealth(mark, mark, ())
        new, lost = old, tuple[Uuid, ...]()
        if before is None or _is_new_process(before, after):
            new, lost = self._start_process(key, before, after, old, mark)
        elif before.epoch != after.epoch:  # Some releases fence a process that repeats its registration.
            starts = (old.starts or repeated(None, mark)) if after.fenced else None
            new = old._replace(registered=mark, directories=after.directories, starts=starts)
        elif before.directories != after.directories:
            gone = [(each, mark) for each in before.directories if each not in after.directories]
            new = old._replace(directories=old.directories or after.directories, failed=(*old.failed, *gone))
        elif before.listeners != after.listeners:
            new = old._replace(registered=mark)
        if after.in_controlled_shutdown and new.shutdown is None:
            new = new._replace(shutdown=mark)
        if before is None or before.fenced != after.fenced:
            if after.fenced and new.starts is None and new.shutdown is None:
                self._join_wave(key, mark, running)
            new = self._fence(key, new, mark, has_led=has_led) if after.fenced else self._unfence(key, new)
            new = new._replace(since=mark)
        self.health[key] = new
        return lost

    def _start_process(
        self, key: int, before: BrokerRegistration | None, after: BrokerRegistration, old: BrokerHealth, mark: Mark
    ) -> tuple[BrokerHealth, tuple[Uuid, ...]]:
        """Track the registration of a new broker incarnation, counting restarts and directory failures.

        Returns the broker's new health state and the ids of the log directories that it no longer has.
        """
        lost = tuple(each for each in old.directories if after.directories and each not in after.directories)
        if lost:
            self._count(key, Event.REPLACED_DIRECTORY, mark)
        for _, failed in old.failed:
            self._count(key, Event.FAILED_DIRECTORY, failed)
        if before is not None and old.starts is None and (before.fenced or after.fenced):
            self._count_restart(key, before, old, mark)
        starts = repeated(old.starts, mark) if after.fenced else None
        known = (old.directories_since or mark) if after.directories else None
        return BrokerHealth(old.since, mark, after.directories, old.stop, starts, directories_since=known), lost

    def _count_restart(self, key: int, before: BrokerRegistration, old: BrokerHealth, mark: Mark) -> None:
        if not before.fenced and not before.in_controlled_shutdown:
            self._count(key, Event.CRASH, mark)
            self._count_fencing(key, mark)
        elif old.stop in (Stop.CONTROLLED, Stop.UNCLEAR) or before.in_controlled_shutdown:
            if old.stop is Stop.UNCLEAR:
                self._count(key, Event.UNCLEAR_STOP, old.since, FLAP_GAP_MS)
            if (recent := self._count(key, Event.RECENT_RESTART, mark, FLAP_GAP_MS)).times >= RESTARTS_MIN:
                self.events[key, Event.RESTARTS] = recent

    def _join_wave(self, key: int, mark: Mark, running: frozenset[int]) -> None:
        wave = self.wave
        if wave is None or key not in wave.brokers - wave.fenced or mark.time_ms - wave.began.time_ms > TOGETHER_MS:
            wave = Wave(mark, running | {key}, {**self.events})
        self.wave = wave._replace(fenced=wave.fenced | {key})

    def _leave_wave(self, key: int) -> None:
        """Record that a fenced broker is back without a restart.

        Once all brokers that were fenced together are back, one mass fencing replaces their individual fencings.
        """
        if (wave := self.wave) is None or key not in wave.fenced:
            return
        wave = self.wave = wave._replace(back=wave.back | {key})
        if wave.back == wave.brokers and len(wave.brokers) > 1:
            for event_key in product(wave.brokers, (Event.FENCING, Event.RECENT_FENCING, Event.FLAPPING)):
                self.events.pop(event_key, None)
                if event_key in wave.events:
                    self.events[event_key] = wave.events[event_key]
            self.wave, self.mass_fencings = None, (*self.mass_fencings, wave.began)[-MASS_FENCINGS_KEPT:]

    def add_directories(self, key: int, directories: set[Uuid]) -> None:
        """Note log directories of a broker whose registration a trimmed log no longer has."""
        health = self.health[key]
        self.health[key] = health._replace(directories=tuple(sorted(directories.union(health.directories))))

    def undate(self, key: int) -> None:
        """Note that a broker may have been in its state already before the record that seemed to begin it."""
        self.health[key] = self.health[key]._replace(since=Mark(self.health[key].since.offset, 0))

    def is_in_mass_fencing(self, mark: Mark) -> bool:
        """Return whether a record was written while all brokers were being fenced."""
        return any(-SAME_OPERATION_MS <= mark.time_ms - each.time_ms <= TOGETHER_MS for each in self.mass_fencings)

    def drop(self, key: int, mark: Mark) -> None:
        """Count a broker's removal from an ISR as lag. This is undone if its registration changes right afterwards."""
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

    def _fence(self, key: int, health: BrokerHealth, mark: Mark, *, has_led: bool | None) -> BrokerHealth:
        if health.starts is not None:  # A new registration is fenced at first.
            return health
        stop = (
            Stop.CONTROLLED
            if health.shutdown
            else {True: Stop.UNPLANNED, False: Stop.UNCLEAR, None: Stop.UNKNOWN}[has_led]
        )
        if stop is Stop.UNPLANNED:
            self._count_fencing(key, mark)
        return health._replace(stop=stop)

    def _unfence(self, key: int, health: BrokerHealth) -> BrokerHealth:
        if health.starts is None and health.stop in (Stop.UNCLEAR, Stop.UNKNOWN):
            self._count_fencing(key, health.since)  # The same process is back, so it had lost its session.
        if health.starts is None:
            self._leave_wave(key)
        elif health.starts.times >= REPEATS_MIN:
            self.events[key, Event.FAILED_STARTS] = health.starts
        return health._replace(starts=None, stop=Stop.BEFORE_THE_LOG)

    def _count_fencing(self, key: int, mark: Mark) -> None:
        self._count(key, Event.FENCING, mark)
        if (recent := self._count(key, Event.RECENT_FENCING, mark, FLAP_GAP_MS)).times >= REPEATS_MIN:
            self.events[key, Event.FLAPPING] = recent

    def _count(self, key: int, event: Event, mark: Mark, gap_ms: float = float("inf")) -> Repeats:
        found = self.events[key, event] = repeated(self.events.get((key, event)), mark, gap_ms)
        return found


def _is_new_process(before: BrokerRegistration, after: BrokerRegistration) -> bool:
    if after.incarnation_id == ZERO_UUID:  # A log that was made by a tool may have no incarnation ids.
        return before.epoch != after.epoch
    return before.incarnation_id != after.incarnation_id
