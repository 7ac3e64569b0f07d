"""Waits until a stage of a migration is done."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

import trio

from pykraft.common.polling import async_poll
from pykraft.errors import is_expected
from pykraft.migration_tools.status import StageName, StageState, StatusFacts, stages

POLL_INTERVAL_S: Final = 1.0


class WaitResult(NamedTuple):
    """The result of waiting for a migration stage.

    `facts` is the final cluster status, or None after a timeout. `detail` describes the stage, or what held it up.
    """

    facts: StatusFacts | None
    detail: str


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
