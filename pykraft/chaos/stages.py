"""Records the stages of a chaos run's migration, and how the application has worked in each. Does no IO."""

from collections import Counter
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, NamedTuple

_USUAL_MIN: Final = 2
"""How often an application has to do a kind of work in one stage for the next stage to expect it too."""


class Work(StrEnum):
    """The kinds of work that a broker can see. The value says what is lacking without it."""

    WRITING = "wrote no record"
    READING = "fetched no record"


class Wait(NamedTuple):
    """A time in which a client had a record to write or to fetch, and did not succeed."""

    seconds: float = 0.0
    client: str | None = None


@dataclass(slots=True)
class StageRecord:
    """One stage, from its first step until the next stage begins. Times are seconds since 1970.

    `reached_s` is when the stage's last step had ended. `steps` has the time and description of each node's restart.
    """

    name: str
    begun_s: float
    expected: frozenset[Work] = frozenset()
    reached_s: float | None = None
    steps: list[tuple[float, str]] = field(default_factory=list)
    work: Counter[Work] = field(default_factory=Counter)
    """The successful requests that have arrived since `reached_s`."""
    longest_wait: Wait = field(default_factory=Wait)

    @property
    def lacking(self) -> list[Work]:
        """The work that was usual in the previous stage, and has not occurred in this one."""
        return sorted(self.expected - self.work.keys())

    @property
    def has_worked(self) -> bool:
        """Whether the application has done all its usual kinds of work since the stage was reached."""
        return bool(self.work) and not self.lacking

    def step_at(self, time_s: float) -> str | None:
        """Return the latest step that had begun at a time, or else the first step. The first stage has none."""
        begun = [step for step in self.steps if step[0] <= time_s] or self.steps[:1]
        return begun[-1][1] if begun else None


class StageLog:
    """The stages that a run has begun, oldest first. It stays empty in a run without a migration."""

    def __init__(self) -> None:
        self.records: list[StageRecord] = []

    def begin(self, name: str, now_s: float) -> StageRecord:
        """Record that the migration leaves its stage for another."""
        before = self.records[-1].work if self.records else Counter[Work]()
        usual = frozenset(kind for kind, count in before.items() if count >= _USUAL_MIN)
        self.records.append(StageRecord(name, now_s, usual))
        return self.records[-1]

    def on_work(self, kind: Work, time_s: float) -> None:
        """Count a successful request."""
        if self.records and (stage := self.records[-1]).reached_s is not None and time_s >= stage.reached_s:
            stage.work[kind] += 1

    def on_wait(self, wait: Wait) -> None:
        """Record a wait that has ended in the present stage, or still lasts."""
        if self.records and wait.seconds > self.records[-1].longest_wait.seconds:
            self.records[-1].longest_wait = wait

    def at(self, time_s: float) -> StageRecord | None:
        """Return the stage at a time. The first stage also covers the application's start."""
        begun = [stage for stage in self.records if stage.begun_s <= time_s] or self.records[:1]
        return begun[-1] if begun else None
