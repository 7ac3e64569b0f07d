"""Test cases, their groups, and the checks that cases use."""

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import partial
from typing import Any, Final

import trio
from msgspec import structs

from pykraft.common.wording import listed
from pykraft.conformance.needs import Need, parse_needs
from pykraft.conformance.rows import Above, Comparison, OneOf, compared, matches, path_of, rows_of
from pykraft.core.controller.releases import Release
from pykraft.errors import PykraftError, is_expected, root_causes
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.layout import layout
from pykraft.protocol.message import AnyStruct

type Check[T] = Callable[[T], Awaitable[None]]
type Mutant = Mapping[str, object]
"""A small fault that must make a case fail, usually the options of a fault rule (`pykraft.faults.kinds.ON`)."""

KEEPS_OPEN: Final[Mutant] = {"keeps_open": True}
"""A deliberate fault that tests the suite itself: a connection stays open although the target has closed it."""


class Level(StrEnum):
    """How serious a failure of a case is."""

    MUST = "MUST"
    """A real broker, controller or client depends on the behaviour. Harmless details are checked in `recommended`."""
    SHOULD = "SHOULD"
    """Recommended behaviour. A failure is a warning."""
    KAFKA = "KAFKA"
    """Required only of an exact replacement for an Apache Kafka release. Needs --release."""


class Option(StrEnum):
    """A command-line flag without which some cases are skipped."""

    DISRUPTIVE = "--disruptive"
    """The case forces a new quorum election."""
    HOSTILE = "--hostile"
    """The case may crash the target's process."""
    SLOW = "--slow"
    """The flag for cases that wait a minute for one of the target's timeouts to expire."""
    ZOOKEEPER = "--zookeeper"
    """The case fills an empty ZooKeeper and migrates from it."""
    RESTART_COMMAND = "--restart-command"
    """The case kills and restarts the target with this command."""

    @property
    def has_value(self) -> bool:
        """Whether the flag takes a value."""
        return self in (Option.ZOOKEEPER, Option.RESTART_COMMAND)


type Witness = Callable[[Sequence[Comparison]], Sequence[str]]
"""Names the APIs and records that can be at fault for comparisons that have just failed."""
_witness: Final = ContextVar[Witness]("witness", default=lambda _: ())


@contextmanager
def witnessed_by(witness: Witness) -> Iterator[None]:
    """Let `witness` name the suspects of each failure in the block."""
    with _witness.set(witness):
        yield


class FailedError(PykraftError):
    """The target did not do what the case expects.

    `expected` and `got` are the compared values of `field`, or of several fields. `cause` describes a defect that can
    fail other cases too. If the case failed because APIs are missing, `missing` lists them.
    """

    def __init__(
        self,
        expected: object,
        got: object,
        field: str = "",
        *,
        rows: Sequence[Comparison] = (),
        cause: str | None = None,
        missing: Sequence[str] = (),
    ) -> None:
        self.rows = list(rows) or rows_of(field, expected, got)
        super().__init__("; ".join(str(row) for row in self.rows if row.differs))
        self.expected = expected
        self.got = got
        self.field = field
        self.cause = cause
        self.missing = missing
        self.suspects = _witness.get()(self.rows)
        """The names of the APIs and records that can be at fault."""
        self.step: str | None = None
        """The step of the set-up that failed, or None if the case's own check failed."""
        self.circumstances: str | None = None
        """Lines that describe the request and the state in which a generated step failed."""


class SkippedError(PykraftError):
    """The case cannot run against this target. The message says why.

    If a defect of the target is the reason, `cause` describes it.
    """

    def __init__(self, reason: str, *, cause: str | None = None) -> None:
        super().__init__(reason)
        self.cause = cause
        self.missing: Sequence[str] = ()


class MissingApiError(SkippedError):
    """The target does not list the APIs, or versions of them, that are named in `missing`."""

    def __init__(self, *missing: str) -> None:
        super().__init__(f"needs {listed(missing)}")
        self.missing = missing


@contextmanager
def setting_up(step: str) -> Iterator[None]:
    """Attribute a failure in the block to a set-up step, such as "registering a broker". The innermost step counts."""
    try:
        yield
    except FailedError as failure:
        failure.step = failure.step or step
        raise


@contextmanager
def own_check() -> Iterator[None]:
    """Attribute a failure in the block to the case, not to its set-up. This is for cases that test a set-up step."""
    try:
        yield
    except FailedError as failure:
        failure.step = None
        raise


@contextmanager
def labelled(label: str) -> Iterator[None]:
    """Begin each row of a failure in the block with `label`, which says what part of a rule the block checks.

    The failure is then specific to that part, so it shares no cause with other cases.
    """
    try:
        yield
    except FailedError as failure:
        failure.rows = [structs.replace(row, part=", ".join(filter(None, (label, row.part)))) for row in failure.rows]
        failure.cause = None
        raise


