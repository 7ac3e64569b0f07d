"""Kills the lab's processes when the process that started them dies, even by SIGKILL.

This file also runs as a script in an interpreter of its own, so it imports only the standard library. A process is
identified by its pid and its start time, so that the next owner of a pid is never killed.
"""

import atexit
import logging
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

log = logging.getLogger(__name__)

PROC = Path("/proc")


def start_time(pid: int) -> str | None:
    """Return the start time of a process as an opaque text, or None if the process is gone or a zombie.

    Raises OSError on a system that has neither Linux's /proc nor `ps`.
    """
    if (PROC / "self/stat").exists():
        try:
            fields = (PROC / f"{pid}/stat").read_bytes().rpartition(b")")[2].decode().split()
        except FileNotFoundError, ProcessLookupError:
            return None
        return None if fields[0] == "Z" else fields[19]
    # The text must be the same in the shell that later runs `lab down`.
    environment = os.environ | {"LC_ALL": "C", "TZ": "UTC"}
    command = ["ps", "-o", "stat=", "-o", "lstart=", "-p", str(pid)]
    fields = subprocess.run(command, env=environment, capture_output=True, text=True, check=False).stdout.split()
    return None if not fields or fields[0].startswith("Z") else "-".join(fields[1:])


class Guard:
    """Keeps a helper process informed of the processes to kill. A helper that has died is replaced."""

    def __init__(self) -> None:
        self.helper: subprocess.Popen[bytes] | None = None
        self._lock = threading.Lock()
        self._watched: dict[int, str] = {}
        atexit.register(self.close)

    def watch(self, pid: int) -> None:
        """Arrange for process `pid` to be killed when the current process ends. A failure is only logged."""
        with self._lock:
            try:
                if (started := start_time(pid)) is not None:
                    self._watched[pid] = started
                    self._send(f"{pid} {started}\n")
            except OSError as error:
                log.warning("Process %d will keep running if this process is killed: %s", pid, error)

    def forget(self, pid: int) -> None:
        """Remove a process from those that are killed when the lab dies. Never raises."""
        with self._lock, suppress(OSError):
            if self._watched.pop(pid, None) is not None:
                self._send(f"{pid}\n")

    def close(self) -> None:
        """Kill the watched processes and end the helper."""
        with self._lock:
            self._end_helper()
            _kill(self._watched)
            self._watched.clear()

    def _send(self, line: str) -> None:
        if self.helper is not None:
            with suppress(BrokenPipeError):
                return self._write(line)
        self._end_helper()
        if self._watched:
            self.helper = subprocess.Popen(
                [sys.executable, "-I", "-S", __file__],
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                start_new_session=True,
            )
            for pid, started in self._watched.items():
                self._write(f"{pid} {started}\n")
        return None

    def _write(self, line: str) -> None:
        assert self.helper is not None
        assert self.helper.stdin is not None
        self.helper.stdin.write(line.encode())

    def _end_helper(self) -> None:
        helper, self.helper = self.helper, None
        if helper is not None:
            helper.kill()  # The end of its input would make it kill the processes.
            helper.communicate()


def _kill(watched: Mapping[int, str]) -> None:
    for pid, started in watched.items():
        with suppress(OSError):
            if start_time(pid) == started:
                os.kill(pid, signal.SIGKILL)


def _run_helper(lines: Iterable[str]) -> None:
    """Run the helper process, which kills all watched processes when its input ends because the lab has died.

    The line `PID START_TIME` watches a process, and `PID` forgets it.
    """
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    watched: dict[int, str] = {}
    for line in lines:
        pid, *started = line.split()
        if started:
            watched[int(pid)] = started[0]
        else:
            watched.pop(int(pid), None)
    _kill(watched)


if __name__ == "__main__":
    _run_helper(sys.stdin)
