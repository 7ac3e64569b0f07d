"""Waits until a stage of a migration is done."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final, NamedTuple, TypeAlias

import trio

from pykraft.common.polling import async_poll
from pykraft.errors import is_expected
from pykraft.migration_tools.status import StageName, StageState, StatusFacts, stages

POLL_INTERVAL_S: Final = 1.0

ReadFacts: TypeAlias = Callable[[Callable[[str], None] | None], Awaitable[StatusFacts]]
"""A function that reads a migration's status.

Its argument is a callback for progress messages, or None to skip the slow checks.
"""


class WaitResult(NamedTuple):
    """The result of waiting for a migration stage.

    `facts` is the final cluster status, or None after a timeout. `detail` describes the stage, or what held it up.
    """

    facts: StatusFacts | None
    detail: str


async def wait_with_checks(
    read_facts: ReadFacts,
    name: StageName,
    timeout_s: float,
    reporter: Callable[[str], None],
    if_unknown: str,
    *,
    judges_all_stages: bool,
) -> WaitResult:
    """Wait until a stage is done, and make the slow checks only if the result needs them.

    The watch for a standstill and the comparison of all znodes decide no stage but dual write. With
    `judges_all_stages`, they also follow the wait for another stage, as far as the time allows.
    """
    deadline_s, reasons = trio.current_time() + timeout_s, list[str]()

    def report(reason: str) -> None:
        reasons.append(reason)
        reporter(reason)

    async def wait(*, is_watched: bool) -> WaitResult:
        read = partial(read_facts, report if is_watched else None)
        return await wait_for_stage(read, name, deadline_s - trio.current_time(), report, if_unknown)

    needs_watch = name == StageName.DUAL_WRITE
    facts, detail = await wait(is_watched=needs_watch)
    if facts is None:
        return WaitResult(None, reasons[-1] if reasons else detail)
    is_dual_write_undecided = facts.is_lag_confirmed or facts.is_idle_write_due or facts.lag_max == 0
    if judges_all_stages and not needs_watch and is_dual_write_undecided:
        if (watched := (await wait(is_watched=True)).facts) is not None:
            return WaitResult(watched, detail)
        reporter(f"Not checked within {timeout_s:g} s: whether dual write stands still")
    return WaitResult(facts, detail)


async def wait_for_stage(
    read: Callable[[], Awaitable[StatusFacts]],
    name: StageName,
    timeout_s: float,
    reporter: Callable[[str], None],
    if_unknown: str = "",
) -> WaitResult:
    """Poll `read` until a stage is done, retrying after expected errors. `reporter` gets each new reason to wait."""
    deadline_s = trio.current_time() + timeout_s
    reason = "no response"

    async def probe() -> WaitResult:
        nonlocal reason
        text = reason
        try:
            with trio.move_on_at(deadline_s):
                found = stages(facts := await read(), if_unknown)
                wanted = next(stage for stage in found if stage.stage == name)
                if wanted.state is StageState.DONE:
                    return WaitResult(facts, wanted.detail)
                obstacle = next((stage for stage in found if stage.state is StageState.BLOCKED), wanted)
                text = "\n    ".join([f"{obstacle.stage} {obstacle.state}: {obstacle.detail}", *obstacle.steps])
        except Exception as error:
            if not is_expected(error):
                raise
            text = f"unknown: {error}"
        if text != reason:
            reporter(reason := text)
        return WaitResult(None, reason)

    return await async_poll(probe, timeout_s, until=lambda result: result.facts, interval_s=POLL_INTERVAL_S)
