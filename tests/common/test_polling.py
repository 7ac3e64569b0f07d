from itertools import count

import trio

from pykraft.common.polling import async_poll, poll


def test_poll_returns_the_first_accepted_result():
    assert poll(count().__next__, 60, until=lambda number: number == 3, interval_s=0) == 3


def test_poll_probes_once_even_with_a_timeout_of_0():
    assert poll(count(7).__next__, 0, until=lambda _: False) == 7


async def test_async_poll_probes_a_last_time_at_the_deadline(autojump_clock):
    async def now():
        return trio.current_time()

    assert await async_poll(now, 10, until=lambda time_s: time_s >= 6, interval_s=3) == 6
    assert await async_poll(now, 10, until=lambda _: False, interval_s=3) == 16
