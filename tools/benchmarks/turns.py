"""Runs the `pykraft` command, and logs slow event loop iterations and long garbage collection pauses.

Each line on stderr has MARK, the CPU time in ms, and the task or collection that took most of that time. An iteration
("turn") ends when the loop next polls its sockets. A garbage collection blocks the loop even if it runs in a worker
thread.
"""

import gc
import os
import sys
import time
from functools import partial
from typing import Final

import trio

MARK: Final = "long turn:"
LOGGED_S_MIN: Final = 0.02


def _log(taken_s: float, what: str) -> None:
    if taken_s >= LOGGED_S_MIN:
        os.write(sys.stderr.fileno(), f"{MARK} {taken_s * 1000:.0f} {what}\n".encode())


class _Turns(trio.abc.Instrument):
    def __init__(self) -> None:
        self._turn_began_s = self._step_began_s = time.thread_time()
        self._longest_step = 0.0, ""

    def after_io_wait(self, timeout: float) -> None:
        self._turn_began_s = self._step_began_s = time.thread_time()
        self._longest_step = 0.0, ""

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        began_s, self._step_began_s = self._step_began_s, time.thread_time()
        self._longest_step = max(self._longest_step, (self._step_began_s - began_s, task.name))

    def before_io_wait(self, timeout: float) -> None:
        _log(self._step_began_s - self._turn_began_s, self._longest_step[1])


class _Collections:
    def __init__(self) -> None:
        self._began_s = 0.0

    def __call__(self, phase: str, info: dict[str, int]) -> None:
        if phase == "start":
            self._began_s = time.thread_time()
        else:
            _log(time.thread_time() - self._began_s, f"a collection of generation {info['generation']}")


if __name__ == "__main__":
    from pykraft.cli.main import main

    trio.run = partial(trio.run, instruments=[_Turns()])  # type: ignore[assignment]  # The command has no hook.
    gc.callbacks.append(_Collections())
    sys.exit(main())
