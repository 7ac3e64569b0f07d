"""How tests wait for another thread or process: the assertion is repeated until it passes, or until a deadline.

Put all that the test expects of a state into the wait. A test that waits for one fact and then asserts another fails
when the second comes a moment later.

    @eventually
    def _():
        assert c.partition("orders", 0).leader == 2
        assert broker.leaders.get(("orders", 0)) == 2

`until` and `until_equal` are the short forms for a single assertion.
"""

import time
from collections.abc import Callable
from typing import Final

import trio

DEADLINE_S: Final = 60
"""Long enough for a busy machine, and shorter than the sessions of `timeouts`, so that no expiry ends a wait."""
FIRST_POLL_S: Final = 0.01
POLL_S: Final = 0.1
"""The longest pause between two attempts. Below that, a pause is a tenth of the time that has passed."""


def eventually[T](check: Callable[[], T], **options) -> T:
    """Call `check` until its assertions pass, and return its result. The options are those of `_repeat`."""
    __tracebackhide__ = True
    if getattr(check, "__name__", None) == "<lambda>":
        raise TypeError("a lambda has no assertion, so it would always pass: give it to `until`")
    return _repeat(check, AssertionError, **options)


class NotYetError(AssertionError):
    """The condition of a short form is not met. An assertion that fails inside the condition ends the wait at once."""


def until[T](condition: Callable[[], T], what: str = "the condition", why: Callable[[], str] = str, **options) -> T:
    """Return the first true result of `condition`, or fail with `what` and the text of `why()`."""
    __tracebackhide__ = True

    def check():
        if found := condition():
            return found
        raise NotYetError(what)

    try:
        return _repeat(check, NotYetError, **options)
    except NotYetError as failure:
        failure.add_note(why())
        raise


def until_equal[T](read: Callable[[], T], expected: T, **options) -> None:
    """Wait until `read()` returns `expected`, or fail with its last result."""
    __tracebackhide__ = True

    def check():
        if (found := read()) != expected:
            raise NotYetError(f"{found!r} != {expected!r}")

    _repeat(check, NotYetError, **options)


def _repeat(check, failure_type, *, deadline_s=DEADLINE_S, poll_s=POLL_S, retried=()):
    """Call `check` until it raises neither `failure_type` nor a type in `retried`, or raise its last exception."""
    __tracebackhide__ = True
    begun_s = time.monotonic()
    while True:
        waited_s = time.monotonic() - begun_s  # Only an attempt that began after the deadline is the last one.
        try:
            return check()
        except (failure_type, *retried) as failure:
            if waited_s >= deadline_s:
                failure.add_note(f"The test has waited for {deadline_s:g} s.")
                raise
        time.sleep(min(poll_s, max(FIRST_POLL_S, waited_s / 10)))


async def async_until(condition: Callable[[], bool], *, deadline_s: float) -> None:
    """Let other tasks run until the condition holds, or fail after `deadline_s`."""
    with trio.fail_after(deadline_s):
        while not condition():  # noqa: ASYNC110  many things can make it true
            await trio.sleep(0.01)
