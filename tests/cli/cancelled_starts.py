"""Runs a command repeatedly, and sends SIGTERM at a different Trio checkpoint of its startup each time.

The arguments are a directory and the command line. The program prints each checkpoint, and fails if the command does
not exit.
"""

import faulthandler
import os
import signal
import sys
import threading
from contextlib import redirect_stdout
from functools import partial
from itertools import count
from pathlib import Path

import trio

import pykraft
from pykraft.cli.main import main
from pykraft.faults import changes

PACKAGE = str(Path(pykraft.__file__).parent)
DEADLINE_S = 25
"""How long a command may run. It is below the startup timeout, which would hide that a command ignores SIGTERM."""
DELIVERY_S = 0.02
"""How long the thread that sends SIGTERM then blocks, so that the main thread has time to handle the signal."""


class Terminator(trio.abc.Instrument):
    """Sends SIGTERM when a Trio task first waits at a source line not in `tried`, or else once `is_ready()` is true."""

    def __init__(self, tried, is_ready):
        self.tried, self.is_ready = tried, is_ready
        self.has_sent = self.was_ready = False
        self.lock = threading.Lock()

    def after_task_step(self, task):
        with self.lock:
            if self.has_sent or "trio" not in getattr(signal.getsignal(signal.SIGTERM), "__module__", ""):
                return
            frames = [(frame.f_code.co_filename, line) for frame, line in task.iter_await_frames() if frame]
            checkpoint = next((each for each in reversed(frames) if each[0].startswith(PACKAGE)), None)
            self.was_ready = self.is_ready()
            if not self.was_ready and (checkpoint is None or checkpoint in self.tried):
                return
            self.tried.append(checkpoint)
            self.has_sent = True
        os.kill(os.getpid(), signal.SIGTERM)
        threading.Event().wait(DELIVERY_S)


def run_with(instrument, *arguments, instruments=(), run=trio.run, **options):
    return run(*arguments, instruments=[*instruments, instrument], **options)


def cancel_at_each_checkpoint(directory, words):
    changes.RECHECK_INTERVAL_S = DELIVERY_S / 10
    tried, output = [], directory / "output"
    for number in count():
        faulthandler.dump_traceback_later(DEADLINE_S, exit=True)
        terminator = Terminator(tried, lambda: b'"ready"' in output.read_bytes())
        trio.run = partial(run_with, terminator)
        with output.open("w") as file, redirect_stdout(file):
            code = main([each.replace("DATA", str(directory / str(number))) for each in words])
        left = [each.name for each in threading.enumerate() if each.name.startswith("pykraft")]
        assert (code, left) == (0, []), (code, left, tried[-1:])
        if terminator.was_ready:
            return
        sys.stdout.write(f"{tried[-1]}\n")


if __name__ == "__main__":
    cancel_at_each_checkpoint(Path(sys.argv[1]), sys.argv[2:])
