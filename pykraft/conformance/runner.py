"""Runs the selected cases one after the other and returns their results."""

import math
import shlex
import traceback
from collections.abc import AsyncIterator, Collection, Iterable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from fnmatch import fnmatchcase
from string import digits
from typing import Any, Final, NamedTuple, Protocol

import msgspec
import trio

from pykraft.common.spelling import nearest
from pykraft.conformance import report
from pykraft.conformance.case import (
    Case,
    FailedError,
    Group,
    Level,
    Option,
    SkippedError,
    collected_departures,
    collected_omissions,
    decisive,
)
from pykraft.conformance.known import KnownFailures
from pykraft.conformance.report import INSTRUMENTS, START, Result, Verdict, applicable, outcome, result, with_wire
from pykraft.conformance.rows import plain
from pykraft.conformance.waits import waiting_for
from pykraft.conformance.wire import EarlierFailedError, Sent
from pykraft.core.controller.releases import Release
from pykraft.errors import PykraftError

CASE_TIMEOUT_S: Final = 600.0
STALL_S: Final = 0.2
"""A failed case runs again if the machine stalled this process for longer than this."""
TICK_S: Final = 0.05
ATTEMPTS: Final = 3
PASSED_BYTES_MAX: Final = 1 << 16
"""The most bytes of traffic that a report keeps for a passed or skipped case, or for a failed endpoint case.

The limit is needed because some cases read a large cluster's whole metadata log.
"""
NO_CONNECTION: Final = "no connection"
"""The reason for skipping all cases after one that could not connect to the target."""
BLOCKED: Final = "blocked by the broker's start"
"""The reason for skipping the cases that need a failed step of the start, once that has failed the run."""
RAN_WITHOUT: Final = "ran without "
"""The start of the note of a case that passed although a part of its set-up was impossible."""
UNREACHABLE: Final = "the target accepts no more connections"


class Target(Protocol):
    """The interface through which the runner uses the controller or broker under test.

    `release` selects the cases that apply. A failed case is retried if `leader_epoch` changed, unless the case forced
    the election itself. It is also retried if it took longer than `session_s`, since its brokers may have been fenced.
    """

    release: Release

    @property
    def session_s(self) -> float: ...

    @property
    def leader_epoch(self) -> int: ...

    def take_exit(self) -> str | None:
        """Return a description of an unexpected exit of the target's process, or None. Each exit is returned once."""
        ...

    def case(self) -> AbstractAsyncContextManager[Iterable[Sent]]:
        """Set up and clean up a case around the block. Yields the traffic, including that of the clean-up."""
        ...

    def require_apis(self, case: Case[Any]) -> None:
        """Raise SkippedError if the target is known to lack a need of the case, or FailedError if it fails at one."""
        ...

    def avoid(self, cause: str) -> None:
        """Stop relying on the broken instrument that has this cause, because it has failed the run."""
        ...

    async def prepare(self, cases: Sequence[Case[Any]]) -> None:
        """Bring the target into a state in which these cases can begin."""
        ...

    async def facts(self) -> report.Target:
        """Describe the target for the report."""
        ...


class SelectionError(PykraftError, ValueError):
    """The selection of cases is invalid. The message says what to do."""