_departures: Final = ContextVar[list[FailedError]]("departures")


@contextmanager
def collected_departures() -> Iterator[list[FailedError]]:
    """Yield a list that collects the failed checks that `recommended()` turns into warnings during the block."""
    token = _departures.set([])
    try:
        yield _departures.get()
    finally:
        _departures.reset(token)


@contextmanager
def recommended(*, is_harmless: bool = True) -> Iterator[None]:
    """Turn a failed check in the block into a warning, for behaviour on which no real node depends.

    The block should only compare values. With `is_harmless=False`, the check fails the case as usual.
    """
    try:
        yield
    except FailedError as failure:
        if not is_harmless:
            raise
        _departures.get().append(failure)


_omissions: Final = ContextVar[list[tuple[str, Exception]]]("omissions")


@contextmanager
def collected_omissions(found: list[tuple[str, Exception]]) -> Iterator[None]:
    """Collect in `found` the optional set-up steps that fail or are skipped in the block, each with its error."""
    token = _omissions.set(found)
    try:
        yield
    finally:
        _omissions.reset(token)


def omit(part: str, error: Exception) -> None:
    """Note for the report that the case runs without a part of its set-up, and why."""
    _omissions.get([]).append((part, error))


@contextmanager
def if_possible(part: str) -> Iterator[None]:
    """Run an optional set-up step. If the target lacks it or gets it wrong, note that and let the case continue."""
    try:
        yield
    except (FailedError, SkippedError) as error:
        omit(part, error)


@dataclass(frozen=True, slots=True)
class Case[T]:
    """One test case. `source` names the class and method of Kafka that has or tests the behaviour, and maybe a KIP.

    `rule` is the behaviour as a sentence that stands alone. The case applies to the releases from `since` to `until`,
    and to a target that lists `apis`. An id is never reused for another case.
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
    rule: str = ""
    apis: Sequence[Need] = ()
    tests_listener: bool = False
    """Whether the target's own listener must support `apis`; the requests cannot be sent through a broker instead."""
    symptom: str = ""
    """Text that the failure of a broker case must contain when the case runs with its mutant (an injected fault)."""
    deposes: bool = False
    """Whether the case deposes the active controller, and so needs --disruptive besides the flag in `needs`."""

    @property
    def options(self) -> list[Option]:
        """The command-line flags, such as --disruptive, without which the case is skipped."""
        return [each for each in (self.needs, Option.DISRUPTIVE if self.deposes else None) if each is not None]

    def applies_to(self, release: Release) -> bool:
        """Return whether the case applies to a controller or broker of this release."""
        return self.since <= release and (self.until is None or release <= self.until)


@dataclass(frozen=True)
class EarlyStart[T]:
    """A slow scenario that is started in the background ahead of its group of cases, to save time.

    The runner calls `start` when it reaches the earlier group whose id is `beside`.
    """

    beside: str
    start: Callable[[T, trio.Nursery], None]


@dataclass(frozen=True)
class Group[T]:
    """Cases with one subject, in the order of execution. The ids of the cases begin with `id`."""

    id: str
    title: str
    cases: list[Case[T]] = field(default_factory=list)
    tests_listener: bool = False
    runs: Callable[[Case[T], T], Awaitable[None]] | None = None
    """An optional wrapper that runs each case's check, for groups that do more than call it once."""
    early_start: EarlyStart[T] | None = None
    require_target: Callable[[T], Awaitable[None]] | None = None
    """Raises an error before any case runs, if the group must not be run against this target."""
    rerun_needs: str = ""
    """A description of what the user must set up to rerun a case, if the group can run only once against a target."""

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
        rule: str = "",
        apis: str = "",
        symptom: str = "",
        deposes: bool = False,
    ) -> Callable[[Check[T]], Check[T]]:
        """Add the decorated function as a case. Raises ValueError for an id that is taken or of another group."""
        if not id.startswith(f"{self.id}-") or any(each.id == id for each in self.cases):
            raise ValueError(f"{id} cannot be a new case of {self.id}")
        first, last = Release.from_text(since), None if until is None else Release.from_text(until)

        def add(check: Check[T]) -> Check[T]:
            case = Case(
                id,
                level,
                title,
                check,
                source,
                mutant,
                first,
                last,
                needs,
                rule,
                parse_needs(apis),
                self.tests_listener,
                symptom,
                deposes,
            )
            self.cases.append(replace(case, check=partial(self.runs, case)) if self.runs else case)
            return check

        return add


def on(api: str, **options: object) -> Mutant:
    """Return the options of a fault rule for every request of an API, to check that a case detects that fault.

    An example of `options` is `change={"error_code": "NONE"}`.
    """
    return {"api": api, "times": None, **options}


