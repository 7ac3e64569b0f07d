"""The process of the application in a chaos run."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final

from pykraft.common.polling import poll
from pykraft.faults.errors import FaultError

TERMINATION_S: Final = 10.0
"""The time between SIGTERM and SIGKILL."""


class ApplicationProcess:
    """Runs a command in a session of its own, so that signals reach all its processes.

    The command gets each of `values` as `{name}` in its words, and as `KAFKA_NAME` in its environment.
    """

    def __init__(
        self, words: Sequence[str], values: Mapping[str, str], stdout: int | None, say: Callable[[str], None]
    ) -> None:
        self._command, self._environment = list(words), dict(os.environ)
        for name, value in values.items():
            self._command = [each.replace(f"{{{name}}}", value) for each in self._command]
            self._environment[f"KAFKA_{name.upper()}"] = value
        self._stdout, self._say = stdout, say
        self._process: subprocess.Popen[bytes] | None = None
        self._signalled: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Raises FaultError."""
        try:
            self._process = subprocess.Popen(
                self._command, env=self._environment, start_new_session=True, stdout=self._stdout
            )
        except OSError as error:
            raise FaultError(f"{self._command[0]} cannot be run: {error.strerror}") from None

    @property
    def exit_code(self) -> int | None:
        """The exit code if the application has ended by itself; negative for a signal."""
        process = self._process
        code = None if process is None else process.poll()
        return None if process is self._signalled else code

    def send(self, number: signal.Signals) -> None:
        """Tell the application to end, unless it has been told. Any thread may call this."""
        if (process := self._process) is not None and process is not self._signalled:
            self._signalled = process
            signal_group(process.pid, number)

    def end(self) -> None:
        """End the application with SIGTERM, unless it has had a signal, and then with SIGKILL."""
        if (process := self._process) is None:
            return
        self.send(signal.SIGTERM)
        if not poll(lambda: process.poll() is not None and not signal_group(process.pid, 0), TERMINATION_S):
            if process.poll() is None:
                self._say(f"The application has not ended {TERMINATION_S:g} s after SIGTERM, and is killed.")
            signal_group(process.pid, signal.SIGKILL)
        process.wait()


def signal_group(leader_pid: int, number: int) -> bool:
    """Send a signal to a process group, and return whether that still exists."""
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(leader_pid, number)
        return True
    return False
