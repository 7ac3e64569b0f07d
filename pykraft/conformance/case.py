"""Cases: what a controller or a broker is judged by, each beside its source."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Final, Generic, TypeAlias, TypeVar

from pykraft.controller.releases import Release
from pykraft.errors import PykraftError
from pykraft.protocol.errors import error_name
from pykraft.protocol.layout import layout
from pykraft.protocol.message import AnyStruct

T = TypeVar("T")
Check: TypeAlias = Callable[[T], Awaitable[None]]
Mutant: TypeAlias = Mapping[str, object]
"""A small change with which the case must fail: a rule in the words of `pykraft.faults.kinds.ON`, or KEEPS_OPEN."""

KEEPS_OPEN: Final[Mutant] = {"keeps_open": True}
"""The connection stays open where the target closes it."""


class Level(StrEnum):
    """What it means when a case fails."""

    MUST = "MUST"
    """Some broker or client breaks, or loses data."""
    SHOULD = "SHOULD"
    """A careful implementation does it; its absence is a warning."""
    KAFKA = "KAFKA"
    """Only what stands in for a release of Apache Kafka does it: needs --like-kafka."""


class Option(StrEnum):
    """What a run must allow for some cases."""

    DISRUPTIVE = "--disruptive"
    """It deposes the leader of the quorum."""
    HOSTILE = "--hostile"
    """It may end the process."""
    SLOW = "--slow"
    """It waits a minute until the target gives up."""
    ZOOKEEPER = "--zookeeper"
    """It migrates from an empty ZooKeeper, which it fills."""
    RESTART_COMMAND = "--restart-command"
    """It ends the process with this command, which starts it again."""

    @property
    def has_value(self) -> bool:
        """Whether the option needs one."""
        return self in (Option.ZOOKEEPER, Option.RESTART_COMMAND)


class FailedError(PykraftError):
    """The target did something else than the case expects. Both are values, or fields by Kafka's names."""

    def __init__(self, expected: object, got: object) -> None:
        super().__init__(f"expected {expected}, got {got}")
        self.expected = expected
        self.got = got


class SkippedError(PykraftError):
    """The case cannot be run here; the text says what is missing."""


@dataclass(frozen=True, slots=True)
class Case(Generic[T]):
    """One thing to check. `source` is where Kafka does or tests it: a class and its function, or a KIP.

    It applies to releases from `since` to `until`. Its id is never used again for anything else.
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
        """Whether a controller or a broker of this release is judged by it."""
        return self.since <= release and (self.until is None or release <= self.until)


@dataclass(frozen=True)
class Group(Generic[T]):
    """Cases with one subject, in the order in which they run. The ids of its cases begin with `id`."""

    id: str
    title: str
    cases: list[Case[T]] = field(default_factory=list)

    def __iter__(self) -> Iterator[Case[T]]:
        return iter(self.cases)

    def case(
        self,
        id: str,  # noqa: A002 - what it is called in reports
        level: Level,
        title: str,
        *,
        source: str,
        mutant: Mutant,
        since: str = "3.4",
        until: str | None = None,
        needs: Option | None = None,
    ) -> Callable[[Check[T]], Check[T]]:
        """Add the function below as a case. Raises ValueError for an id that is taken or of another group."""
        if not id.startswith(f"{self.id}-") or any(each.id == id for each in self.cases):
            raise ValueError(f"{id} cannot be a new case of {self.id}")
        releases = Release.from_text(since), None if until is None else Release.from_text(until)

        def add(check: Check[T]) -> Check[T]:
            self.cases.append(Case(id, level, title, check, source, mutant, *releases, needs))
            return check

        return add


def on(api: str, **words: object) -> Mutant:
    """A mutant: what a fault rule for this API does to every request, such as `change={"error_code": "NONE"}`."""
    return {"api": api, "times": None, **words}


class OneOf(tuple[object, ...]):
    """Values that are all right."""

    __slots__ = ()

    def __str__(self) -> str:
        return " or ".join(map(str, self))


def one_of(*values: object) -> OneOf:
    """For `expect`: any of these."""
    return OneOf(values)


def expect(answer: AnyStruct, **wanted: object) -> None:
    """Compare fields of an answer, or of a struct in it. Raises FailedError with all of these fields."""
    found = {name: getattr(answer, name) for name in wanted}
    if not all(
        found[name] in value if isinstance(value, OneOf) else found[name] == value for name, value in wanted.items()
    ):
        names = {each.attr: each.name for each in layout(type(answer))}
        raise FailedError(*({names[name]: value for name, value in fields.items()} for fields in (wanted, found)))


def require(condition: object, expected: object, got: object) -> None:
    """Raises FailedError unless the condition holds."""
    if not condition:
        raise FailedError(expected, got)


def expect_errors(wanted: Mapping[str, object], found: Mapping[str, int]) -> None:
    """Compare the error codes of several answers, by what was asked. Raises FailedError with all of them."""
    if not all(found.get(what) in (code if isinstance(code, OneOf) else (code,)) for what, code in wanted.items()):
        raise FailedError(*({what: _error_names(code) for what, code in codes.items()} for codes in (wanted, found)))


def _error_names(code: Any) -> str:
    codes: Sequence[Any] = code if isinstance(code, OneOf) else (code,)
    return " or ".join(f"{int(each)} {error_name(each)}" for each in codes)


def only(entries: Sequence[T]) -> T:
    """The entry of an answer about one thing. Raises FailedError when there are none or several."""
    require(len(entries) == 1, "an answer with one entry", f"{len(entries)} entries")
    return entries[0]
