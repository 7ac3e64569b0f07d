"""Chooses the moment at which a chaos run kills, terminates or pauses the application under test. Does no IO.

An application stores a result and commits an offset. Killing it between the two steps causes a missing or a repeated
record, depending on their order. To hit that window, `Trap` sees each request before the client gets the response. It
can also withhold a request from the broker, as if the process had died just before sending it.

Requests are withheld only if the application has a single instance, and this takes precedence over other fault rules. A
kill that depends on a successful commit first waits up to 8 seconds for other faults to end.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from typing import Final, NamedTuple

AIM_S: Final = 8.0
"""How long to wait for the best moment to signal the application; longer than the default auto-commit interval."""
HOLD_S_MAX: Final = 6.0
HELD_COMMIT_INTERVALS: Final = 1.5


class Moment(Enum):
    """A moment in an application's work at which it can get a signal. The value is the phrase for the report."""

    FETCHED = "as it gets records"
    WRITING = "before its write arrives"
    WRITTEN = "as it writes records"
    COMMITTING = "as it commits"
    COMMITTED = "right after a commit"
    IN_FAULT = "during another fault"


class SignalTrigger(NamedTuple):
    """The sequence of events (`moments`), such as a write and a commit, after which the application gets a signal.

    `held` is the kind of request to withhold from the broker, if any.
    """

    moments: tuple[Moment, ...]
    held: Moment | None = None

    @property
    def needs_coordinator(self) -> bool:
        """Whether this trigger needs a working group coordinator, because an offset commit must succeed first."""
        return self.held is Moment.WRITING or self.moments == (Moment.COMMITTING,)


@dataclass(slots=True)
class Behaviour:
    """The application's observed behaviour and the run's options, which together decide when to signal it."""

    is_alone: bool
    """Whether the application has a single instance, so that every request is from the process that is signalled."""
    is_exactly_once: bool
    turn: int
    """The run's seed, or else a random number. It varies the point in its work at which the application is killed."""
    kills: int = 0
    consumes: bool = False
    writes_output: bool = False
    writes_first: bool = False
    has_transactions: bool = False
    commit_interval_s: float = math.inf

    def aim(self, *, is_kill: bool) -> SignalTrigger:
        """Return the timing of the signal that is most likely to expose a flaw in the application."""
        if not self.consumes:
            return SignalTrigger((Moment.WRITTEN,))
        turn = self.kills + (1 if self.writes_first else self.turn)
        seeks_repeat = self.is_exactly_once and turn % 2 == 1
        if self.has_transactions or (self.writes_first and (seeks_repeat or not is_kill)):
            # Right after a commit, work that is only queued is at stake too.
            return SignalTrigger((Moment.COMMITTED, Moment.WRITTEN))
        may_hold = is_kill and self.is_alone
        if may_hold and seeks_repeat:  # Requests do not show when a result is stored outside Kafka.
            return SignalTrigger((Moment.FETCHED, Moment.COMMITTING), held=Moment.COMMITTING)
        if may_hold and self.writes_output:  # A commit by a timer overtakes a write that takes long.
            return SignalTrigger((Moment.WRITING, Moment.COMMITTED), held=Moment.WRITING)
        return SignalTrigger((Moment.COMMITTING,))


class Trap:
    """Watches the application's requests, and calls `fire` once to signal it when that is most likely to expose a bug.

    If that moment does not come in time, the next fetch, completed write or commit triggers `fire`. With the deadline
    `in_fault_s`, the first such request or the deadline triggers it, whichever comes first.
    """

    def __init__(
        self, behaviour: Behaviour, fire: Callable[[], None], *, is_kill: bool, in_fault_s: float | None
    ) -> None:
        self.fired_at: Moment | None = None
        self._behaviour = behaviour
        self._fire = fire
        self._is_kill = is_kill
        self._in_fault_s = in_fault_s
        self._aim: SignalTrigger | None = None
        self._awaited: list[Moment] = []
        self._first_work_s = math.inf
        self._held_since_s = math.inf
        self._hold_s = 0.0

    @property
    def needs_commit(self) -> bool:
        """Whether the current offset commit must succeed, so that stopping the application can expose a bug in it."""
        return self.fired_at is Moment.COMMITTING or self._held_since_s < math.inf

    def on_moment(self, moment: Moment, now_s: float) -> bool:
        """Handle an application request, and signal the application's process if this is the awaited moment.

        Returns whether the request must be withheld from the broker.
        """
        if self.fired_at is None:
            self._first_work_s = min(self._first_work_s, now_s)
            if self._is_due(moment, now_s - self._first_work_s):
                self._fire_at(moment)
        if moment is Moment.COMMITTING:  # A former coordinator may reject it, and then the client needs time to retry.
            self._hold_s = HOLD_S_MAX
        if self._aim is None or moment is not self._aim.held:
            return False
        if moment is Moment.COMMITTING:
            return self.fired_at is moment
        if now_s < self._held_since_s:
            self._held_since_s = now_s
            self._hold_s = min(HOLD_S_MAX, HELD_COMMIT_INTERVALS * self._behaviour.commit_interval_s)
        return True

    def on_time(self, now_s: float) -> None:
        """Signal the application if a deadline has passed, since the request that should trigger it may never come."""
        if self.fired_at is None and now_s >= self._held_since_s + self._hold_s:
            self._fire_at(Moment.WRITING)
        elif self.fired_at is None and self._in_fault_s is not None and now_s >= self._in_fault_s:
            self._fire_at(Moment.IN_FAULT)

    def _is_due(self, moment: Moment, waited_s: float) -> bool:
        if self._in_fault_s is not None or waited_s > 2 * AIM_S:
            return moment is not Moment.WRITING
        if self._aim is None and moment is not Moment.FETCHED:  # The application has begun to process records.
            self._aim = self._behaviour.aim(is_kill=self._is_kill)
            self._awaited = list(self._aim.moments)
        if waited_s > AIM_S:
            del self._awaited[:-1]
        if self._awaited[:1] != [moment]:
            return False
        del self._awaited[0]
        return not self._awaited

    def _fire_at(self, moment: Moment) -> None:
        self._fire()
        self.fired_at = moment
