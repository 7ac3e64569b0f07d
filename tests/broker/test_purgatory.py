"""A delayed operation ends on completion, timeout, interruption or cancellation, before or after a timer tick."""

import math

import pytest
import trio

from pykraft.broker.purgatory import TICK_S, Delayed


@pytest.mark.parametrize("at_s", [TICK_S / 2, TICK_S, 50 * TICK_S])
@pytest.mark.parametrize("end", ["completion", "timeout", "interruption", "cancellation"])
async def test_a_delayed_operation_ends_on_completion_timeout_interruption_or_cancellation(
    autojump_clock, nursery, end, at_s
):
    def time_of(event):
        return at_s if end == event else math.inf

    async def complete():
        await trio.sleep(time_of("completion"))
        delayed.complete()

    delayed = Delayed()
    nursery.start_soon(complete)
    with trio.move_on_after(time_of("cancellation")):
        await delayed.wait(time_of("timeout"), lambda: trio.sleep_until(time_of("interruption")))
    ended_s = trio.current_time()
    assert ended_s == pytest.approx(max(at_s, TICK_S) if end == "interruption" else at_s)
    delayed.complete()
    await trio.sleep(1)
    assert trio.current_time() == pytest.approx(ended_s + 1), "nothing wakes the task again"
