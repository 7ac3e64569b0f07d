"""The operating system's clocks, which a test cannot freeze or move. All of pykraft reads time here.

The nodes share their process with tests that use freezegun, time-machine or a patched `time`, and must behave like a
Kafka in another process. The functions have the names and the meaning of those of `time`.
"""

import ctypes
import sys
from collections.abc import Callable
from functools import partial
from importlib.machinery import BuiltinImporter, ModuleSpec
from importlib.util import module_from_spec
from typing import Final

# A second instance of the module has its own function objects. Patches do not reach them, whenever they were made, and
# freezegun, which searches all modules for the usual ones, does not recognize them.
_time: Final = module_from_spec(ModuleSpec("time", BuiltinImporter()))
BuiltinImporter.exec_module(_time)

sleep: Callable[[float], None] = _time.sleep
thread_time: Callable[[], float] = _time.thread_time
monotonic: Callable[[], float] = _time.monotonic
time_ns: Callable[[], int] = _time.time_ns

# time-machine replaces the C functions behind every instance: the wall clock, and in some versions `monotonic`.
if sys.platform in ("linux", "darwin") and sys.maxsize > 2**32:
    _Timespec: Final = ctypes.c_long * 2
    _clock_gettime: Final = ctypes.PyDLL(None).clock_gettime  # type: ignore[arg-type,unused-ignore]  # None loads this process

    def _time_ns_of_libc() -> int:
        now = _Timespec()
        _clock_gettime(_time.CLOCK_REALTIME, now)
        return int(now[0] * 1_000_000_000 + now[1])

    time_ns = _time_ns_of_libc
    monotonic = partial(_time.clock_gettime, getattr(_time, "CLOCK_UPTIME_RAW", _time.CLOCK_MONOTONIC))


def time() -> float:
    """Return the seconds since 1970."""
    return time_ns() / 1e9


def time_ms() -> int:
    """Return the milliseconds since 1970, as in Kafka's timestamps."""
    return time_ns() // 1_000_000


def utc_text(pattern: str, time_s: float) -> str:
    """Format a time in UTC, with a pattern of `strftime`."""
    return str(_time.strftime(pattern, _time.gmtime(time_s)))


def local_text(pattern: str) -> str:
    """Format the present time in the local time zone, with a pattern of `strftime`."""
    return str(_time.strftime(pattern, _time.localtime(time())))
