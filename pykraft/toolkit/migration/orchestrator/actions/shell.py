"""Runs a command of a plan in a shell."""

import os
import signal
import subprocess
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

STDERR_FD: Final = 2
KILL_AFTER_S: Final = 5.0


async def in_shell(
    directory: Path, command: str, *, quiet: bool = False, stdin: str = "", variables: Mapping[str, str] | None = None
) -> int:
    """Run a command in `directory` and return its exit code. Its output goes to stderr, unless `quiet` discards it.

    The command has a session of its own, so Ctrl-C and a closed terminal do not reach it. Cancelling ends all its
    processes.
    """
    # Not stdout, which is for --json. Not a pipe, which a node that is started in the background would keep open.
    output = subprocess.DEVNULL if quiet else STDERR_FD
    done = await trio.run_process(
        ["/bin/sh", "-c", command],
        cwd=directory,
        env={**os.environ, **(variables or {})},
        check=False,
        stdin=stdin.encode(errors="backslashreplace"),
        stdout=output,
        stderr=output,
        start_new_session=True,
        deliver_cancel=_end_group,
    )
    return done.returncode


async def _end_group(process: trio.Process) -> None:
    for number in (signal.SIGTERM, signal.SIGKILL):
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(process.pid, number)
        await trio.sleep(KILL_AFTER_S)  # trio cancels this function when the shell has ended.
