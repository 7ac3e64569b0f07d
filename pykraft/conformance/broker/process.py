"""Starts and stops the broker under test."""

import math
import shlex
import signal
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Final, Protocol

import trio

from pykraft.lab.errors import LabError
from pykraft.lab.ports import is_open
from pykraft.lab.process import Process

STOP_COMMAND_TIMEOUT_S: Final = 60.0
ATTACHED_INTERVAL_S: Final = 0.2
NAMES: Final = ("properties", "node_id", "host", "port", "data", "cluster_id", "voters")
"""The names of the placeholders, such as `{port}`, in the commands that start and stop the broker."""


class BrokerProcess(Protocol):
    """A broker process that can be restarted with the same data.

    `sees_end` says whether `ended` also reports an exit that the suite did not request.
    """

    sees_end: bool

    async def start(self, values: Mapping[str, str]) -> None:
        """Start the broker. `values` fills in the command placeholders, such as `{port}`, that NAMES lists."""

    async def stop(self) -> None:
        """Begin a controlled shutdown, as SIGTERM does, without waiting for the exit."""

    async def kill(self) -> None:
        """Kill the broker, as SIGKILL does, and wait for the exit."""

    @property
    def ended(self) -> str | None:
        """A description of the exit, or None while the broker runs."""


class CommandProcess:
    """A broker process that is started by running `command`, and stopped with SIGTERM.

    If `stop_command` is given, it is run instead, for brokers that the signal would not reach.
    """

    sees_end = True

    def __init__(self, command: Sequence[str], directory: Path, stop_command: str | None = None) -> None:
        self._command = command
        self._stop_command = stop_command
        self._directory = directory
        self._values: Mapping[str, str] = {}
        self._process: Process | None = None

    async def start(self, values: Mapping[str, str]) -> None:
        """Run the command. Raises LabError, with the operating system's error when the command cannot be run."""
        self._values = values
        command = [filled_in(word, values) for word in self._command]
        self._process = None
        process = Process("broker", command, self._directory, directory=Path.cwd())
        self._process = await trio.to_thread.run_sync(process.start)

    async def stop(self) -> None:
        process = self._process
        assert process is not None, "only a serving broker is stopped"
        if self._stop_command is None:
            process.send_signal(signal.SIGTERM)
            return
        command = [filled_in(word, self._values) for word in shlex.split(self._stop_command)]
        with trio.fail_after(STOP_COMMAND_TIMEOUT_S):
            done = await trio.run_process(command, check=False, capture_stderr=True)
        if done.returncode:
            raise LabError(f"{self._stop_command}: {done.stderr.decode(errors='replace').strip()}", process="broker")

    async def kill(self) -> None:
        if self._process is None:
            return
        if self._stop_command is not None and self._process.running:
            await self.stop()
        await trio.to_thread.run_sync(self._process.kill)

    @property
    def ended(self) -> str | None:
        if self._process is None or self._process.running:
            return None
        return str(self._process.failure(f"exited with code {self._process.returncode}"))


def filled_in(text: str, values: Mapping[str, str]) -> str:
    """Return the text with `{port}` and the other NAMES replaced."""
    for name in NAMES:
        text = text.replace(f"{{{name}}}", values[name])
    return text


class AttachedProcess:
    """A broker that the user starts and stops. `say` prints the prompts, and `confirm` waits for the user."""

    sees_end = False

    def __init__(self, say: Callable[[str], None], confirm: Callable[[], Awaitable[object]]) -> None:
        self._say = say
        self._confirm = confirm
        self._values: Mapping[str, str] | None = None
        self._ends = False
        self._has_ended = False
        self._probed_s = -math.inf

    async def start(self, values: Mapping[str, str]) -> None:
        self._values, self._ends, self._has_ended = values, False, False
        self._say(f"start the broker now, with {values['properties']}")

    async def stop(self) -> None:
        self._ends = True
        self._say("stop the broker now, with SIGTERM or another controlled shutdown")

    async def kill(self) -> None:
        if self._values is None:
            return
        if not self._has_ended:
            self._say("kill the broker now, with SIGKILL, and press Enter when it has exited")
        else:
            self._say("the broker is shutting down: press Enter when it has exited")
        await self._confirm()
        self._values = None

    @property
    def ended(self) -> str | None:
        # A broker that is shutting down counts as stopped once its port is closed.
        if self._ends and not self._has_ended and self._values is not None:
            now_s = trio.current_time()
            if now_s - self._probed_s >= ATTACHED_INTERVAL_S:
                self._probed_s, self._has_ended = now_s, not is_open(int(self._values["port"]))
        return "the broker's port is closed" if self._has_ended else None
