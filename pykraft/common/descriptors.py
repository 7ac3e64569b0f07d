"""Increases the limit on open file descriptors (`ulimit -n`), and detects when few descriptors are left."""

import os
import resource
import sys
from contextlib import suppress
from typing import Final

from pykraft.errors import PykraftError

DESCRIPTORS_RESERVED: Final = 64
"""Descriptors that connections leave free for the log, snapshots and imports; at most half of the limit."""
_OPEN_MAX_OF_MACOS: Final = 10_240


class DescriptorLimitError(PykraftError):
    """The hard limit of open files is too low."""


def is_reserved(descriptor: int, reserved: int = DESCRIPTORS_RESERVED) -> bool:
    """Return whether a descriptor number is within `reserved` of the soft limit.

    New descriptors get the lowest free number, so this means that few are left. The reserve shrinks for a very low
    limit.
    """
    limit = _limits()[0]
    return descriptor >= limit - min(reserved, limit * reserved // (2 * DESCRIPTORS_RESERVED))


def require_descriptors(count: int, needed_by: str) -> None:
    """Raise the soft limit of open files, if necessary, to allow `count` more descriptors plus a reserve.

    Raises DescriptorLimitError if the hard limit is too low. `needed_by` is a plural noun that starts the error
    message.
    """
    in_use = _open_descriptors() + count
    needed = in_use + min(in_use, DESCRIPTORS_RESERVED)
    soft = _raise_limit(2 * needed, needed)  # Twice as many leave room for clients.
    if soft < needed:
        raise DescriptorLimitError(
            f"{needed_by} need a limit of {needed} open files, and this process cannot raise its limit above {soft}:"
            f" start it with `ulimit -n {2 * needed}`, or use fewer"
        )


def allow_descriptors(count: int) -> None:
    """Try to raise the soft limit of open files, so that `count` more fit in addition to DESCRIPTORS_RESERVED."""
    wanted = _open_descriptors() + count + DESCRIPTORS_RESERVED
    _raise_limit(wanted, min(wanted, _OPEN_MAX_OF_MACOS))


def _raise_limit(*choices: int) -> int:
    """Raise the soft limit of open files to the highest of `choices` that the system accepts; return the limit."""
    soft, hard = _limits()
    for wanted in (min(each, hard) for each in choices):
        if soft < wanted:
            with suppress(ValueError, OSError):  # macOS has a maximum below its unlimited hard limit.
                resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
                soft = wanted
    return soft


def _limits() -> list[int]:
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    return [sys.maxsize if each == resource.RLIM_INFINITY else each for each in limits]


def _open_descriptors() -> int:
    try:
        return len(os.listdir("/dev/fd"))
    except OSError:  # Without /dev/fd, the lowest free number is a lower bound.
        with open(os.devnull, "rb") as probe:
            return probe.fileno()
