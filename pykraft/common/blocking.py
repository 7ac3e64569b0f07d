"""Runs async code from synchronous code, even inside a trio task or in a test that has frozen the clock."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from threading import Thread
from typing import TypeVar, TypeVarTuple

import trio

from pykraft.common import real_time

T = TypeVar("T")
Arguments = TypeVarTuple("Arguments")


class _RealClock(trio.abc.Clock):
    def start_clock(self) -> None:
        """Do nothing: the system clock needs no setup."""

    def current_time(self) -> float:
        return real_time.monotonic()

    def deadline_to_sleep_time(self, deadline: float) -> float:
        return deadline - real_time.monotonic()


def run_blocking(function: Callable[[*Arguments], Awaitable[T]], *arguments: *Arguments) -> T:
    """Like `trio.run`, on the real clock, and also from within a trio task."""
    return outside_trio(lambda: trio.run(function, *arguments, clock=_RealClock()))


def outside_trio(function: Callable[[], T]) -> T:
    """Call a function that must not run inside `trio.run`. If trio is running, block while a new thread calls it."""
    if not trio.lowlevel.in_trio_run():
        return function()
    result = Future[T]()

    def call() -> None:
        try:
            result.set_result(function())
        except BaseException as error:
            result.set_exception(error)

    Thread(target=call, name="pykraft blocking call", daemon=True).start()
    return result.result()
