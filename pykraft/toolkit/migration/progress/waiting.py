"""Waits until a stage of a migration is done."""

import math
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

import trio
from msgspec.structs import replace

from pykraft.common.polling import async_poll
from pykraft.errors import is_expected
from pykraft.toolkit.migration.progress.status import StageName, StageState, StatusFacts, stages

POLL_INTERVAL_S: Final = 1.0
SLOW_CHECKS_PAUSE_S_MAX: Final = 30.0
"""The longest pause before slow checks that have failed are repeated. The pause doubles until it reaches this."""

type ReadFacts = Callable[[Callable[[str], None] | None], Awaitable[StatusFacts]]
"""A function that reads a migration's status.

Its argument is a callback for progress messages, or None to skip the slow checks, which read all of ZooKeeper.
"""


class WaitResult(NamedTuple):
    """The result of waiting for a migration stage.

    `facts` is the final cluster status, or None after a timeout. `detail` describes the stage, or what held it up.
    """

    facts: StatusFacts | None
    detail: str


async def wait_for_stage(
    read_facts: ReadFacts,
    name: StageName,
    timeout_s: float,
    reporter: Callable[[str], None],
    if_unknown: str,
    *,
    judges_all_stages: bool,
) -> WaitResult:
    """Poll until a stage is done, retrying after expected errors. `reporter` gets each new reason to wait.

    The slow checks decide no stage but dual write, and are made only once the quick ones find the stage done. With
    `judges_all_stages`, they also follow the wait for another stage, as far as the time allows.
    """
    deadline_s = trio.current_time() + timeout_s
    needs_slow_checks = name == StageName.DUAL_WRITE
    reason, slow_checks_due_s, pause_s = "no response", -math.inf, POLL_INTERVAL_S
    unchecked: WaitResult | None = None

    def report(text: str) -> None:
        nonlocal reason
        if text != reason:
            reporter(reason := text)

    def judge(facts: StatusFacts) -> WaitResult | None:
        found = stages(facts, if_unknown)
        wanted = next(stage for stage in found if stage.stage == name)
        if wanted.state is StageState.DONE:
            return WaitResult(facts, wanted.detail)
        obstacle = next((stage for stage in found if stage.state is StageState.BLOCKED), wanted)
        report("\n    ".join([f"{obstacle.stage} {obstacle.state}: {obstacle.detail}", *obstacle.steps]))
        return None

    async def check() -> WaitResult | None:
        nonlocal unchecked, slow_checks_due_s, pause_s
        unchecked = judge(await read_facts(None))
        if unchecked is None or not (needs_slow_checks or judges_all_stages):
            return unchecked
        if trio.current_time() < slow_checks_due_s:
            return None
        try:
            return judge(await read_facts(report))
        finally:
            pause_s = min(2 * pause_s, SLOW_CHECKS_PAUSE_S_MAX)
            slow_checks_due_s = trio.current_time() + pause_s

    async def probe() -> WaitResult | None:
        try:
            with trio.move_on_at(deadline_s):
                return await check()
        except Exception as error:
            if not is_expected(error):
                raise
            report(f"unknown: {error}")
        return None

    if (result := await async_poll(probe, timeout_s, interval_s=POLL_INTERVAL_S)) is not None:
        return result
    if needs_slow_checks or unchecked is None or unchecked.facts is None:
        return WaitResult(None, reason)
    reporter(f"Not checked within {timeout_s:g} s: whether dual write works")
    return WaitResult(replace(unchecked.facts, has_timed_out=True), unchecked.detail)
