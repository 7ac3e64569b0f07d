"""Child processes of the lab: start, wait for output, stop, kill and pause. None outlives the lab unless released."""

import contextlib
import json
import os
import signal
import subprocess
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import IO, Any, Self

from pykraft.common import real_time
from pykraft.common.polling import poll
from pykraft.lab.errors import LabError
from pykraft.lab.guard import Guard
from pykraft.lab.ports import is_open

POLL_INTERVAL_S = 0.05
EVENTS_MAX = 1_000_000

Json = dict[str, Any]

_guard = Guard()


class Process:
    """A process whose stdout and stderr are appended to `folder`/`name`.log across restarts.

    The working directory is `directory`, by default `folder`.
    """

    def __init__(
        self,
        name: str,
        command: list[str],
        folder: Path,
        *,
        env: Mapping[str, str] | None = None,
        directory: Path | None = None,
    ) -> None:
        self.name, self.command, self.folder = name, command, folder
        self._directory = directory or folder
        self.log = folder / f"{name}.log"
        self._env = {**os.environ, **(env or {})}
        self._process: subprocess.Popen[bytes] | None = None
        self._log_begin = 0
        self.begun = 0.0
        """The time.monotonic() of the last start."""

    def start(self) -> Self:
        """Start the process. Raises LabError if it is already running or the program is missing."""
        if self.running:
            raise LabError("is already running", process=self.name)
        self.folder.mkdir(parents=True, exist_ok=True)
        with self.log.open("ab") as output:
            self._log_begin = output.tell()
            self.begun = real_time.monotonic()
            try:
                self._process = self._spawn(output)
            except OSError as error:
                raise LabError(f"cannot start {self.command[0]}: {error}", process=self.name) from error
        _guard.watch(self._process.pid)
        return self

    def _spawn(self, log: IO[bytes]) -> subprocess.Popen[bytes]:
        return self._popen(subprocess.DEVNULL, log, log)

    def _popen(self, stdin: int, stdout: int | IO[bytes], stderr: IO[bytes]) -> subprocess.Popen[bytes]:
        # A session of its own: Ctrl-C on the terminal reaches only the lab, which stops its processes in order.
        return subprocess.Popen(
            self.command,
            cwd=self._directory,
            env=self._env,
            stdin=stdin,
            stdout=stdout,
            stderr=stderr,
            start_new_session=True,
        )

    @property
    def running(self) -> bool:
        """Whether the process has been started and has not exited."""
        return self._process is not None and self._process.poll() is None

    @property
    def pid(self) -> int:
        """The process id. Raises LabError before the first start."""
        if self._process is None:
            raise LabError("has not been started", process=self.name)
        return self._process.pid

    @property
    def returncode(self) -> int | None:
        """The exit code, or -N for signal N. None if the process is running, was never started or was released."""
        return None if self._process is None else self._process.poll()

    def send_signal(self, number: signal.Signals) -> None:
        """Send a signal. Raises LabError if the process is not running."""
        if self._process is None or not self.running:
            raise LabError(f"cannot be sent {number.name}: not running", process=self.name, log=self.log)
        self._process.send_signal(number)

    def stop(self, timeout_s: float = 60.0) -> int:
        """Send SIGTERM, then SIGKILL after `timeout_s`, and return the exit code."""
        return self._end(signal.SIGTERM, timeout_s)

    def kill(self) -> int:
        """Send SIGKILL, wait for the exit, and return the exit code."""
        return self._end(signal.SIGKILL, 60.0)

    def _end(self, number: signal.Signals, timeout_s: float) -> int:
        process = self._process
        if process is None:
            raise LabError("has not been started", process=self.name)
        if process.poll() is None:
            process.send_signal(number)
            try:
                process.wait(timeout_s)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        _guard.forget(process.pid)
        self._ended(process)
        return process.returncode

    def _ended(self, process: subprocess.Popen[bytes]) -> None:
        """Do nothing. Subclasses override this to clean up after the process has exited."""

    def pause(self) -> None:
        """Send SIGSTOP: the process freezes and its connections stay open."""
        self.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        """Send SIGCONT."""
        self.send_signal(signal.SIGCONT)

    def release(self) -> None:
        """Let the process keep running after the lab exits."""
        _guard.forget(self.pid)
        process, self._process = self._process, None
        assert process is not None
        process.returncode = 0  # Prevents Popen's warning about a child that is still running.

    def failure(self, reason: str) -> LabError:
        """Return a LabError about this process, with the last lines of its log."""
        return LabError(reason, process=self.name, log=self.log)

    def require_running(self) -> None:
        """Raise LabError, with the last lines of the log, if the process is not running."""
        if not self.running:
            raise self.failure(f"exited with code {self.returncode}")

    def wait_exit(self, timeout_s: float = 60.0) -> int:
        """Wait until the process exits by itself and return the exit code. Raises LabError on timeout."""
        self.wait_for(lambda: not self.running, "ended", timeout_s, must_run=False)
        return self._end(signal.SIGKILL, 1.0)

    def wait_log(self, text: str, timeout_s: float = 60.0) -> str:
        """Wait for a log line since the last start that contains `text`, and return it. Raises LabError on timeout."""
        reader = LogReader(self.log, self._log_begin)
        found: list[str] = []

        def seen() -> bool:
            found.extend(line for line in reader.new_lines() if text in line)
            return bool(found)

        self.wait_for(seen, f"logged {text!r}", timeout_s)
        return found[0]

    def has_logged(self, text: str) -> bool:
        """Return whether a complete log line since the last start contains `text`."""
        return any(text in line for line in LogReader(self.log, self._log_begin).new_lines())

    def wait_port(self, port: int, timeout_s: float = 90.0) -> None:
        """Wait until 127.0.0.1:`port` accepts connections. Raises LabError on timeout."""
        self.wait_for(lambda: is_open(port), f"listened on 127.0.0.1:{port}", timeout_s)

    def wait_for(self, condition: Callable[[], bool], what: str, timeout_s: float, *, must_run: bool = True) -> None:
        """Wait until `condition()` is true. Raises LabError on timeout, or if the process exits first.

        `what` completes the error message "NAME has not …".
        """
        # `running` is read first, so that what the process did just before its exit still counts.
        is_alive, is_met = poll(
            lambda: (self.running or not must_run, condition()),
            timeout_s,
            until=lambda found: found[1] or not found[0],
            interval_s=POLL_INTERVAL_S,
        )
        if not is_met:
            raise self._unmet(what, timeout_s if is_alive else None)

    def _unmet(self, what: str, timeout_s: float | None) -> LabError:
        """Return the error for a failed wait: a timeout, or the process's exit if `timeout_s` is None."""
        if timeout_s is None:
            return self.failure(f"exited with code {self.returncode} and has not {what}")
        return self.failure(f"has not {what} within {timeout_s:.0f} s")


