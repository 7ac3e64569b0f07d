"""Starts the process of a job, and ends the processes that the job has left."""

import os
import signal
import subprocess
import uuid
from contextlib import contextmanager, suppress

import psutil

from tests.support import leftovers
from tests.support.nightly.catalog import HOME

CLEAN_UP_S = 60
"""How long an interrupted job may take to end the processes that it has started."""


@contextmanager
def running(command, variables):
    """Yield the process of a job. Afterwards interrupt the job, and then kill whatever is left of it."""
    marker = f"NIGHTLY_JOB_{uuid.uuid4().hex}"
    environment = os.environ | variables | {marker: "1"}
    with subprocess.Popen(command, cwd=HOME, env=environment, stdin=subprocess.DEVNULL, process_group=0) as process:
        try:
            yield process
        finally:
            try:
                with suppress(ProcessLookupError, PermissionError, subprocess.TimeoutExpired):
                    os.killpg(process.pid, signal.SIGINT)
                    process.wait(CLEAN_UP_S)
            finally:  # A second Ctrl-C only shortens the wait.
                leftovers.kill(marker, psutil.Process())
                with suppress(ProcessLookupError, PermissionError):
                    os.killpg(process.pid, signal.SIGKILL)