@dataclass(frozen=True, slots=True)
class Selection:
    """The cases to run: those that match `run`, if given, and do not match `skip`.

    Each entry is a case id, a group id, or a pattern such as `C-REG-*`. Cases of level KAFKA need `release`.
    `allowed` has the flags that were given.
    """

    run: Sequence[str] = ()
    skip: Sequence[str] = ()
    release: Release | None = None
    strict: bool = False
    allowed: Collection[Option] = ()

    def includes(self, case: Case[Any]) -> bool:
        """Return whether the case is selected."""
        wanted = not self.run or any(_matches_pattern(case.id, pattern) for pattern in self.run)
        return wanted and not any(_matches_pattern(case.id, pattern) for pattern in self.skip)

    def by_entry(self, results: Sequence[Result]) -> dict[str, list[Result]]:
        """Return the results of the cases that each entry of `run` has selected."""
        return {pattern: [each for each in results if _matches_pattern(each.id, pattern)] for pattern in self.run}

    def missing(self, case: Case[Any], release: Release) -> str | None:
        """Return why a selected case cannot run, or None if it can."""
        if not case.applies_to(release):
            return applicable(case.since, case.until)
        if case.level is Level.KAFKA and self.release is None:
            return "--like-kafka"
        return next((str(each) for each in case.options if each not in self.allowed), None)

    def allows(self, case: Case[Any]) -> bool:
        """Return whether the case is selected, and all flags that it needs were given."""
        return self.includes(case) and all(each in self.allowed for each in case.options)

    def require(self, groups: Iterable[Group[Any]], listed: Iterable[str] = ()) -> None:
        """Raise SelectionError if the selection or `listed` has an unknown id, or if no case is selected."""
        cases = [case for group in groups for case in group]
        for pattern in (*self.run, *self.skip, *listed):
            if not any(_matches_pattern(case.id, pattern) for case in cases):
                if "," in pattern and pattern in (*self.run, *self.skip):
                    flag = "--case" if pattern in self.run else "--skip"
                    repeated = [word for part in pattern.replace(",", " ").split() for word in (flag, part)]
                    raise SelectionError(
                        f"there is no case {pattern}: give {flag} once for each, as in {shlex.join(repeated)}"
                    )
                meant = _meant_case(pattern, [case.id for case in cases])
                hint = f"did you mean {meant}? " if meant else ""
                raise SelectionError(f"there is no case {pattern}: {hint}`pykraft conformance list` prints all")
        if not any(map(self.includes, cases)):
            raise SelectionError("--skip leaves no case to run")

    def arguments(self) -> Iterator[str]:
        """Yield the command-line arguments that reproduce this selection of cases.

        Opt-in flags that take a value, such as --zookeeper, are left out.
        """
        for name, patterns in ("--case", self.run), ("--skip", self.skip):
            for pattern in patterns:
                yield from (name, pattern)
        if self.release is not None:
            yield from ("--release", str(self.release))
        if self.strict:
            yield "--strict"
        yield from (str(option) for option in self.allowed if not option.has_value)


def _matches_pattern(id_: str, pattern: str) -> bool:
    return any(fnmatchcase(each, pattern.upper()) for each in (id_, id_.rpartition("-")[0]))


def _meant_case(pattern: str, ids: Sequence[str]) -> str | None:
    """Suggest a group or case id for a misspelt id, or return None. The case number itself is not corrected."""
    name = pattern.rstrip(digits)
    group = nearest(name, [id_.rpartition("-")[0] for id_ in ids])
    if name == pattern:
        return group
    number = pattern.removeprefix(name).lstrip("0")
    meant = f"{group}-{number:0>2}"
    return meant if meant in ids else None


class Examination(NamedTuple):
    """The result of a check before the first case. `lost_since` names the check if the target has not survived it."""

    notes: Sequence[str] = ()
    lost_since: str | None = None


class Watcher:
    """Receives the progress of a run. This base class ignores it."""

    def begins(self, group: Group[Any], case: Case[Any]) -> None:
        """Report the start of a case."""

    def ends(self, result: Result) -> None:
        """Report the result of a case."""

    def exited(self, note: str) -> None:
        """Report that the target's process has ended by itself."""

    def discarded(self, note: str) -> None:
        """Report that a case's failure is ignored, because a retry gave another verdict.

        `note` says why the case was retried.
        """


async def run[T: Target](
    groups: Iterable[Group[T]],
    target: T,
    selection: Selection,
    known: KnownFailures | None = None,
    watcher: Watcher | None = None,
    attempts: int = ATTEMPTS,
    lost_since: str | None = None,
) -> list[Result]:
    """Run the selected cases, and return their results.

    A failed case gets up to `attempts` tries in all if an unplanned election, a stall of this process or an expired
    broker session may have caused the failure. `lost_since` is that of the target's Examination.
    """
    known, watcher = known or KnownFailures(), watcher or Watcher()
    async with trio.open_nursery() as nursery:
        started = _with_early_starts(list(groups), target, selection, nursery)
        results = await _run_groups(started, target, selection, known, watcher, attempts, lost_since)
        nursery.cancel_scope.cancel()
    return results


async def require_target[T: Target](groups: Iterable[Group[T]], target: T, selection: Selection) -> None:
    """Let each group that will run check that the target is suitable. Raises SkippedError or the check's errors."""
    for group in groups:
        if group.require_target and any(_will_run(case, target, selection) for case in group):
            async with target.case():
                await group.require_target(target)


