"""The options of a chaos run, as `Cluster.chaos` and `pykraft chaos` give them."""

from __future__ import annotations

import inspect
import os
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from typing import Final, TypeAlias

from pykraft.chaos.evidence import KINDS
from pykraft.chaos.faults import Seconds, converted
from pykraft.chaos.schedule import Schedule
from pykraft.chaos.tokens import PLACEHOLDER
from pykraft.faults.errors import FaultError, unknown

RESTARTS_MAX: Final = 100
INPUT_VALUE_LENGTH_MAX: Final = 100_000

OutputFunction: TypeAlias = Callable[[], str | bytes | Iterable[object]]


@dataclass(frozen=True, kw_only=True)
class ChaosOptions:
    """`Cluster.chaos` describes the options. Raises FaultError if they do not fit together."""

    seed: int | None
    schedule: str | os.PathLike[str] | Schedule | None
    duration_s: float | None
    allow: Collection[str]
    recreate_topics: bool
    catch_up_s: float
    start_timeout_s: float
    strict: bool
    input: str | None
    input_value: str | None
    output_topic: str | None
    output_command: str | None
    exactly_once: bool
    output: OutputFunction | None = None
    restarts: int = 0

    def __post_init__(self) -> None:
        for kind in self.allowed.difference(KINDS):
            raise unknown("kind of finding", kind, KINDS)
        for name in ("catch_up_s", "start_timeout_s"):
            converted(name, getattr(self, name), Seconds)
        for name in ("input", "input_value", "output_topic", "output_command"):
            if converted(name, getattr(self, name), str | None) == "":
                raise FaultError(f"the {name.replace('_', ' ')} is empty: give one, or leave out the option")
        value, outputs = self.input_value or PLACEHOLDER, (self.output_topic, self.output_command, self.output)
        is_function = callable(self.output) and not inspect.iscoroutinefunction(self.output)
        for is_wrong, message in (
            (self.schedule is not None and self.seed is not None, "give either a seed or a schedule"),
            (not 0 <= self.restarts <= RESTARTS_MAX, f"{self.restarts} restarts: give 0 to {RESTARTS_MAX}"),
            (self.output is not None and not is_function, "output must be a function, not async; or give output_topic"),
            (sum(each is not None for each in outputs) > 1, "give only one output: a topic, a command or a function"),
            (self.input_value and not self.input, "an input value needs an input topic: give that too"),
            (self.has_output and not self.input, "an output is compared with the input: give an input topic too"),
            (self.exactly_once and not self.has_output, "to check for exactly once, give an input and an output"),
            (self.input and self.input == self.output_topic, "the output topic is the input topic: give another"),
            (self.has_output and PLACEHOLDER not in value, f"put {PLACEHOLDER} into the input value, for the token"),
            (len(value) > INPUT_VALUE_LENGTH_MAX, f"shorten the input value to {INPUT_VALUE_LENGTH_MAX:,} characters"),
        ):
            if is_wrong:
                raise FaultError(message)

    @property
    def allowed(self) -> set[str]:
        """The kinds of finding that do not fail the run."""
        return {self.allow} if isinstance(self.allow, str) else set(self.allow)

    @property
    def has_output(self) -> bool:
        """Whether the run looks for the input's tokens."""
        return (self.output_topic, self.output_command, self.output) != (None, None, None)
