"""Runs functions and commands in forked processes, and reads the processor time and memory of a process. Linux only.

A forked process has pykraft's modules already, so the time of its imports does not hide the growth of a command.
"""

import json
import multiprocessing
import os
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from pathlib import Path
from typing import IO, Any, Final, NamedTuple

from pykraft.cli.main import main
from pykraft.lab.errors import LabError
from tools.benchmarks.start import resident_mb

TIMEOUT_S: Final = 300.0
_POLL_S: Final = 0.01


class Cost(NamedTuple):
    """The processor time of some work, and by how much it has raised the resident memory at its peak."""

    seconds: float
    memory_mb: float


def cost_of(work: Callable[[], object], pid: int) -> Cost:
    """Return what the process `pid` spends while `work` runs. If `work` returns a Cost, return that instead."""
    Path(f"/proc/{pid}/clear_refs").write_text("5")  # This resets VmHWM.
    before_mb, before_s = resident_mb(pid), processor_s(pid)
    result = work()
    if pid != os.getpid():
        time.sleep(_POLL_S)  # Another process's time is booked only when it leaves its core.
    used_s = processor_s(pid) - before_s
    return result if isinstance(result, Cost) else Cost(used_s, max(0, resident_mb(pid, "VmHWM") - before_mb))


def processor_s(pid: int) -> float:
    """Return the processor time that a process has used so far."""
    return time.clock_gettime(~pid << 3 | 2)  # This is the clock that clock_getcpuclockid(3) returns.


def forked[T](function: Callable[..., T], *arguments: object) -> T:
    """Call a function in a forked process, and return its result."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
        return pool.submit(function, *arguments).result()


def run(*words: object) -> Cost:
    """Run a `pykraft` command in this process, without output. Raises LabError if it ends with an error."""
    with open(os.devnull, "w") as output, redirect_stdout(output), tempfile.TemporaryFile("w+") as errors:
        codes: list[int] = []
        with redirect_stderr(errors):
            cost = cost_of(lambda: codes.append(_exit_code(words)), os.getpid())
        if codes[0] > 1:  # With 1, a check has found something.
            errors.seek(0)
            raise LabError(f"pykraft {' '.join(map(str, words))}: {errors.read()[-500:]}")
    return cost


def _exit_code(words: tuple[object, ...]) -> int:
    try:
        return main([*map(str, words)])
    except SystemExit as error:  # argparse ends in this way.
        return int(error.code or 0)


class Running(NamedTuple):
    """A command that runs until it is stopped. `output` is the file with its standard output."""

    pid: int
    output: Path
    is_alive: Callable[[], bool]

    def wait_line(self, part: str) -> dict[str, Any]:
        """Wait for a line of JSON that contains `part`, and return it. Raises LabError."""
        deadline_s, line = time.monotonic() + TIMEOUT_S, ""
        with self.output.open() as file:
            while not (line.endswith("\n") and part in line):
                line = ("" if line.endswith("\n") else line) + file.readline()
                if not line.endswith("\n"):
                    if time.monotonic() > deadline_s or not self.is_alive():
                        raise LabError(f"no line has {part}: {self.output.with_suffix('.err').read_text()[-500:]}")
                    time.sleep(_POLL_S)
        found: dict[str, Any] = json.loads(line)
        return found


@contextmanager
def running(folder: Path, *words: object) -> Iterator[Running]:
    """Run a `pykraft` command in a forked process during the block. Call this only while there is one thread."""
    output = Path(tempfile.mkdtemp(dir=folder), "command.out")
    with output.open("w") as out, output.with_suffix(".err").open("w") as errors:
        process = multiprocessing.get_context("fork").Process(target=_serve, args=(out, errors, words))
        process.start()
    assert process.pid is not None
    try:
        yield Running(process.pid, output, process.is_alive)
    finally:
        process.terminate()
        process.join(TIMEOUT_S)
        process.kill()


def _serve(output: IO[str], errors: IO[str], words: tuple[object, ...]) -> None:
    os.dup2(output.fileno(), sys.stdout.fileno())
    os.dup2(errors.fileno(), sys.stderr.fileno())
    _exit_code(words)