def defect(name: str) -> Mutant:
    """Return a fault that switches on the named bug inside the target, to check that a case detects it."""
    return {"defect": name}


def one_of(*values: object) -> OneOf:
    """Return a value for `expect` that matches any of `values`."""
    return OneOf(values)


def above(bound: int) -> Above:
    """Return a value for `expect` that matches any number above `bound`, since an epoch may grow by any amount."""
    return Above(bound)


def expect(response: AnyStruct, **wanted: object) -> None:
    """Check that a response, or a struct in it, has the `wanted` field values.

    Otherwise raises a FailedError that lists all compared fields.
    """
    actual = {name: getattr(response, name) for name in wanted}
    if not all(matches(value, actual[name]) for name, value in wanted.items()):
        raise fields_differ(type(response), wanted, actual)


def expect_success(response: AnyStruct) -> None:
    """Check that a response has no error, at any level. This is for a request that prepares a case."""
    for each in layout(type(response)):
        value = getattr(response, each.attr)
        if each.attr == "error_code":
            expect(response, error_code=ErrorCode.NONE)
        elif each.struct is not None and value is not None:
            for entry in value if each.is_array else [value]:
                expect_success(entry)


def fields_differ(struct: Any, wanted: Mapping[str, object], found: Mapping[str, object]) -> FailedError:
    """Build a FailedError that compares a struct's fields. `wanted` and `found` are keyed by attribute name."""
    names, path = {each.attr: each.name for each in layout(struct)}, path_of(struct)
    rows = [compared(f"{path}.{names[name]}", value, found[name]) for name, value in wanted.items()]
    expected, got = ({names[name]: value for name, value in each.items()} for each in (wanted, found))
    return FailedError(expected, got, rows=rows)


def require(condition: object, field: str, expected: object, got: object) -> None:
    """Raise FailedError unless the condition holds. The error compares mappings and structs key by key."""
    if not condition:
        raise FailedError(expected, got, field)


def expect_equal(field: str, expected: object, got: object) -> None:
    """Raise FailedError unless the two values are equal. The error compares mappings and structs key by key."""
    require(got == expected, field, expected, got)


def expect_all(found: Mapping[str, int], error_code: object) -> None:
    """Raise FailedError unless every code in `found`, which is keyed by request label, matches `error_code`."""
    expect_errors(dict.fromkeys(found, error_code), found)


def expect_errors(wanted: Mapping[str, object], found: Mapping[str, int]) -> None:
    """Compare error codes, keyed by a label for each request. Raises FailedError with all of them."""
    rows = [compared("errorCode", code, found.get(label), label) for label, code in wanted.items()]
    if any(row.differs for row in rows):
        raise FailedError({row.part: row.expected for row in rows}, {row.part: row.actual for row in rows}, rows=rows)


def expect_rejection(response: Any, error_code: int, **wanted: object) -> None:
    """Check that a response has an error. If the code or the `wanted` fields are wrong, only warn.

    Use this where Kafka's nodes handle all error codes alike.
    """
    with recommended(is_harmless=bool(response.error_code)):
        expect(response, error_code=error_code, **wanted)


def expect_rejections(found: Mapping[str, int], error_code: int) -> None:
    """Fail if any request in `found` succeeded, and only warn if one got an error other than `error_code`."""
    with recommended(is_harmless=all(found.values())):
        expect_all(found, error_code)


def expect_error_pairs(pairs: Mapping[str, tuple[int, object]]) -> None:
    """Raise FailedError unless the error codes match. `pairs` maps a request's label to (actual, expected)."""
    expect_errors({label: each[1] for label, each in pairs.items()}, {label: each[0] for label, each in pairs.items()})


async def concurrently[T](*tasks: Callable[[], Awaitable[T]]) -> list[T]:
    """Run the tasks concurrently and return their results in order. Raises the error of a task that fails."""
    results: dict[int, T] = {}

    async def run(index: int) -> None:
        results[index] = await tasks[index]()

    try:
        async with trio.open_nursery() as nursery:
            for index in range(len(tasks)):
                nursery.start_soon(run, index)
    except ExceptionGroup as errors:
        raise decisive(errors) from None
    return [results[index] for index in range(len(tasks))]


def decisive(error: Exception) -> BaseException:
    """Pick the error of an exception group that decides the verdict: a bug, else a failure, else a skip."""
    return min(root_causes(error), key=lambda each: (isinstance(each, SkippedError), is_expected(each)))


def only[T](entries: Sequence[T]) -> T:
    """Return the single entry of a list in a response. Raises FailedError when there are none or several."""
    if len(entries) != 1:
        struct: Any = type(entries[0]) if entries else None
        field = path_of(struct).removesuffix("[]") if entries else "list in the response"
        raise FailedError("one entry", f"{len(entries)} entries", field)
    return entries[0]
