"""Test cases, their groups, and the checks that cases use."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Final, Generic, TypeAlias, TypeVar

import trio

from pykraft.controller.releases import Release
from pykraft.errors import PykraftError
from pykraft.protocol.errors import error_name
from pykraft.protocol.layout import layout
from pykraft.protocol.message import AnyStruct

T = TypeVar("T")
Check: TypeAlias = Callable[[T], Awaitable[None]]
Mutant: TypeAlias = Mapping[str, object]
"""A small fault with which the case must fail: the options of a rule (`pykraft.faults.kinds.ON`), or KEEPS_OPEN."""

KEEPS_OPEN: Final[Mutant] = {"keeps_open": True}
"""The mutant that keeps a connection open when the target closes it."""


class Level(StrEnum):
    """How serious a failure of a case is."""

    MUST = "MUST"
    """A broker or client breaks, or loses data."""
    SHOULD = "SHOULD"
    """Recommended behaviour. A failure is a warning."""
    KAFKA = "KAFKA"
    """Required only of an exact replacement for an Apache Kafka release. Needs --release."""


class Option(StrEnum):
    """A flag that some cases need."""

    DISRUPTIVE = "--disruptive"
    """The case forces a new quorum election."""
    HOSTILE = "--hostile"
    """The case may crash the target's process."""
    SLOW = "--slow"
    """The case waits a minute for a timeout of the target."""
    ZOOKEEPER = "--zookeeper"
    """The case fills an empty ZooKeeper and migrates from it."""
    RESTART_COMMAND = "--restart-command"
    """The case kills and restarts the target with this command."""

    @property
    def has_value(self) -> bool:
        """Whether the flag takes a value."""
        return self in (Option.ZOOKEEPER, Option.RESTART_COMMAND)


class FailedError(PykraftError):
    """The target did not do what the case expects. `expected` and `got` are values, or fields by Kafka's names."""

    def __init__(self, expected: object, got: object) -> None:
        super().__init__(f"expected {expected}, got {got}")
        self.expected = expected
        self.got = got


class SkippedError(PykraftError):
    """The case cannot run against this target. The message says what is missing."""


@dataclass(frozen=True, slots=True)
class Case(Generic[T]):
    """One test case. `source` names the class and method of Kafka, or the KIP, that has or tests the behaviour.

    The case applies to the releases from `since` to `until`. An id is never reused for another case.
    """

    id: str
    level: Level
    title: str
    check: Check[T]
    source: str
    mutant: Mutant
    since: Release
    until: Release | None
    needs: Option | None

    def applies_to(self, release: Release) -> bool:
        """Return whether the case applies to a controller or broker of this release."""
        return self.since <= release and (self.until is None or release <= self.until)


@dataclass(frozen=True)
class Group(Generic[T]):
    """Cases with one subject, in the order of execution. The ids of the cases begin with `id`."""

    id: str
    title: str
    cases: list[Case[T]] = field(default_factory=list)

    def __iter__(self) -> Iterator[Case[T]]:
        return iter(self.cases)

    def case(
        self,
        id: str,  # noqa: A002 - the key in reports
        level: Level,
        title: str,
        *,
        source: str,
        mutant: Mutant,
        since: str = "3.4",
        until: str | None = None,
        needs: Option | None = None,
    ) -> Callable[[Check[T]], Check[T]]:
        """Add the decorated function as a case. Raises ValueError for an id that is taken or of another group."""
        if not id.startswith(f"{self.id}-") or any(each.id == id for each in self.cases):
            raise ValueError(f"{id} cannot be a new case of {self.id}")
        releases = Release.from_text(since), None if until is None else Release.from_text(until)

        def add(check: Check[T]) -> Check[T]:
            self.cases.append(Case(id, level, title, check, source, mutant, *releases, needs))
            return check

        return add


def on(api: str, **options: object) -> Mutant:
    """Return a mutant that applies a fault rule to every request of an API, such as `change={"error_code": "NONE"}`."""
    return {"api": api, "times": None, **options}


class OneOf(tuple[object, ...]):
    """Several acceptable values."""

    __slots__ = ()

    def __str__(self) -> str:
        return " or ".join(map(str, self))


def one_of(*values: object) -> OneOf:
    """Return a value for `expect` that matches any of `values`."""
    return OneOf(values)


def expect(response: AnyStruct, **wanted: object) -> None:
    """Compare fields of a response, or of a struct in it. Raises FailedError with all of these fields."""
    found = {name: getattr(response, name) for name in wanted}
    if not all(
        found[name] in value if isinstance(value, OneOf) else found[name] == value for name, value in wanted.items()
    ):
        names = {each.attr: each.name for each in layout(type(response))}
        raise FailedError(*({names[name]: value for name, value in fields.items()} for fields in (wanted, found)))


def require(condition: object, expected: object, got: object) -> None:
    """Raises FailedError unless the condition holds."""
    if not condition:
        raise FailedError(expected, got)


def expect_errors(wanted: Mapping[str, object], found: Mapping[str, int]) -> None:
    """Compare error codes, keyed by a label for each request. Raises FailedError with all of them."""
    if not all(found.get(label) in (code if isinstance(code, OneOf) else (code,)) for label, code in wanted.items()):
        raise FailedError(*({label: _error_names(code) for label, code in codes.items()} for codes in (wanted, found)))


def expect_error_pairs(pairs: Mapping[str, tuple[int, object]]) -> None:
    """Call `expect_errors` with the actual and the expected error code of each label."""
    expect_errors({label: each[1] for label, each in pairs.items()}, {label: each[0] for label, each in pairs.items()})


def _error_names(code: Any) -> str:
    codes: Sequence[Any] = code if isinstance(code, OneOf) else (code,)
    return " or ".join(f"{int(each)} {error_name(each)}" for each in codes)


async def concurrently(*tasks: Callable[[], Awaitable[T]]) -> list[T]:
    """Run the tasks concurrently and return their results in order. Raises the FailedError of a task that fails."""
    results: dict[int, T] = {}

    async def run(index: int) -> None:
        results[index] = await tasks[index]()

    try:
        async with trio.open_nursery() as nursery:
            for index in range(len(tasks)):
                nursery.start_soon(run, index)
    except* FailedError as failures:
        raise failures.exceptions[0] from None
    return [results[index] for index in range(len(tasks))]


def only(entries: Sequence[T]) -> T:
    """Return the single entry of a list in a response. Raises FailedError when there are none or several."""
    require(len(entries) == 1, "a response with one entry", f"{len(entries)} entries")
    return entries[0]
