"""The data from which the verdict on a chaos run is computed. It can be pickled, but its format is internal."""

from collections import Counter
from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field

from pykraft.chaos.catch_up import CatchUp
from pykraft.chaos.causes import Cause
from pykraft.chaos.input_and_output import ReadOutput, WrittenInput
from pykraft.chaos.ledger import Ledger


@dataclass(kw_only=True)
class History:
    """The recorded data of one chaos run, and the options that affect its verdict. Times are seconds since 1970."""

    ledger: Ledger
    schedule: str
    begun_s: float
    ended_s: float
    seed: int | None = None
    allowed: AbstractSet[str] = frozenset()
    is_exactly_once: bool = False
    input: WrittenInput | None = None
    output: ReadOutput | None = None
    catch_up: CatchUp | None = None
    """How far the clients caught up after the faults; None if the run ended before the wait for them was over."""
    faults: list[Cause] = field(default_factory=list)
    scheduled: AbstractSet[int] | None = None
    """The numbers of the faults that the schedule injected; None if the schedule was empty on purpose."""
    unmet_rules: list[str] = field(default_factory=list)
    """The descriptions of the rules, of the fault plan or the schedule, that never fired, and are not optional."""
    planned_stages: Sequence[str] = ()
    """The stages of a migration that the schedule leads to. The ledger has those that the run has begun."""
    migration_failure: str | None = None
    spared: Sequence[str] = ()
    """The known problems of Kafka's controller that pykraft's has avoided, unless the user has accepted that."""
    is_complete: bool = False
    exited_s: float | None = None
    """The time at which the application exited by itself, if it did. If it failed, `crash` says how."""
    crash: str | None = None
    unhealed: str | None = None
    has_survived_kill: bool = False
    lacks_instance: bool = False
    """Whether an instance of the application failed to rejoin its consumer group after a restart."""
    expired_sessions: Counter[str] = field(default_factory=Counter)
    """By client id, the number of connections that brokers closed because their SASL session had expired."""
    notes: list[str] = field(default_factory=list)