def _with_early_starts[T: Target](
    groups: Sequence[Group[T]], target: T, selection: Selection, nursery: trio.Nursery
) -> Iterator[Group[T]]:
    """Yield the selected groups of cases, and start slow scenarios of later groups early, in the background."""
    selected = [group for group in groups if any(map(selection.includes, group))]
    may_lose_leader = bool(selection.allowed)  # The flags add cases that depose, restart or crash the target.
    # A wait that no case awaits is cancelled at the end of the run, maybe before it knows what it has to remove.
    early_starts = [
        group.early_start
        for group in selected
        if group.early_start and not may_lose_leader and any(_will_run(case, target, selection) for case in group)
    ]
    for group in selected:
        for early_start in early_starts:
            if early_start.beside == group.id:
                early_start.start(target, nursery)
        yield group


def _will_run[T: Target](case: Case[T], target: T, selection: Selection) -> bool:
    try:
        target.require_apis(case)
    except SkippedError, FailedError:
        return False
    return selection.includes(case) and selection.missing(case, target.release) is None


async def _run_groups[T: Target](
    groups: Iterable[Group[T]],
    target: T,
    selection: Selection,
    known: KnownFailures,
    watcher: Watcher,
    attempts: int,
    lost_since: str | None,
) -> list[Result]:
    results: list[Result] = []
    unreachable: str | None = None
    for group in groups:
        for case in filter(selection.includes, group):
            watcher.begins(group, case)
            if reason := selection.missing(case, target.release) or (NO_CONNECTION if unreachable else None):
                cause = unreachable if reason == NO_CONNECTION else None
                results.append(result(case, Verdict.SKIP, reason=reason, cause=cause))
                watcher.ends(results[-1])
                continue
            with waiting_for(f'the end of "{case.title}"'):
                found = await _run_with_retries(case, target, watcher, attempts, strict=selection.strict)
            if found.step == START and any(
                (each.cause, each.verdict) == (found.cause, Verdict.FAIL) for each in results
            ):
                found = result(case, Verdict.SKIP, reason=BLOCKED, step=START, cause=found.cause)
            results.append(found)
            if found.reason == NO_CONNECTION:
                found.cause = unreachable = f"{UNREACHABLE} since {lost_since or _last_cases(results)}"
            else:  # No list excuses the loss of the target, which keeps all later cases from running.
                known.apply(found, strict=selection.strict)
                lost_since = None if found.wire else lost_since  # A target that has come back can be lost again.
            if (found.step, found.verdict) == (INSTRUMENTS, Verdict.FAIL) and found.cause is not None:
                target.avoid(found.cause)
            if (ended := target.take_exit()) is not None:
                loss = f"target ended by itself during or before {_last_cases(results)}"
                watcher.exited(f"The {loss}: {ended}")
                results[-1] = _failed_by_exit(found, ended, f"the {loss}")
            watcher.ends(results[-1])
    return results


def _failed_by_exit(found: Result, ended: str, cause: str) -> Result:
    """Turn a result into a failure because the target exited, regardless of level, verdict and known failures."""
    verdict, fields = _verdict_of_error(FailedError("a running process", ended, "target", cause=cause))
    fields["rows"] = [*fields["rows"], *found.rows]
    return msgspec.structs.replace(found, verdict=verdict, reason=None, passed_but_listed=msgspec.UNSET, **fields)


def _last_cases(results: Sequence[Result]) -> str:
    """Return a text with the ids of the last two cases that ran, since either may have crashed the target."""
    ran = [each.id for each in results[:-1] if each.verdict is not Verdict.SKIP or each.wire]
    return results[-1].id + (f"; the case before was {ran[-1]}" if ran else "")


