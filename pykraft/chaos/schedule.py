"""Schedules of timed faults: their types, their TOML format, and the loading of built-in schedules."""

import json
import math
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple, get_args

from pykraft.chaos.faults import Advance, Fault, OfMigration, RestartApplication, Seconds, Stage, converted, fault_named
from pykraft.common.documents import read_toml
from pykraft.common.formats import check_format_version
from pykraft.common.path_checks import exists
from pykraft.common.user_files import UserFileError
from pykraft.faults.errors import FaultError, unknown

FORMAT: Final = 1
STEPS_MAX: Final = 5_000
SHIPPED: Final = Path(__file__).with_name("schedules")
_KEYS: Final = ("format", "description", "duration_s", "wait_for_application", "optional_rules", "step")
SIGTERM_SHARE: Final = 0.7
"""How far into a fault, as a fraction of its duration, SIGTERM is sent. The application should hit the fault first."""


class Step(NamedTuple):
    """A fault, and its time in seconds after the schedule's start. `with_transactions` takes the fault's place if a
    transactional producer has started by then."""

    at_s: float
    fault: Fault
    with_transactions: Fault | None = None

    @property
    def faults(self) -> tuple[Fault, ...]:
        """The faults that the step may inject."""
        return (self.fault,) if self.with_transactions is None else (self.fault, self.with_transactions)

    @property
    def end_s(self) -> float:
        """The time at which the step's fault ends, or its start time if the fault has no duration."""
        return self.at_s + max(getattr(each, "for_s", None) or 0.0 for each in self.faults)


class Schedule(NamedTuple):
    """A sequence of timed fault steps. After `duration_s`, all faults end and the cluster is restored to health.

    `name` appears in reports. `was_cut` is true if steps were dropped to fit a shorter duration. With
    `wait_for_application`, the schedule's clock stops at each restart or pause of the application, and resumes when the
    application has recovered. Without `optional_rules`, a run does not pass if the rule of an `on` step never fires.
    """

    name: str
    description: str
    duration_s: float
    steps: tuple[Step, ...]
    was_cut: bool = False
    wait_for_application: bool = False
    optional_rules: bool = True

    @property
    def faults(self) -> list[Fault]:
        """The faults that the steps may inject."""
        return [fault for each in self.steps for fault in each.faults]

    @property
    def moves_ports(self) -> bool:
        """Whether any fault restarts a broker on another port, so that clients need a stable bootstrap address."""
        return any(getattr(each, "port", None) is not None for each in self.faults)

    @property
    def stages(self) -> list[str]:
        """The stages of a migration that the steps lead to. With any, a run begins in ZooKeeper mode."""
        return [each.goal for each in self.faults if isinstance(each, OfMigration)]

    def lasting(self, duration_s: float) -> Schedule:
        """Return the schedule with another duration, without the steps that begin after it.

        Raises FaultError if that would cut a migration short.
        """
        steps = tuple(each for each in self.steps if each.at_s <= duration_s)
        if cut := [each.at_s for each in self.steps[len(steps) :] if isinstance(each.fault, OfMigration)]:
            raise FaultError(
                f"a duration of {duration_s:g} s ends {self.name} before its migration: give at least {cut[-1]:g} s"
            )
        return self._replace(duration_s=duration_s, steps=steps, was_cut=steps != self.steps)

    def with_restarts(self, count: int) -> Schedule:
        """Return the schedule with `count` application restarts added, alternating between SIGKILL and SIGTERM.

        The restarts are evenly spaced, and the schedule waits for each. A SIGTERM is shifted to occur during the
        nearest fault that has a duration, if that keeps it between the neighbouring restarts.
        """
        if not count:
            return self
        interval_s = self.duration_s / (count + 1)
        lasting = (step for step in self.steps if step.end_s > step.at_s)
        in_faults_s = [step.at_s + SIGTERM_SHARE * (step.end_s - step.at_s) for step in lasting]
        restarts = []
        for number in range(1, count + 1):
            at_s = number * interval_s
            fault = RestartApplication(signal="SIGKILL" if number % 2 else "SIGTERM")
            distance_s, nearest_s = min(((abs(s - at_s), s) for s in in_faults_s), default=(math.inf, at_s))
            if fault.signal == "SIGTERM" and distance_s < interval_s:
                at_s = nearest_s
            restarts.append(Step(min(round(at_s, 2), self.duration_s), fault))
        steps = sorted((*self.steps, *restarts), key=lambda step: step.at_s)
        return self._replace(steps=tuple(steps), wait_for_application=True)

    def to_toml(self) -> str:
        """Return the text of the schedule's file."""
        tables = [_lines({"format": FORMAT, "description": self.description, "duration_s": self.duration_s})]
        if self.wait_for_application:
            tables[0] += _lines({"wait_for_application": True})
        if self.optional_rules != _is_ours(self.description):
            tables[0] += _lines({"optional_rules": self.optional_rules})
        for at_s, fault, other in self.steps:
            more = {} if other is None else {"with_transactions": _table(other)}
            tables.append("[[step]]\n" + _lines({"at_s": at_s, **_table(fault), **more}))
        return "\n".join(tables)


