"""Timestamped output for `migration run`, `rollback` and `agent`, and signal handling that lets a restart finish."""

import signal
import threading
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager, suppress

import trio

from pykraft.cli.shared.common import say
from pykraft.cli.shared.termination import ending_signals
from pykraft.common import real_time
from pykraft.toolkit.migration.orchestrator.actions.managed_node import ManagedNode
from pykraft.toolkit.migration.tasks import background_tasks


def say_with_time(text: str) -> None:
    """Print a message with the local time on stderr. Errors are ignored, so a closed terminal aborts no restart."""
    with suppress(OSError):
        say(f"{real_time.local_text('%H:%M:%S')} {text}")


@asynccontextmanager
async def interruptible(nodes: Collection[ManagedNode]) -> AsyncIterator[list[signal.Signals]]:
    """Cancel the block at SIGINT, SIGTERM or SIGHUP, and yield the list of the signals received.

    A command that is changing one of the `nodes` is allowed to finish. A SIGINT after the first signal cancels that
    command too.
    """
    received: list[signal.Signals] = []
    if threading.current_thread() is not threading.main_thread():  # Only the main thread gets signals.
        yield received
        return

    async def watch(signals: AsyncIterator[int], block: trio.CancelScope) -> None:
        async for number in signals:
            block.cancel()
            for node in nodes:
                if node.changing is not None and received and number == signal.SIGINT:
                    node.changing.cancel()
                elif node.changing is not None:
                    say_with_time(f"stopping when the command for {node} has ended; Ctrl-C again ends it at once")
            received.append(signal.Signals(number))

    with trio.open_signal_receiver(*ending_signals()) as signals:
        async with background_tasks() as nursery:
            with trio.CancelScope() as block:
                nursery.start_soon(watch, signals, block)
                yield received