class LogReader:
    """Reads the complete lines that are appended to a log file."""

    def __init__(self, path: Path, position: int = 0) -> None:
        self._path, self._position = path, position

    def new_lines(self) -> list[str]:
        """Return the lines written since the last call."""
        try:
            with self._path.open("rb") as file:
                file.seek(self._position)
                data = file.read()
        except FileNotFoundError:
            return []
        complete = data.rfind(b"\n") + 1
        self._position += complete
        return data[:complete].decode(errors="replace").splitlines()

    def follow(self, writer: subprocess.Popen[bytes]) -> Iterator[str]:
        """Yield the lines as they are written, until `writer` has exited."""
        while writer.poll() is None:
            yield from self.new_lines()
            real_time.sleep(POLL_INTERVAL_S)
        yield from self.new_lines()


class EventProcess(Process):
    """A process that writes JSON lines to stdout, kept in `folder`/`name`.events. Its stderr is the log.

    Because stdout is a file, the process can outlive the lab.
    """

    def __init__(self, name: str, command: list[str], folder: Path, *, env: Mapping[str, str] | None = None) -> None:
        super().__init__(name, command, folder, env=env)
        self.events: list[Json] = []
        self._changed = threading.Condition()
        self._reader: threading.Thread | None = None
        self._listeners: list[Callable[[Json], None]] = []
        self._closed = False

    def on_event(self, listener: Callable[[Json], None]) -> None:
        """Call `listener` for each future event, in the reader thread."""
        self._listeners.append(listener)

    def _spawn(self, log: IO[bytes]) -> subprocess.Popen[bytes]:
        path = self.folder / f"{self.name}.events"
        with path.open("ab") as events:
            reader = LogReader(path, events.tell())
            process = self._popen(subprocess.DEVNULL, events, log)
        self._read_in_thread(reader.follow(process))
        return process

    def _read_in_thread(self, lines: Iterable[str]) -> None:
        def read() -> None:
            for line in lines:
                self._deliver(line)
            with self._changed:
                self._closed = True
                self._changed.notify_all()

        self._closed = False
        self._reader = threading.Thread(target=read, name=f"{self.name}-stdout", daemon=True)
        self._reader.start()

    def _deliver(self, line: str) -> None:
        try:
            event = json.loads(line)
        except ValueError:
            event = None
        if not isinstance(event, dict):
            with self.log.open("a") as log:
                log.write(f"stdout: {line}\n")
            return
        with self._changed:
            if len(self.events) < EVENTS_MAX:
                self.events.append(event)
            self._changed.notify_all()
        for listener in self._listeners:
            listener(event)

    def wait_event(self, wanted: Callable[[Json], bool], what: str, timeout_s: float = 60.0, *, since: int = 0) -> Json:
        """Wait for the first event from index `since` on that `wanted` accepts, and return it.

        Raises LabError on timeout, or if stdout closes first. `what` completes the error message "NAME has not …".
        """
        deadline = real_time.monotonic() + timeout_s
        position = since
        with self._changed:
            while True:
                while position < len(self.events):
                    if wanted(self.events[position]):
                        return self.events[position]
                    position += 1
                if self._closed:
                    raise self._unmet(what, None)
                remaining_s = deadline - real_time.monotonic()
                if remaining_s <= 0:
                    raise self._unmet(what, timeout_s)
                self._changed.wait(remaining_s)

    def _ended(self, process: subprocess.Popen[bytes]) -> None:
        if self._reader is not None:
            self._reader.join(10.0)


class JsonProcess(EventProcess):
    """A process that reads JSON lines on its stdin and writes JSON lines on its stdout, both pipes."""

    def _spawn(self, log: IO[bytes]) -> subprocess.Popen[bytes]:
        process = self._popen(subprocess.PIPE, subprocess.PIPE, log)
        assert process.stdout is not None
        self._read_in_thread(line.decode(errors="replace").rstrip("\n") for line in process.stdout)
        return process

    def send(self, message: Json) -> None:
        """Write one JSON line to the process's stdin. Raises LabError if the process has exited."""
        process = self._process
        if process is None or process.stdin is None or process.stdin.closed:
            raise self.failure("cannot receive input: not running")
        try:
            process.stdin.write(json.dumps(message).encode() + b"\n")
            process.stdin.flush()
        except OSError as error:
            raise self.failure(f"cannot receive input: {error}") from error

    def _ended(self, process: subprocess.Popen[bytes]) -> None:
        super()._ended(process)
        for pipe in (process.stdin, process.stdout):
            if pipe is not None:
                with contextlib.suppress(OSError):  # Flushing unwritten input fails once the process has exited.
                    pipe.close()
