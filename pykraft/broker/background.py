"""A trio loop in a thread, for tests that are not asynchronous."""

import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

import trio

from pykraft.common.node_thread import NodeThread, keep_sockets_from_children
from pykraft.server.running_clock import RunningClock, Stalls


class BackgroundLoop:
    """Runs trio tasks in its own thread until closed, and reports event loop pauses to `stalls`.

    All methods are called from other threads.
    """

    def __init__(self, name: str, stalls: Stalls | None = None) -> None:
        self._clock = RunningClock(stalls)
        self._error: BaseException | None = None
        self._ready = threading.Event()
        self._thread = NodeThread(name, self._run)
        self._is_abandoned = False
        try:
            self._thread.start()
            self._ready.wait()
        except BaseException:  # After Ctrl-C or a test's timeout here, the caller has no loop that it could close.
            self._is_abandoned = True
            if self._ready.is_set():
                self.close()
            raise

    def _run(self) -> None:
        try:
            self._clock.run(self._main)
        except BaseException as error:
            self._error = error

    async def _main(self) -> None:
        keep_sockets_from_children()
        self._token = trio.lowlevel.current_trio_token()
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            self._ready.set()
            if not self._is_abandoned:
                await trio.sleep_forever()

    def start(self, *tasks: Callable[..., Awaitable[object]]) -> None:
        """Start tasks; return when each has reported that it has started, as with `trio.Nursery.start`."""

        async def start_all() -> None:
            async with trio.open_nursery() as starting:
                for task in tasks:
                    starting.start_soon(self._nursery.start, task)

        self._thread.wait_for(lambda: trio.from_thread.run(start_all, trio_token=self._token))

    def call[T](self, fn: Callable[..., T], *arguments: Any) -> T:
        """Call a function in the loop's thread.

        Raises its exception, or trio.RunFinishedError if the loop has ended.
        """
        return self._thread.wait_for(lambda: trio.from_thread.run_sync(fn, *arguments, trio_token=self._token))

    def close(self) -> None:
        """Cancel all tasks and wait until they have ended. If the loop has failed, raise its error."""
        if self._thread.is_of_parent:
            return
        with suppress(trio.RunFinishedError, trio.Cancelled):
            self.call(self._nursery.cancel_scope.cancel)
        self._thread.join()
        if self._error is not None:
            raise self._error
