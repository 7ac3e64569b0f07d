"""Starts the process of a job, and ends the processes that the job has left.

JVMs and applications run in sessions of their own, and can outlive their parent. So neither the process group nor the
process tree has all of them. They are recognised by an environment variable that they inherit. A process that
lacks this variable is found only through its parent or its process group.
"""

import os
import signal
import subprocess
import uuid
from contextlib import contextmanager, suppress

import psutil

from tests.support.nightly.catalog import HOME

CLEAN_UP_S = 60
"""How long an interrupted job may take to end the processes that it has started."""


@contextmanager
def running(command, variables):
    """Yield the process of a job. Afterwards interrupt the job, and then kill whatever is left of it."""
    marker = f"NIGHTLY_JOB_{uuid.uuid4().hex}"
    environment = os.environ | variables | {marker: "1"}
    older = set(psutil.process_iter())
    with subprocess.Popen(command, cwd=HOME, env=environment, stdin=subprocess.DEVNULL, process_group=0) as process:
        try:
            yield process
        finally:
            try:
                with suppress(ProcessLookupError, PermissionError, subprocess.TimeoutExpired):
                    os.killpg(process.pid, signal.SIGINT)
                    process.wait(CLEAN_UP_S)
            finally:  # A second Ctrl-C only shortens the wait.
                _kill_marked(marker, older)
                with suppress(ProcessLookupError, PermissionError):
                    os.killpg(process.pid, signal.SIGKILL)


def _kill_marked(marker, older):
    """Kill the marked processes. All of them are suspended first, so that none restarts another."""
    suspended = set()
    try:
        while found := set(_marked(marker, older)) - suspended:
            suspended |= found
            _send(signal.SIGSTOP, found)
    finally:
        _send(signal.SIGKILL, suspended)


def _marked(marker, older):
    """Yield the processes that have the variable `marker`, and their descendants, which may have cleared it."""
    for process in set(psutil.process_iter()) - older:
        with suppress(psutil.Error):
            if marker in process.environ():
                yield process
                yield from process.children(recursive=True)


def _send(number, receivers):
    for process in receivers:
        with suppress(psutil.Error):
            process.send_signal(number)