def stage_by_stage(steps: Iterable[Step]) -> Iterator[Step]:
    """Yield the steps, with an `advance` for each stage that one of them passes. Raises FaultError."""
    stages: tuple[Stage, ...] = get_args(Stage)
    reached = 0
    for step in steps:
        where = f"the step {step.fault.name} at {step.at_s:g} s"
        if not any(isinstance(each, OfMigration) for each in step.faults):
            yield step
        elif step.with_transactions is not None:
            raise FaultError(f"{where}: a migration does not depend on the application, so leave out with_transactions")
        elif isinstance(step.fault, Advance):
            if not (ahead := stages[reached : stages.index(step.fault.stage) + 1]):
                raise FaultError(f"{where} comes after the stage {stages[reached - 1]}: give a later stage")
            yield from (Step(step.at_s, Advance(stage=each)) for each in ahead)
            reached += len(ahead)
        elif 0 < reached < len(stages):
            yield step
            reached = 0
        else:
            raise FaultError(f"{where} needs a migration that has begun and is not finalized: move it, or remove it")


def shipped_names() -> list[str]:
    """Return the names of the schedules that ship with pykraft."""
    return sorted(each.stem for each in SHIPPED.glob("*.toml"))


def load_schedule(source: str | os.PathLike[str]) -> Schedule:
    """Read a shipped schedule by its name, or a file. Raises FaultError and FormatVersionError."""
    if not isinstance(source, str | os.PathLike):
        raise FaultError(f"schedule={source!r}: give a file, or the name of a shipped schedule")
    name, path = os.fspath(source), Path(source)
    if source in shipped_names():
        path = SHIPPED / f"{source}.toml"
    elif re.fullmatch(r"[\w-]+", name) and not exists(path):
        raise unknown("schedule or file", name, shipped_names())
    try:
        document = read_toml(path, "a schedule")
    except UserFileError as error:
        raise FaultError(str(error)) from error
    check_format_version(document.get("format"), FORMAT, name)
    try:
        return _schedule(name, document)
    except FaultError as error:
        raise FaultError(f"{name}: {error}") from None


def _schedule(name: str, document: Mapping[str, Any]) -> Schedule:
    for key in document:
        if key not in _KEYS:
            raise unknown("key of a schedule", key, _KEYS)
    tables = document.get("step", [])
    if not isinstance(tables, list) or not all(isinstance(each, dict) for each in tables):
        raise FaultError("begin each step with [[step]], on a line of its own")
    if len(tables) > STEPS_MAX:
        raise FaultError(f"{len(tables)} steps: a schedule has at most {STEPS_MAX}")
    if not tables and "duration_s" not in document:
        raise FaultError("the schedule is empty: add a [[step]] with at_s and fault")
    steps = [*stage_by_stage(sorted((_step(*each) for each in enumerate(tables, 1)), key=lambda each: each.at_s))]
    end_s = max((each.end_s for each in steps), default=0.0)
    duration_s = converted("duration_s", document.get("duration_s", end_s), Seconds)
    if steps and steps[-1].at_s > duration_s:
        raise FaultError(f"a step has at_s={steps[-1].at_s:g}, after duration_s={duration_s:g}: raise the duration")
    description = converted("description", document.get("description", ""), str)
    waits = converted("wait_for_application", document.get("wait_for_application", False), bool)
    optional = converted("optional_rules", document.get("optional_rules", _is_ours(description)), bool)
    return Schedule(name, description, duration_s, tuple(steps), wait_for_application=waits, optional_rules=optional)


def _is_ours(description: str) -> bool:
    """Return whether a description is that of a seeded or shipped schedule, whose rules suit no one application."""
    shipped = (read_toml(path, "a schedule")["description"] for path in SHIPPED.glob("*.toml"))
    return re.fullmatch(r"Seed \d+, for the brokers [\d, ]+", description) is not None or description in shipped


def _step(number: int, table: Mapping[str, Any]) -> Step:
    options = dict(table)
    try:
        for key in ("at_s", "fault"):
            if key not in options:
                raise FaultError(f'{key} is missing: a step begins like at_s = 2.5, fault = "kill"')
        at_s, other = converted("at_s", options.pop("at_s"), Seconds), options.pop("with_transactions", None)
        if other is not None and not (isinstance(other, dict) and "fault" in other):
            raise FaultError('with_transactions is a fault with its options, such as { fault = "kill_in_commit" }')
        return Step(at_s, _fault(options), None if other is None else _fault(other))
    except FaultError as error:
        raise FaultError(f"[[step]] number {number}: {error}") from None


def _fault(table: Mapping[str, Any]) -> Fault:
    return fault_named(table["fault"], {key: value for key, value in table.items() if key != "fault"})


def _table(fault: Fault) -> dict[str, object]:
    return {"fault": fault.name, **fault.options}


def _lines(table: Mapping[str, object]) -> str:
    return "".join(f"{_pair(key, value)}\n" for key, value in table.items())


def _pair(key: str, value: object) -> str:
    return f"{key if re.fullmatch('[A-Za-z0-9_-]+', key) else _value(key)} = {_value(value)}"


def _value(value: object) -> str:
    """Format a value as TOML. Strings are escaped as in JSON, with an additional escape for DEL."""
    if isinstance(value, Mapping):
        return "{ " + ", ".join(_pair(*each) for each in value.items()) + " }"
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(_value, value))}]"
    if isinstance(value, float):
        return repr(value)
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
