"""Wakes the browser's long-polling requests when a page has new content."""

from contextlib import suppress

import trio


class Changes:
    """Wakes the tasks that wait for a change. `notify` may be called from any thread."""

    def __init__(self) -> None:
        self._next: trio.Event | None = None
        self._token: trio.lowlevel.TrioToken | None = None

    def next(self) -> trio.Event:
        """Return a `trio.Event` that the next call of `notify` sets."""
        token = trio.lowlevel.current_trio_token()
        if self._next is None or token is not self._token:
            self._token = token
            self._next = trio.Event()
        return self._next

    def notify(self) -> None:
        """Wake the tasks that wait for new content."""
        if self._next is not None and self._token is not None:
            with suppress(trio.RunFinishedError):  # A reading thread may outlast the event loop.
                self._token.run_sync_soon(self._wake, idempotent=True)

    def _wake(self) -> None:
        event, self._next = self._next, None
        if event is not None:
            event.set()
