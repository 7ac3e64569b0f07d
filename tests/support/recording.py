"""The pytest plugin behind `--record FILE`: appends one result for each test, and for each file that fails to load."""

import shlex
import textwrap
import time

from tests.support import results
from tests.support.profile import FIRST_SEED, NIGHTLY, PROFILE, nightly_environment
from tests.support.results import FAILED, NIGHTLY_ONLY, PASSED, SKIPPED, Result

NIGHTLY_REASON = "runs with PYKRAFT_PROFILE=nightly"
CAUSE_CHARACTERS_MAX = 600


def skip_reason(report):
    """Return why a test was skipped or is expected to fail."""
    return report.wasxfail if hasattr(report, "wasxfail") else report.longrepr[2].removeprefix("Skipped: ")


def repeating_command(name):
    variables = nightly_environment(FIRST_SEED, PROFILE) if NIGHTLY else {}
    return " ".join([*map("=".join, variables.items()), ".venv/bin/pytest", shlex.quote(name)])


class Recorder:
    def __init__(self, path):
        self._path = path
        self._reports = {}

    def pytest_collectreport(self, report):
        if report.failed:
            now_s, command = time.time(), repeating_command(report.nodeid)
            results.append(self._path, Result("collection", report.nodeid, FAILED, now_s, now_s, command))

    def pytest_runtest_logreport(self, report):
        self._reports.setdefault(report.nodeid, []).append(report)
        if report.when not in ("setup", "call"):  # The teardown, or pytest-xdist's report of a process that died.
            results.append(self._path, _result(self._reports.pop(report.nodeid)))


def _cause(report):
    """Return the place and the error of a failure in one line, for a reader who has only the end of the output."""
    crash = getattr(report.longrepr, "reprcrash", None)
    return textwrap.shorten(str(crash or report.longrepr), CAUSE_CHARACTERS_MAX)


def _result(reports):
    first, properties = reports[0], dict(reports[0].user_properties)
    outcome, detail = PASSED, ""
    if failed := [each for each in reports if each.failed]:
        command = repeating_command(properties.get("sequence", first.nodeid))
        outcome, detail = FAILED, f"{command}\n    {_cause(failed[0])}"
    elif skipped := [each for each in reports if each.skipped]:
        detail = skip_reason(skipped[0])
        outcome = NIGHTLY_ONLY if detail == NIGHTLY_REASON else SKIPPED
    now_s = time.time()
    return Result(properties.get("tier", "pytest"), first.nodeid, outcome, first.start or now_s, now_s, detail)
