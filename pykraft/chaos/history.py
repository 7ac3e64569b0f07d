"""All that the verdict on a chaos run depends on. The format is internal; a history can be pickled, to decide again."""

from __future__ import annotations

from collections import Counter
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field

from pykraft.chaos.catch_up import CatchUp
from pykraft.chaos.causes import Cause
from pykraft.chaos.input_and_output import ReadOutput, WrittenInput
from pykraft.chaos.ledger import Ledger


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
