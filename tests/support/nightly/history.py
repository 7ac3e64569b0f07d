"""The last result of each test, which is kept across runs and commits."""

import sqlite3
import subprocess
from contextlib import closing, contextmanager
from pathlib import Path
from typing import NamedTuple

PATH = Path(__file__).parents[3] / ".nightly" / "results.sqlite"
NOT_RUN = "not run"


def current_commit_id():
    command = ["git", "describe", "--always", "--dirty"]
    try:
        return subprocess.check_output(command, cwd=PATH.parents[1], stderr=subprocess.DEVNULL, text=True).strip()
    except OSError, subprocess.CalledProcessError:
        return "no commit"


class LastRun(NamedTuple):
    """A test's latest result. `tried_s` is the Unix time at which it last began, even if it was interrupted."""

    outcome: str = NOT_RUN
    tried_s: float = 0.0
    duration_s: float | None = None
    commit_id: str = ""
    seed: int = 0
    detail: str = ""


class History(dict):
    """The `LastRun` of each test by name. Runs of different tiers can share its file at the same time."""

    def __init__(self, path):
        self._path = path
        path.parent.mkdir(exist_ok=True)
        with self._transaction() as database:
            database.execute(f"CREATE TABLE IF NOT EXISTS runs (name PRIMARY KEY, {', '.join(LastRun._fields)})")
            super().__init__((name, LastRun(*fields)) for name, *fields in database.execute("SELECT * FROM runs"))

    def __missing__(self, name):
        return LastRun()

    def save(self, runs):
        """Store the new `LastRun` of some tests."""
        self.update(runs)
        with self._transaction() as database:
            rows = [(name, *run) for name, run in runs.items()]
            database.executemany(f"REPLACE INTO runs VALUES (?{', ?' * len(LastRun._fields)})", rows)

    @contextmanager
    def _transaction(self):
        with closing(sqlite3.connect(self._path)) as database, database:
            yield database
