"""Ends the processes that a test run has left. `tools/test` runs this module at its exit, with its marker.

JVMs and applications run in sessions of their own, and can outlive their parent. So neither the process group nor the
process tree has all of them. They are recognised by the marker, an environment variable that they inherit. A process
that lacks this variable is found only through its parent.
"""

import signal
import sys
import time
from contextlib import suppress

import psutil

TERMINATION_S = 10
POLL_INTERVAL_S = 0.1


def terminate(marker, starter):
    """Like `kill`, but first give the processes TERMINATION_S to react to SIGTERM."""
    deadline_s = time.monotonic() + TERMINATION_S
    found = _marked(marker, starter)
    try:
        _send(signal.SIGTERM, found)
        while _marked(marker, starter) and time.monotonic() < deadline_s:
            time.sleep(POLL_INTERVAL_S)
    finally:
        kill(marker, starter)
        _send(signal.SIGKILL, found)  # A process without the marker may have lost its parent by now.


def kill(marker, starter):
    """Kill the processes that the process `starter` has marked. All are suspended first, so none restarts another."""
    suspended = set()
    try:
        while found := _marked(marker, starter) - suspended:
            suspended |= found
            _send(signal.SIGSTOP, found)
    finally:
        _send(signal.SIGKILL, suspended)


def _marked(marker, starter):
    """Return the other processes that have the variable `marker`, and their descendants, which may have cleared it."""
    found = set()
    for process in psutil.process_iter():
        with suppress(psutil.Error):
            if process.create_time() >= starter.create_time() and marker in process.environ():
                found.update([process, *process.children(recursive=True)])
    return found - {psutil.Process()}


def _send(number, receivers):
    for process in receivers:
        with suppress(psutil.Error):
            process.send_signal(number)


if __name__ == "__main__":
    terminate(sys.argv[1], psutil.Process().parent())
