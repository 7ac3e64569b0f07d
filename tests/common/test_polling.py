from itertools import count, pairwise

import pytest
import trio

from pykraft.common.polling import async_poll, poll


def test_poll_returns_the_first_accepted_result():
    assert poll(count().__next__, 60, until=lambda number: number == 3, interval_s=0) == 3


def test_poll_probes_once_even_with_a_timeout_of_0():
    assert poll(count(7).__next__, 0, until=lambda _: False) == 7


async def test_async_poll_probes_a_last_time_at_the_deadline(autojump_clock):
    async def now():
        return trio.current_time()

    assert await async_poll(now, 10, until=lambda _: False, interval_s=3) == 10


@pytest.mark.parametrize(("probe_s", "pauses_ms"), [(0, [2, 4, 8, 10, 10]), (0.007, [7, 10, 10, 10, 10])])
async def test_the_pauses_begin_as_short_as_the_probe_and_double_up_to_the_interval(autojump_clock, probe_s, pauses_ms):
    times_s = []

    async def probe():
        times_s.append(trio.current_time())
        await trio.sleep(probe_s)
        return len(times_s) > len(pauses_ms)

    await async_poll(probe, 60, interval_s=0.01)
    assert [round(1000 * (later - earlier - probe_s)) for earlier, later in pairwise(times_s)] == pauses_ms
