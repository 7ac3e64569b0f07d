"""Helpers that poll until a condition holds, and fail the test at a deadline."""

import time
from collections.abc import Callable
from typing import Final

import trio

POLL_S: Final = 0.1


def until[T](
    condition: Callable[[], T],
    what: str,
    why: Callable[[], str] = str,
    *,
    deadline_s: float,
    poll_s: float = POLL_S,
) -> T:
    """Return the first true result of `condition`. After `deadline_s`, fail with `what` and the text of `why()`."""
    end = time.monotonic() + deadline_s
    while not (found := condition()):
        assert time.monotonic() < end, f"not within {deadline_s:.0f} s: {what}; {why()}".removesuffix("; ")
        time.sleep(poll_s)
    return found


async def async_until(condition: Callable[[], bool], *, deadline_s: float) -> None:
    """Let other tasks run until the condition holds, or fail after `deadline_s`."""
    with trio.fail_after(deadline_s):
        while not condition():  # noqa: ASYNC110  many things can make it true
            await trio.sleep(0.01)