async def _run_with_retries[T: Target](
    case: Case[T], target: T, watcher: Watcher, attempts: int, *, strict: bool
) -> Result:
    disturbed: list[tuple[Result, str]] = []
    for attempt in range(1, attempts + 1):
        epoch = target.leader_epoch
        async with _stalls() as stalls:
            case_result = await _run(case, target, is_first=attempt == 1)
        if case_result.verdict in (Verdict.PASS, Verdict.SKIP) or case_result.step == START or attempt == attempts:
            break
        if target.leader_epoch != epoch and Option.DISRUPTIVE not in case.options:
            disturbance = "the leader changed"
        elif stalls:
            disturbance = "the machine stalled the suite"
        elif case_result.seconds > target.session_s:
            disturbance = "it took longer than --session-timeout"
        else:
            break
        disturbed.append((case_result, disturbance))
    for earlier, why in disturbed:
        if earlier.verdict is not case_result.verdict:
            watcher.discarded(f"{case.id} ran again because {why}. This failure does not count: {outcome(earlier)}")
    if (
        case_result.verdict is Verdict.FAIL
        and case.level is Level.SHOULD
        and not strict
        and case_result.reason != NO_CONNECTION
    ):
        case_result.verdict = Verdict.WARN
    if case_result.verdict is Verdict.WARN and strict:
        case_result.verdict = Verdict.FAIL
    return case_result


async def _run[T: Target](case: Case[T], target: T, *, is_first: bool) -> Result:
    begun_s = trio.current_time()
    verdict, fields = Verdict.PASS, dict[str, Any]()
    traffic: Iterable[Sent] = ()
    omissions: list[tuple[str, Exception]] = []
    checked_s = None
    try:
        if is_first:  # What the first attempt has shown must not turn its failure into a skip.
            target.require_apis(case)
        async with target.case() as traffic:
            try:
                with (
                    trio.fail_after(CASE_TIMEOUT_S),
                    collected_departures() as departures,
                    collected_omissions(omissions),
                ):
                    await case.check(target)
                if omissions:
                    fields["reason"] = RAN_WITHOUT + "; ".join(
                        f"{part} ({why})" for part, why in dict(omissions).items()
                    )
                if departures:
                    verdict, fields = Verdict.WARN, _verdict_of_error(departures[0])[1]
                    fields["rows"] = list(dict.fromkeys(row for each in departures for row in each.rows))
                    checked_s = _last_time_s(traffic)
            except Exception as error:
                checked_s = _last_time_s(traffic)
                if isinstance(error, ExceptionGroup):
                    raise decisive(error) from None
                raise
    except Exception as error:
        verdict, fields = _verdict_of_error(decisive(error))
        if isinstance(error, EarlierFailedError):
            traffic = error.traffic
    seconds = round(trio.current_time() - begun_s, 3)
    bytes_max = PASSED_BYTES_MAX if verdict in (Verdict.PASS, Verdict.SKIP) else math.inf
    return with_wire(result(case, verdict, seconds=seconds, checked_s=checked_s, **fields), traffic, bytes_max)


def _last_time_s(traffic: Iterable[Sent]) -> float:
    return round(max((each.time_s for each in traffic), default=0), 4)


def _verdict_of_error(error: BaseException) -> tuple[Verdict, dict[str, Any]]:
    """Return the verdict of a case that raised this error, and the fields of its result."""
    match error:
        case FailedError():
            values = {"expected": plain(error.expected), "got": plain(error.got), "rows": error.rows}
            if error.suspects:
                values["suspects"] = list(error.suspects)
            if error.circumstances is not None:
                values["reason"] = error.circumstances
            return Verdict.FAIL, {**values, "step": error.step, "cause": error.cause, "missing": list(error.missing)}
        case SkippedError():
            return Verdict.SKIP, {"reason": str(error), "cause": error.cause, "missing": list(error.missing)}
        case OSError():
            verdict, fields = _verdict_of_error(FailedError("a connection", str(error), "listener", cause=UNREACHABLE))
            return verdict, {**fields, "reason": NO_CONNECTION}
        case trio.BrokenResourceError():
            return _verdict_of_error(FailedError("an open connection", "a connection reset", "connection"))
    return Verdict.ERROR, {"reason": "".join(traceback.format_exception(error))}


@asynccontextmanager
async def _stalls() -> AsyncIterator[list[float]]:
    """Collect the lengths, in seconds, of the stalls of this process during the block."""
    stalls: list[float] = []
    due_s = trio.current_time()

    def note() -> None:
        if (late_s := trio.current_time() - due_s) > STALL_S:
            stalls.append(late_s)

    async def watch() -> None:
        nonlocal due_s
        while True:
            due_s = trio.current_time() + TICK_S
            await trio.sleep_until(due_s)
            note()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch)
        yield stalls
        note()  # The block may end before the watching task runs again.
        nursery.cancel_scope.cancel()
