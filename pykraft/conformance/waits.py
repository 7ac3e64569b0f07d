"""Names what a run waits for, so that its progress can show it. Tasks and threads may wait at the same time."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from pykraft.common import real_time


@dataclass(frozen=True, eq=False)
class Wait:
    """A wait in progress. `subject` completes the words "waiting for"."""

    subject: str
    begun_s: float = field(default_factory=real_time.monotonic)

    @property
    def seconds(self) -> float:
        return real_time.monotonic() - self.begun_s


_waits: set[Wait] = set()


@contextmanager
def waiting_for(subject: str) -> Iterator[None]:
    """Note that the block waits for `subject`, such as "a response to Fetch"."""
    _waits.add(wait := Wait(subject))
    try:
        yield
    finally:
        _waits.remove(wait)


def innermost(seconds_min: float) -> Wait | None:
    """Return the newest of the waits that have lasted for `seconds_min`, which is the most specific one."""
    lasting = (wait for wait in _waits.copy() if wait.seconds >= seconds_min)
    return max(lasting, key=lambda wait: wait.begun_s, default=None)
