"""Runs async code from synchronous code, even inside a trio task or in a test that has frozen the clock."""

import signal
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import CancelledError, Future
from contextlib import contextmanager, suppress
from threading import Event, Thread, current_thread, main_thread
from types import FrameType
from typing import Final

import trio

from pykraft.common import real_time

CLEAN_UP_TIMEOUT_S: Final = 60.0
"""How long an interrupted caller waits for the event loop in another thread, which may be stuck in a callback."""


class _RealClock(trio.abc.Clock):
    def start_clock(self) -> None:
        """Do nothing: the system clock needs no setup."""

    def current_time(self) -> float:
        return real_time.monotonic()

    def deadline_to_sleep_time(self, deadline: float) -> float:
        return deadline - real_time.monotonic()


def run_blocking[T, *Arguments](function: Callable[[*Arguments], Awaitable[T]], *arguments: *Arguments) -> T:
    """Like `trio.run`, on the real clock, and also from within a trio task.

    If a signal handler raises, as for Ctrl-C or pytest-timeout, the function is cancelled, and that error is raised.
    """
    run = _InterruptibleRun()
    try:
        return outside_trio(lambda: run.call(lambda: function(*arguments)))
    finally:
        run.cancel()  # The event loop still runs if it is in another thread, and the wait for it was interrupted.
        run.wait_for_end()  # Otherwise its tasks could start a node after the caller has stopped all nodes.


class _InterruptibleRun:
    """One `trio.run` that ends in order when a signal handler raises.

    trio alone wraps such an error in an exception group, which pytest takes for an ordinary failure. If the error is
    raised in trio's own code, trio abandons its tasks without their clean-up.
    """

    def __init__(self) -> None:
        self._scope = trio.CancelScope()
        self._token: trio.lowlevel.TrioToken | None = None
        self._is_cancelled = False
        self._has_ended = Event()
        self._interruption: BaseException | None = None

    def call[T](self, function: Callable[[], Awaitable[T]]) -> T:
        """Run the function in an event loop in this thread."""
        try:
            with self._watching_signals():
                return trio.run(self._main, function, clock=_RealClock())
        finally:
            self._has_ended.set()
            if self._interruption is not None:
                raise self._interruption from None

    def cancel(self) -> None:
        """Cancel the function unless it has ended. Any thread or signal handler may call this."""
        self._is_cancelled = True
        if self._token is not None:
            with suppress(trio.RunFinishedError):
                self._token.run_sync_soon(self._scope.cancel)

    def wait_for_end(self) -> None:
        """Wait until the cancelled function has cleaned up, if it has begun."""
        if self._token is not None:
            self._has_ended.wait(CLEAN_UP_TIMEOUT_S)

    async def _main[T](self, function: Callable[[], Awaitable[T]]) -> T:
        self._token = trio.lowlevel.current_trio_token()
        if not self._is_cancelled:
            with self._scope:
                return await function()
        raise CancelledError

    @contextmanager
    def _watching_signals(self) -> Iterator[None]:
        """Wrap each Python signal handler during the block. Handlers run only in the main thread."""
        numbers = signal.valid_signals() if current_thread() is main_thread() else ()
        handlers = {int(number): handler for number in numbers if callable(handler := signal.getsignal(number))}

        def handle(number: int, frame: FrameType | None) -> None:
            try:
                handlers[number](number, frame)
            except BaseException as error:
                is_repeated, self._interruption = self._interruption is not None, error
                self.cancel()
                # A task that is stuck in synchronous code would never notice the cancellation.
                if is_repeated or not trio.lowlevel.currently_ki_protected():
                    raise

        try:
            for number in handlers:
                signal.signal(number, handle)
            yield
        finally:
            for number, handler in handlers.items():
                if signal.getsignal(number) is handle:
                    signal.signal(number, handler)


def outside_trio[T](function: Callable[[], T]) -> T:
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
