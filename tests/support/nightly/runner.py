"""Runs one job in a process of its own, and stores its results."""

import json
import shlex
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from tests.support import results
from tests.support.nightly.history import LastRun
from tests.support.nightly.processes import running
from tests.support.profile import nightly_environment
from tests.support.results import FAILED, PASSED, Result

COMMAND_S_MAX = 3600
"""A command that runs longer is taken to hang, and fails. pytest's tests have timeouts of their own."""


def run_job(job, history, seed, commit_id, timeout_s):
    """Run a job for at most `timeout_s`, and return the results of the tests that have ended."""
    variables, begun_s, code = nightly_environment(seed), time.time(), None
    command = job.entries[0].command or ("-m", "pytest", "--quiet", *dict.fromkeys(each.file for each in job.entries))
    with tempfile.TemporaryDirectory(prefix="pykraft-nightly-") as directory:
        record, selection = Path(directory, "results"), Path(directory, "selection")
        record.touch()
        selection.write_text(json.dumps([each.name for each in job.entries]))
        options = () if job.entries[0].command else (f"--record={record}", f"--selection={selection}")
        may_hang = bool(job.entries[0].command) and timeout_s > COMMAND_S_MAX
        with running([sys.executable, *command, *options], variables) as process:
            try:
                code = process.wait(COMMAND_S_MAX if may_hang else timeout_s)
            except subprocess.TimeoutExpired:
                code = 1 if may_hang else None
            finally:
                # This comes before the interrupt, since a test that catches it fails for that alone.
                found = {each.name: each for each in results.read(record)}
                if code is not None:
                    text = " ".join([*map("=".join, variables.items()), ".venv/bin/python", shlex.join(command)])
                    found |= _unreported(job, found, code, text, begun_s)
                history.save(_last_runs(job, found, history, seed, commit_id, begun_s))
    return list(found.values())


def _unreported(job, found, code, command, begun_s):
    """Return the result of a plain command, or a failure for each test for which pytest reported no result.

    If pytest exits with an error although every test has passed, all tests count as failed, so that they run again.
    """
    left = [each for each in job.entries if each.name not in found]
    if code and not left and all(each.outcome != FAILED for each in found.values()):
        left = job.entries
    outcome, detail = (PASSED, "") if job.entries[0].command and not code else (FAILED, command)
    ended_s = begun_s + (time.time() - begun_s) / len(job.entries)
    return {each.name: Result(each.tier, each.name, outcome, begun_s, ended_s, detail) for each in left}


def _last_runs(job, found, history, seed, commit_id, begun_s):
    """Return the new `LastRun` of each test of a job that has ended or was interrupted.

    An interrupted test keeps its previous outcome. Its timestamp and expected duration are updated, so it moves to the
    back of the queue and runs again only when enough time is left.
    """
    runs = {
        name: LastRun(each.outcome, each.begun_s, each.ended_s - each.begun_s, commit_id, seed, each.detail)
        for name, each in found.items()
    }
    if interrupted := next((each.name for each in job.entries if each.name not in found), None):
        last, since_s = history[interrupted], max([begun_s, *(each.ended_s for each in found.values())])
        duration_s = max(last.duration_s or 0, time.time() - since_s)
        runs[interrupted] = last._replace(tried_s=since_s, duration_s=duration_s)
    return runs
