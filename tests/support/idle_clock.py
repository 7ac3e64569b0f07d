"""The clock of this project's trio tests, on which time passes only when nothing else can happen.

A timer fires when every task is blocked, no socket is ready and no worker thread runs. So no NoOpRecord, election or
deadline comes between two steps of a test just because the machine is slow, and waiting for a timer takes no time.

The clock cannot tell whether another thread or a process is idle. It therefore runs in real time as soon as the test
or one of its fixtures has started one. A test that needs real time for another reason has the mark `real_time`.
"""

import math
import subprocess
import threading
import time
from contextlib import contextmanager, suppress
from functools import wraps
from unittest.mock import patch

import pytest
import trio
from trio._core._run import GLOBAL_RUN_CONTEXT  # Only the runner knows who waits for all tasks to block.
from trio._core._thread_cache import ThreadCache  # Each of trio's ways into a worker thread ends here.

from tests.support.timeouts import AS_SHIPPED, TESTS

PATIENCE_S = 2.0
"""How long a worker thread holds the clock still. After that, real time passes: the thread may wait for a timer."""
QUIET_S = 0.001
"""How long the event loop must find nothing to do before the clock jumps. Loopback delivers a packet in that time."""


class IdleClock(trio.abc.Clock, trio.abc.Instrument):
    """Jumps to the next deadline when the event loop is idle. Give it to `trio.run` as clock and as instrument."""

    def __init__(self):
        self._now_s = 100_000.0  # As on trio's own clock, nothing may rely on a start at 0.
        self._read_at_s = time.monotonic()
        self._real_from_s = {}
        """For each worker thread, and for all other threads and processes, the real time from which the clock runs."""
        self._is_quiet = False

    def start_clock(self):
        self._read_at_s = time.monotonic()

    def current_time(self):
        real_s = time.monotonic()
        self._now_s += max(0.0, real_s - max(self._read_at_s, self._runs_from_s()))
        self._read_at_s = real_s
        return self._now_s

    def deadline_to_sleep_time(self, deadline):
        """Trio calls this when no task can run. If none has run since the last call, no socket was ready either."""
        left_s = deadline - self.current_time()
        if not 0 < left_s < math.inf:
            return left_s
        if self._real_from_s:
            return left_s + max(0.0, self._runs_from_s() - self._read_at_s)
        if GLOBAL_RUN_CONTEXT.runner.waiting_for_idle:  # `wait_all_tasks_blocked` returns before any time passes.
            return math.inf
        if not self._is_quiet:
            self._is_quiet = True
            return QUIET_S
        self._now_s = deadline
        return 0

    def before_task_step(self, task):
        self._is_quiet = False

    def _runs_from_s(self):
        return min(self._real_from_s.copy().values(), default=math.inf)

    @contextmanager
    def watching(self):
        """Notice the worker threads, the other threads and the processes that start during the block."""
        start_worker, start_thread = ThreadCache.start_thread_soon, threading.Thread.start
        start_process = subprocess.Popen.__init__

        def worker(cache, function, deliver, name=None):
            if not (trio.lowlevel.in_trio_run() and trio.lowlevel.current_clock() is self):
                return start_worker(cache, function, deliver, name)
            token = trio.lowlevel.current_trio_token()

            def finish(result):
                deliver(result)
                with suppress(trio.RunFinishedError):
                    token.run_sync_soon(release)

            def release():
                self.current_time()
                del self._real_from_s[finish]

            self._real_from_s[finish] = time.monotonic() + PATIENCE_S
            return start_worker(cache, function, finish, name)

        def thread(started):
            if not started.name.startswith("Trio thread"):
                self._real_from_s.setdefault("others", time.monotonic())
            start_thread(started)

        @wraps(start_process)
        def process(*arguments, **options):
            self._real_from_s.setdefault("others", time.monotonic())
            start_process(*arguments, **options)

        with (
            patch.object(ThreadCache, "start_thread_soon", worker),
            patch.object(threading.Thread, "start", thread),
            patch.object(subprocess.Popen, "__init__", process),
        ):
            yield

    def run(self, function, *, clock=None, instruments=()):
        """Call `trio.run` with this clock, unless the test has a fixture with a clock of its own."""
        return trio.run(function, clock=clock or self, instruments=[*instruments, self])


def needs_real_time(item):
    """Whether a trio test keeps the system's clock from its start."""
    fixtures = [each for definitions in item._fixtureinfo.name2fixturedefs.values() for each in definitions]
    return (
        any(map(item.get_closest_marker, ("real_time", "oracle", "kafka")))
        or any(item.path.is_relative_to(TESTS / directory) for directory in AS_SHIPPED)
        # A fixture that tests share may have started its threads or processes during an earlier test.
        or any(each.scope != "function" and not each.func.__module__.startswith("_pytest") for each in fixtures)
    )


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    if item.get_closest_marker("trio") is None or needs_real_time(item):
        return (yield)
    clock = IdleClock()
    item.add_marker(pytest.mark.trio(run=clock.run), append=False)
    with clock.watching():
        return (yield)
