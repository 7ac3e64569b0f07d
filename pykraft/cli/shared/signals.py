"""Runs the tasks of a command that serves until it is stopped."""

import signal
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import trio

from pykraft.cli.shared.termination import ending_signals


@asynccontextmanager
async def until_signal(on_signal: Callable[[signal.Signals], None] = lambda _: None) -> AsyncIterator[trio.Nursery]:
    """Open a nursery whose tasks keep running after the block, until SIGINT, SIGTERM or SIGHUP cancels them."""
    with trio.open_signal_receiver(*ending_signals()) as signals:
        async with trio.open_nursery() as nursery:
            yield nursery
            on_signal(signal.Signals(await anext(signals)))
            nursery.cancel_scope.cancel()
