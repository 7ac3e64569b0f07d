"""All that the verdict on a chaos run depends on. The format is internal; a history can be pickled, to decide again."""

from __future__ import annotations

from collections import Counter
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from pykraft.chaos.causes import Cause
from pykraft.chaos.ledger import Ledger
from pykraft.chaos.tokens import Input, Tally, Tokens

if TYPE_CHECKING:
    from pykraft.chaos.catch_up import CatchUp


@dataclass
class WrittenInput:
    """The input of a run. `failure` is the latest reason for a failed write."""

    topic: str
    tokens: Tokens
    acknowledged: list[Input] = field(default_factory=list)
    failure: str | None = None
    further: list[Input] = field(default_factory=list)
    """The records that were written after the healing, only to provoke work. They are not among `acknowledged`."""
    initial_partitions: int = 0
    """The topic's size when the run began. A correct consumer may take minutes to learn of an added partition."""


@dataclass
class ReadOutput:
    """The latest read of the output. `topics` is empty for a command or a function."""

    input: WrittenInput
    topics: tuple[str, ...]
    tally: Tally = field(default_factory=lambda: Tally(Counter(), may_hide_repeats=False))
    failure: str | None = None
    is_growing: bool = False
    gone: AbstractSet[int] = frozenset()
    """The numbers of the absent tokens that the input topic no longer has either."""

    def inputs_with(self, copies_min: int) -> list[Input]:
        """Return the acknowledged inputs that the output has at least this often."""
        return [record for record in self.input.acknowledged if self.tally.copies[record.number] >= copies_min]

    @property
    def absent(self) -> list[Input]:
        """The acknowledged inputs that the output lacks."""
        return [record for record in self.input.acknowledged if not self.tally.copies[record.number]]

    @property
    def is_complete(self) -> bool:
        """Whether the output has every acknowledged input."""
        return bool(self.input.acknowledged) and not self.absent


@dataclass(kw_only=True)
class History:
    """One run, with the options that concern its verdict. Times are seconds since 1970."""

    ledger: Ledger
    schedule: str
    begun_s: float
    ended_s: float
    seed: int | None = None
    allowed: AbstractSet[str] = frozenset()
    is_strict: bool = False
    is_exactly_once: bool = False
    input: WrittenInput | None = None
    output: ReadOutput | None = None
    catch_up: CatchUp | None = None
    """The clients' state when waiting ended; None if the run ended before that."""
    faults: list[Cause] = field(default_factory=list)
    scheduled: AbstractSet[int] | None = None
    """The numbers of the faults that were steps of the schedule; None if that was meant to have no step."""
    is_complete: bool = False
    exited_s: float | None = None
    """The time at which the application ended by itself. `crash` says how it failed."""
    crash: str | None = None
    unhealed: str | None = None
    has_survived_kill: bool = False
    lacks_instance: bool = False
    """Whether a restarted instance did not join its group again."""
    expired_sessions: Counter[str] = field(default_factory=Counter)
    """By client id, the connections that brokers closed after their SASL session."""
    notes: list[str] = field(default_factory=list)
