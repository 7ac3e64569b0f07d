"""Runs cases one after the other and says how each ended."""

from __future__ import annotations

import math
import traceback
from collections.abc import AsyncIterator, Collection, Iterable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from difflib import get_close_matches
from fnmatch import fnmatchcase
from typing import Any, Final, Protocol, TypeVar

import trio

from pykraft.conformance import report
from pykraft.conformance.case import Case, FailedError, Group, Level, Option, SkippedError
from pykraft.conformance.known import KnownFailures
from pykraft.conformance.report import Result, Verdict, applicable, conversation, result
from pykraft.conformance.wire import Sent
from pykraft.controller.releases import Release
from pykraft.errors import PykraftError

CASE_TIMEOUT_S: Final = 600.0
STALL_S: Final = 0.2
"""When the machine lets this process wait so long, a failure says nothing about the target, and the case runs again."""
TICK_S: Final = 0.05
ATTEMPTS: Final = 3
PASSED_BYTES_MAX: Final = 1 << 16
"""What is kept of the conversation in a case that did not fail: some read the whole metadata log of a large cluster."""
GONE: Final = "no connection"
"""Why cases are skipped after one that found nobody to connect to."""


class Target(Protocol):
    """What is judged: a controller or a broker of `release`.

    A failure while the `leader_epoch` has changed says nothing, unless the case has deposed the leader itself. Neither
    does one after `session_s`: the brokers of the case were fenced meanwhile.
    """

    release: Release

    @property
    def session_s(self) -> float: ...

    @property
    def leader_epoch(self) -> int: ...

    def case(self) -> AbstractAsyncContextManager[Iterable[Sent]]:
        """Runs a case in the block; gives what is said in it, and while it is cleaned up."""
        ...

    async def facts(self) -> report.Target:
        """What reports say of it."""
        ...


T = TypeVar("T", bound=Target)


class ChoiceError(PykraftError, ValueError):
    """Nothing can be run like this; the message says what to do."""


@dataclass(frozen=True, slots=True)
class Choice:
    """Which cases run: those like one of `run`, if given, and like none of `skip`; each is an id, a pattern such as
    `C-REG-*`, or a group. KAFKA cases need `like_kafka`; `allowed` are the options that were given."""

    run: Sequence[str] = ()
    skip: Sequence[str] = ()
    like_kafka: Release | None = None
    strict: bool = False
    allowed: Collection[Option] = ()

    def includes(self, case: Case[Any]) -> bool:
        """Whether anybody asked for it."""
        wanted = not self.run or any(_is_like(case.id, pattern) for pattern in self.run)
        return wanted and not any(_is_like(case.id, pattern) for pattern in self.skip)

    def missing(self, case: Case[Any], release: Release) -> str | None:
        """Why a case that was asked for cannot run, None when it can."""
        if not case.applies_to(release):
            return applicable(case.since, case.until)
        if case.level is Level.KAFKA and self.like_kafka is None:
            return "--like-kafka"
        if case.needs is not None and case.needs not in self.allowed:
            return str(case.needs)
        return None

    def require(self, groups: Iterable[Group[Any]], listed: Iterable[str] = ()) -> None:
        """Raises ChoiceError for an id that no case has, also one of the `listed`, and when no case is left."""
        cases = [case for group in groups for case in group]
        for pattern in (*self.run, *self.skip, *listed):
            if not any(_is_like(case.id, pattern) for case in cases):
                (nearest,) = get_close_matches(pattern.upper(), [case.id for case in cases], n=1, cutoff=0)
                raise ChoiceError(
                    f"there is no case {pattern}: did you mean {nearest}? `pykraft conformance list` prints all"
                )
        if not any(map(self.includes, cases)):
            raise ChoiceError("--skip leaves no case to run")

    def words(self) -> Iterator[str]:
        """The options of the command that make this choice, without those that have a value of their own."""
        for name, patterns in ("--run", self.run), ("--skip", self.skip):
            for pattern in patterns:
                yield from (name, pattern)
        if self.like_kafka is not None:
            yield from ("--like-kafka", str(self.like_kafka))
        if self.strict:
            yield "--strict"
        yield from (str(option) for option in self.allowed if not option.has_value)


def _is_like(id_: str, pattern: str) -> bool:
    return any(fnmatchcase(each, pattern.upper()) for each in (id_, id_.rpartition("-")[0]))


class Watcher:
    """Follows a run. This one does nothing."""

    def begins(self, group: Group[Any], case: Case[Any], number: int, count: int) -> None:
        """A case begins, which is the `number`-th of `count` in its group."""

    def ends(self, group: Group[Any], results: Sequence[Result]) -> None:
        """All chosen cases of a group have ended."""


async def run(
    groups: Iterable[Group[T]],
    target: T,
    choice: Choice,
    known: KnownFailures | None = None,
    watcher: Watcher | None = None,
) -> list[Result]:
    """Run the chosen cases."""
    known, watcher = known or KnownFailures(), watcher or Watcher()
    results: list[Result] = []
    is_gone = False
    for group in groups:
        chosen = list(filter(choice.includes, group))
        found = []
        for number, case in enumerate(chosen, 1):
            watcher.begins(group, case, number, len(chosen))
            reason = choice.missing(case, target.release) or (GONE if is_gone else None)
            if reason is not None:
                found.append(result(case, Verdict.SKIP, reason=reason))
                continue
            found.append(await _judged(case, target, strict=choice.strict))
            is_gone = found[-1].reason == GONE
            known.apply(found[-1])
        if found:
            watcher.ends(group, found)
        results += found
    return results


async def _judged(case: Case[T], target: T, *, strict: bool) -> Result:
    for _ in range(ATTEMPTS):
        epoch = target.leader_epoch
        async with _stalls() as stalls:
            found = await _run(case, target)
        is_deposed = target.leader_epoch != epoch and case.needs is not Option.DISRUPTIVE
        is_disturbed = stalls or is_deposed or found.seconds > target.session_s
        if found.verdict not in (Verdict.FAIL, Verdict.ERROR) or not is_disturbed:
            break
    if found.verdict is Verdict.FAIL and case.level is Level.SHOULD and not strict and found.reason != GONE:
        found.verdict = Verdict.WARN
    return found


async def _run(case: Case[T], target: T) -> Result:
    begun_s = trio.current_time()
    verdict, fields = Verdict.PASS, dict[str, Any]()
    said: Iterable[Sent] = ()
    try:
        async with target.case() as said:
            with trio.fail_after(CASE_TIMEOUT_S):
                await case.check(target)
    except FailedError as failure:
        verdict, fields = Verdict.FAIL, {"expected": failure.expected, "got": failure.got}
    except OSError as error:
        verdict = Verdict.FAIL
        fields = {"expected": "a connection, as before", "got": str(error), "reason": GONE}
    except SkippedError as skipped:
        verdict, fields = Verdict.SKIP, {"reason": str(skipped)}
    except Exception as error:
        verdict, fields = Verdict.ERROR, {"reason": "".join(traceback.format_exception(error))}
    seconds = round(trio.current_time() - begun_s, 3)
    wire = conversation(said, math.inf if verdict in (Verdict.FAIL, Verdict.ERROR) else PASSED_BYTES_MAX)
    return result(case, verdict, seconds=seconds, wire=wire, **fields)


@asynccontextmanager
async def _stalls() -> AsyncIterator[list[float]]:
    """The times, in seconds, for which this process stood still in the block."""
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
        note()  # It may have ended before the task ran again.
        nursery.cancel_scope.cancel()
