"""Helpers that run the `pykraft` command as a subprocess. Tests of signals and closed streams use Popen directly."""

import json
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import cached_property
from http.client import HTTPConnection
from pathlib import Path

PYKRAFT = (sys.executable, "-m", "pykraft")
DEADLINE_S = 60


class Running:
    """A command that `started` runs. After its end, `rest` is the part of stdout that the test has not read."""

    def __init__(self, process, log_path):
        self.process, self._log_path, self._last_log = process, log_path, None
        self.rest = None

    def line(self):
        """Return the next line of stdout. Fails if there is none within the deadline."""
        with ThreadPoolExecutor(1) as pool:
            reading = pool.submit(self.process.stdout.readline)
            try:
                line = reading.result(DEADLINE_S)
            finally:
                if not reading.done():
                    self.process.kill()
        assert line, f"stdout has ended:\n{self.stderr}"
        return line

    @cached_property
    def ready(self):
        """The first line of stdout, which is the event `ready`."""
        return json.loads(self.line())

    @property
    def stderr(self):
        return self._log_path.read_text() if self._last_log is None else self._last_log

    def stop(self):
        """End the command with SIGTERM, and return its exit code."""
        self.process.terminate()
        self.rest = self.process.communicate(timeout=DEADLINE_S)[0]
        self._last_log = self.stderr
        return self.process.returncode


@contextmanager
def started(*words, exit_code=0, program=PYKRAFT, **options):
    """Run a command until the end of the block. SIGTERM must then end it with `exit_code`. `options` go to Popen."""
    command, pipe = [*program, *map(str, words)], subprocess.PIPE
    with (
        tempfile.NamedTemporaryFile() as log,
        subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=log, text=True, **options) as process,
    ):
        try:
            yield (running := Running(process, Path(log.name)))
            assert running.stop() == exit_code, running.stderr
        finally:
            process.kill()


def send(ready, method, path, body=None):
    """Send an HTTP request to the control interface in the `ready` event, and return the status and the JSON body."""
    with closing(HTTPConnection(ready["control"], timeout=2 * DEADLINE_S)) as connection:
        content = None if body is None else json.dumps(body)
        connection.request(method, path, content, {"Content-Type": "application/json"})
        response = connection.getresponse()
        return response.status, json.loads(response.read() or "null")
