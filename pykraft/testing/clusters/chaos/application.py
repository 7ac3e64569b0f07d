"""The processes of the application in a chaos run."""

import os
import signal
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final

from pykraft.common import real_time
from pykraft.common.polling import poll
from pykraft.faults.errors import FaultError

INSTANCE_VARIABLE: Final = "PYKRAFT_INSTANCE"
KILL_TIMEOUT_S: Final = 2.0
"""How long to wait for a killed process group to disappear. Unreaped children could keep it alive forever."""


class Instance:
    """One instance of the application under test. It has its own session, so signals reach all its processes."""

    def __init__(self, name: str, command: Sequence[str], environment: Mapping[str, str], stdout: int | None) -> None:
        self.name = name
        self._command = command
        self._environment = environment
        self._stdout = stdout
        self._process: subprocess.Popen[bytes] | None = None
        self._signalled: subprocess.Popen[bytes] | None = None
        self._signalled_s = 0.0

    def start(self) -> None:
        """Start the process. Raises FaultError if the command cannot be run."""
        try:
            self._process = subprocess.Popen(
                self._command, env=self._environment, start_new_session=True, stdout=self._stdout
            )
        except OSError as error:
            raise FaultError(f"{self._command[0]} cannot be run: {error.strerror}") from None

    @property
    def exit_code(self) -> int | None:
        """The exit code if the instance has ended by itself; negative for a signal."""
        process = self._process
        code = None if process is None else process.poll()
        return None if process is self._signalled else code

    def send(self, number: signal.Signals) -> None:
        """Signal the instance's process group, unless it has had SIGTERM or SIGKILL. Any thread may call this."""
        if (process := self._process) is None or process is self._signalled:
            return
        if number in (signal.SIGTERM, signal.SIGKILL):
            self._signalled_s = real_time.monotonic()
            self._signalled = process
        signal_group(process.pid, number)
        if number is signal.SIGTERM:  # The instance may be paused.
            signal_group(process.pid, signal.SIGCONT)

    def wait_ended(self, grace_period_s: float) -> bool:
        """Wait for the process to exit, and kill it `grace_period_s` after its signal. Return whether it was killed."""
        if (process := self._process) is None:
            return False

        def has_ended() -> bool:
            return process.poll() is not None and not signal_group(process.pid, 0)

        if poll(has_ended, max(0.0, self._signalled_s + grace_period_s - real_time.monotonic())):
            return False
        was_running = process.poll() is None
        signal_group(process.pid, signal.SIGKILL)
        process.wait()
        poll(has_ended, KILL_TIMEOUT_S)
        return was_running


class Application:
    """The instances of the command under test.

    Each entry `name: value` of `values` replaces `{name}` in the command's arguments, and sets the environment variable
    `KAFKA_<NAME>`.
    """

    def __init__(self, words: Sequence[str], values: Mapping[str, str], stdout: int | None, instances: int = 1) -> None:
        environment = dict(os.environ)
        for name, value in values.items():
            words = [word.replace(f"{{{name}}}", value) for word in words]
            environment[f"KAFKA_{name.upper()}"] = value
        self.instances = [
            Instance(
                "the application" if instances == 1 else f"instance {number}",
                words,
                environment | {INSTANCE_VARIABLE: str(number)},
                stdout,
            )
            for number in range(1, instances + 1)
        ]

    def start(self) -> None:
        """Start all instances. Raises FaultError if the command cannot be run."""
        for instance in self.instances:
            instance.start()

    @property
    def exited(self) -> Instance | None:
        """An instance that has exited by itself, or None. An instance with a non-zero exit code is preferred."""
        ended = (instance for instance in self.instances if instance.exit_code is not None)
        return max(ended, key=lambda instance: instance.exit_code != 0, default=None)

    def end(self, grace_period_s: float) -> bool:
        """End all instances with SIGTERM, and return whether one had to be killed."""
        for instance in self.instances:
            instance.send(signal.SIGTERM)
        were_killed = [instance.wait_ended(grace_period_s) for instance in self.instances]
        return any(were_killed)


def signal_group(leader_pid: int, number: int) -> bool:
    """Send signal `number` to a process group. Return False if the group is gone or permission is denied."""
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(leader_pid, number)
        return True
    return False
