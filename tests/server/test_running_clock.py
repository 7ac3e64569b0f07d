"""Tests the timeout clock, which does not advance while an event loop is blocked or paused."""

import math
import time
from types import SimpleNamespace

import pytest

from pykraft.server import running_clock
from pykraft.server.clock import wall_clock, without_pauses
from pykraft.server.running_clock import LATENESS_S_MAX, RunningClock, Stalls


@pytest.fixture
def real(monkeypatch):
    real = SimpleNamespace(now_s=100.0)
    monkeypatch.setattr(running_clock, "real_time", SimpleNamespace(monotonic=lambda: real.now_s))
    return real


@pytest.mark.parametrize(("slept_s", "counted_s"), [(0.5, 0.5), (2.05, 2.05), (30, 2 + LATENESS_S_MAX)])
def test_a_late_wakeup_advances_the_clock_by_at_most_the_timeout_plus_the_allowed_lateness(real, slept_s, counted_s):
    clock = RunningClock(stalls := Stalls())
    stalls.before_io_wait(2)
    real.now_s += slept_s
    stalls.after_io_wait(2)
    real.now_s += 0.01
    assert clock.current_time() == pytest.approx(100.01 + counted_s)


def test_a_pause_of_two_event_loops_is_subtracted_only_once(real):
    own, brokers = Stalls(), Stalls()
    clock = RunningClock(own, others=brokers)
    own.before_io_wait(5)
    brokers.before_io_wait(1)
    real.now_s += 30
    brokers.after_io_wait(1)
    own.after_io_wait(5)
    assert clock.current_time() == pytest.approx(101 + LATENESS_S_MAX)


def test_a_finished_event_loop_does_not_pause_the_clock(real):
    clock = RunningClock(others=(brokers := Stalls()))
    brokers.before_io_wait(0)
    brokers.after_run()
    real.now_s += 30
    assert clock.current_time() == 130
    assert RunningClock(sleep_s_max=0.1).deadline_to_sleep_time(math.inf) == 0.1


@pytest.mark.integration
def test_a_blocked_event_loop_pauses_the_timeout_clock_but_not_the_wall_clock():
    elapsed = []

    async def main():
        now_ms = wall_clock()
        running_ms = without_pauses(now_ms)
        before = running_ms(), now_ms()
        time.sleep(0.4)  # noqa: ASYNC251
        elapsed.extend((running_ms() - before[0], now_ms() - before[1]))

    RunningClock().run(main)
    assert elapsed[0] < 200 < elapsed[1]
