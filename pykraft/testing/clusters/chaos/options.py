"""The options of a chaos run, as `Cluster.chaos` and `pykraft chaos` give them."""

import inspect
import os
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from pykraft.chaos.evidence import KINDS
from pykraft.chaos.faults import Seconds, converted
from pykraft.chaos.schedule import Schedule
from pykraft.faults.errors import FaultError, unknown
from pykraft.testing.clusters.chaos.input_template import DEFAULT_TEMPLATE, InputTemplate

RESTARTS_MAX: Final = 100
INSTANCES_MAX: Final = 16

type OutputFunction = Callable[[], str | bytes | Iterable[object]]


@dataclass(frozen=True, kw_only=True)
class ChaosOptions:
    """The options of a chaos run, documented at `Cluster.chaos`. Raises FaultError if they are invalid or conflict."""

    seed: int | None
    schedule: str | os.PathLike[str] | Schedule | None
    duration_s: float | None
    allow: Collection[str]
    recreate_topics: bool
    catch_up_s: float
    start_timeout_s: float
    strict: bool
    input: str | None
    output_topic: str | Sequence[str] | None
    output_command: str | None
    exactly_once: bool
    template: InputTemplate = DEFAULT_TEMPLATE
    output: OutputFunction | None = None
    restarts: int = 0
    instances: int = 1
    grace_period_s: float = 10.0

    def __post_init__(self) -> None:
        for kind in self.allowed.difference(KINDS):
            raise unknown("kind of finding", kind, KINDS)
        for name in ("catch_up_s", "start_timeout_s", "grace_period_s"):
            converted(name, getattr(self, name), Seconds)
        for name in ("input", "output_command"):
            if converted(name, getattr(self, name), str | None) == "":
                raise FaultError(f"the {name.replace('_', ' ')} is empty: give one, or leave out the option")
        topics = converted("output_topic", self.output_topic, str | list[str] | None)
        if topics == [] or "" in self.output_topics:
            raise FaultError("the output topic is empty: give one, or leave out the option")
        outputs = self.output_topic, self.output_command, self.output
        is_function = callable(self.output) and not inspect.iscoroutinefunction(self.output)
        shapes_input = self.template != DEFAULT_TEMPLATE
        lacks_token = self.template.placeholder is None
        for is_wrong, message in (
            (self.schedule is not None and self.seed is not None, "give either a seed or a schedule"),
            (not 0 <= self.restarts <= RESTARTS_MAX, f"{self.restarts} restarts: give 0 to {RESTARTS_MAX}"),
            (not 1 <= self.instances <= INSTANCES_MAX, f"{self.instances} instances: give 1 to {INSTANCES_MAX}"),
            (self.output is not None and not is_function, "output must be a function, not async; or give output_topic"),
            (sum(each is not None for each in outputs) > 1, "give only one output: a topic, a command or a function"),
            (
                shapes_input and not self.input,
                "an input value, key, header or rate needs an input topic: give that too",
            ),
            (self.has_output and not self.input, "an output is compared with the input: give an input topic too"),
            (self.exactly_once and not self.has_output, "to check for exactly once, give an input and an output"),
            (self.input in self.output_topics, "the output topic is the input topic: give another"),
            (
                self.has_output and lacks_token,
                "put {id} or {uuid} into the input's value, key or a header, for the token",
            ),
        ):
            if is_wrong:
                raise FaultError(message)

    @property
    def allowed(self) -> set[str]:
        """The kinds of finding that do not fail the run."""
        named = {self.allow} if isinstance(self.allow, str) else set(self.allow)
        return named if self.strict else {*named, "abandoned"}

    @property
    def output_topics(self) -> tuple[str, ...]:
        """The application's output topics, which are searched for the unique token of each input record."""
        return (self.output_topic,) if isinstance(self.output_topic, str) else tuple(self.output_topic or ())

    @property
    def has_output(self) -> bool:
        """Whether an output topic, command or function was given, to compare with the input."""
        return (self.output_topic, self.output_command, self.output) != (None, None, None)
