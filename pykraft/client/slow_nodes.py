"""Keeps an unresponsive node from stalling a command: tries other addresses meanwhile, and logs long waits."""

import logging
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

import trio

HEAD_START_S: Final = 1.0
"""How long to wait for one address before also trying the next.

A healthy node responds sooner, so normally no extra requests are sent.
"""
NOTICE_AFTER_S: Final = 4.0


async def first_success[T](
    addresses: Sequence[str], attempt: Callable[[str], Awaitable[T | None]], is_repeated: Callable[[str], bool]
) -> T | None:
    """Call `attempt` for each address with staggered starts, and return the first result that is not None.

    The next attempt starts when one fails or after HEAD_START_S, while earlier ones keep running. Returns None once
    every address has failed at least once. Until then, failed addresses for which `is_repeated` is true are retried. An
    attempt may append to `addresses`, and its exceptions propagate.
    """
    outcomes: list[T | Exception] = []
    started: set[str] = set()
    failed: set[str] = set()
    next_failure = trio.Event()

    async def try_address(address: str) -> None:
        try:
            while (result := await attempt(address)) is None:
                failed.add(address)
                next_failure.set()
                if not is_repeated(address):
                    return
                await trio.sleep(HEAD_START_S)
            outcomes.append(result)
        except Exception as error:  # The nursery would wrap the error in a group.
            outcomes.append(error)
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        while not failed.issuperset(addresses):
            if untried := [address for address in addresses if address not in started]:
                started.add(untried[0])
                nursery.start_soon(try_address, untried[0])
            next_failure = trio.Event()
            with trio.move_on_after(HEAD_START_S):
                await next_failure.wait()
        nursery.cancel_scope.cancel()
    outcome = outcomes[0] if outcomes else None
    if isinstance(outcome, Exception):
        raise outcome
    return outcome


@contextmanager
def naming_the_wait(address: str) -> Iterator[None]:
    """Log a warning with the address if the block lasts for NOTICE_AFTER_S."""
    waiting = trio.CancelScope()

    async def warn_later() -> None:
        with waiting:
            await trio.sleep(NOTICE_AFTER_S)
            logging.getLogger(__name__).warning("Waiting for a response from %s", address)

    trio.lowlevel.spawn_system_task(warn_later)  # A nursery would wrap the block's errors in a group.
    try:
        yield
    finally:
        waiting.cancel()
